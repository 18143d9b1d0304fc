"""Decide which member of a group is first, and read, change and remove members.

**A member that is first stays first.** ZooKeeper numbers the nodes of a group by a counter that only rises while the group's node
exists, and it exists for as long as it has children. A server that shows node 7 has also seen the creation of all nodes before it.
So when a list shows node 7 and no lower one, there is none, and there never will be.

A claim is therefore a transaction that checks the member's node, which a quorum must commit, and then the list of the group on the same
connection. The commit proves that the node still existed after the claim was sent. Example: the list shows 7 and 9. The member with
node 7 leads; the one with node 9 waits until 7 is gone.

A guarded write needs no list: once a member was seen as first, "its node exists", checked in the write's own transaction, means that it
is first at that moment. A group whose order is not certain is refused: one with candidates of another layout, or with a counter near
its end.

**A member that has claimed is never skipped.** A waiter's mark is a node that is named after its member, whose name is never used again.
It can only be created while the member in front exists. So a member that was seen as first, and that still exists after its mark
was deleted, has none and never will. `skip` deletes both nodes in one transaction, which fails without the mark.
"""

from typing import Any, Final

from incumbent.engines.api import Claimed, Entry, Member, Roster, Waiting
from incumbent.engines.zookeeper import layout
from incumbent.engines.zookeeper.history import First
from incumbent.engines.zookeeper.idle_groups import is_removable
from incumbent.engines.zookeeper.layout import QueuedNode
from incumbent.engines.zookeeper.store import (
    Incarnation,
    NoNode,
    ZooKeeperStore,
    children,
    commit,
    exists,
    failure,
    get,
    unexpected,
)
from incumbent.engines.zookeeper.watches import GroupCursor, QueueCursor
from incumbent.errors import (
    EngineUnavailable,
    IncarnationChanged,
    MemberGone,
    NotFirst,
    OutcomeUnknown,
    Overloaded,
    Unsupported,
)
from incumbent.ids import TOKEN_NATIVE_MAX, make_token

READS_MAX: Final = 256
"""Nodes that are read in one request."""
CHANGED: Final = "changed"
"""A child that exists only inside a transaction."""
RELISTS_MAX: Final = 16
"""Attempts to list a group and read its members. It is repeated when a member leaves in between."""


def decide(
    store: ZooKeeperStore, member: Member, asked_after: First, incarnation: Any, listed: Any
) -> Claimed | Waiting:
    """Whether the member is first, from reads that followed a commit during its life. Raises MemberGone, IncarnationChanged."""
    queue = queued_nodes(store, listed)
    _remember_first(store, member.group, asked_after, listed, queue)
    current = store.incarnation(incarnation)
    _check_joined_since(member, current)
    at = next((at for at, queued in enumerate(queue) if queued.name == member.id), None)
    if at is None:
        raise gone(member)
    if at == 0:
        return Claimed(member, _token(current, member.revision))
    paths = tuple(store.paths.member(member.group, queued.name) for queued in queue[: at + 1][-3:])
    return Waiting(queue[at - 1].name, QueueCursor(paths), None, is_distant=at > 1)


def still_distant(store: ZooKeeperStore, member: Member, incarnation: Any, cursor: QueueCursor) -> Waiting:
    """The result of `decide` while the two members in front still exist. Raises IncarnationChanged."""
    _check_joined_since(member, store.incarnation(incarnation))
    return Waiting(cursor.paths[1].rpartition("/")[2], cursor, None, is_distant=True)


async def check_first(store: ZooKeeperStore, claimed: Claimed, deadline_s: float) -> int:
    """Check that the claim's member was seen as first, and that the claim is of the present incarnation.

    Returns the counter of the incarnation's node, for the transaction to compare. Raises NotFirst.
    """
    member, paths = claimed.member, store.paths
    refused = NotFirst(
        f"member {member.id} is not the first of its group, or claimed under another incarnation"
    )
    # The first read may come from a server that lags behind. It may admit the claim; a refusal needs the second one.
    for look in (store.read, store.fresh):
        incarnation, stat, listed = await look(
            get(paths.incarnation),
            exists(paths.member(member.group, member.id)),
            children(paths.group(member.group)),
            deadline_s=deadline_s,
        )
        queue = queued_nodes(store, listed)
        if not _is(member, stat) or not queue or queue[0].name != member.id:
            continue
        try:
            current = store.incarnation(incarnation)
        except IncarnationChanged as error:
            refused = NotFirst(str(error))
            continue
        if claimed.token == _token(current, member.revision):
            return current.counter
    raise refused


async def roster(store: ZooKeeperStore, group: str) -> Roster:
    """Raises EngineUnavailable."""
    paths, deadline_s = store.paths, store.deadline_s()
    for _ in range(RELISTS_MAX):
        asked_after = store.history.first(group)
        change_node, incarnation, listed = await store.fresh(
            exists(paths.change_node(group)),
            get(paths.incarnation),
            children(paths.group(group)),
            deadline_s=deadline_s,
        )
        queue = queued_nodes(store, listed)
        _remember_first(store, group, asked_after, listed, queue)
        cursor = GroupCursor.of(listed, change_node)
        reads = [get(paths.member(group, queued.name)) for queued in queue]
        reads += (
            exists(paths.waiter_mark(first.name)) for first in queue[:1]
        )  # only that one can block the queue
        nodes = list[Any]()
        for at in range(0, len(reads), READS_MAX):
            nodes += await store.read(*reads[at : at + READS_MAX], deadline_s=deadline_s)
        marked = queue[0] if queue and nodes.pop() is not None else None
        if any(isinstance(node, NoNode) for node in nodes):
            continue  # a member has left since: list again
        entries = tuple(
            _entry(queued, node, is_skippable=queued is marked)
            for queued, node in zip(queue, nodes, strict=True)
        )
        return Roster(cursor, entries, _token_of_first(store, incarnation, entries))
    raise EngineUnavailable("the group changed during each attempt to read it")


async def update(store: ZooKeeperStore, member: Member, value: bytes) -> None:
    """Change the member's value. It keeps its place in the queue.

    The write to the change node wakes those that watch the group, because ZooKeeper tells them only of new and removed members. Raises
    MemberGone, EngineUnavailable, OutcomeUnknown.
    """
    paths, deadline_s = store.paths, store.deadline_s()
    mine, change_node = paths.member(member.group, member.id), paths.change_node(member.group)
    wake: list[tuple[Any, ...]] = [("set_data", change_node, b"")]
    if is_removable(member.group):  # a change node would stay forever, so add and remove a child instead
        child = paths.member(member.group, CHANGED)
        wake = [("create", child), ("delete", child)]
    while True:
        (result,) = await store.write(commit(("set_data", mine, value), *wake), deadline_s=deadline_s)
        failed = failure(result)
        if failed is None:
            return
        at, why = failed
        if not isinstance(why, NoNode):
            raise unexpected(why)
        if at == 0:
            raise gone(member)
        await store.make(change_node, deadline_s=deadline_s)


async def remove(store: ZooKeeperStore, member: Member) -> bool:
    """Returns False when there is no such member. Raises EngineUnavailable, OutcomeUnknown."""
    path, deadline_s = store.paths.member(member.group, member.id), store.deadline_s()
    mark = store.paths.waiter_mark(member.id)
    unknown: OutcomeUnknown | None = None
    while True:
        try:
            stat, is_marked = await store.fresh(exists(path), exists(mark), deadline_s=deadline_s)
            if not _is(member, stat):
                return unknown is not None and stat is None
            deletions = (commit(("delete", each)) for each in ((mark, path) if is_marked else (path,)))
            *_, result = await store.write(*deletions, deadline_s=deadline_s)
        except OutcomeUnknown as error:
            if store.now_s() >= deadline_s:
                raise
            unknown = error
            continue
        except (EngineUnavailable, Overloaded) as error:
            if unknown is None:
                raise
            raise unknown from error
        failed = failure(result)
        if failed is None:
            return True
        if not isinstance(failed[1], NoNode):
            raise unexpected(failed[1])
        return unknown is not None


async def skip(store: ZooKeeperStore, member: Member) -> bool:
    """A restore may have brought back the mark of a member that has claimed. Raises EngineUnavailable, OutcomeUnknown."""
    path = store.paths.member(member.group, member.id)
    stat, incarnation = await store.fresh(exists(path), get(store.paths.incarnation))
    try:
        _check_joined_since(member, store.incarnation(incarnation))
    except IncarnationChanged:
        return False
    if not _is(member, stat):
        return False
    (result,) = await store.write(commit(("delete", store.paths.waiter_mark(member.id)), ("delete", path)))
    failed = failure(result)
    if failed is not None and not isinstance(failed[1], NoNode):
        raise unexpected(failed[1])
    return failed is None


def gone(member: Member) -> MemberGone:
    return MemberGone(f"member {member.id} has left, was removed, or its session ended")


def _is(member: Member, stat: Any) -> bool:
    """Whether this is the node that the member created when it joined, and its owner is the session in its name."""
    if stat is None or isinstance(stat, Exception):
        return False
    return bool(stat.czxid == member.revision)


def _check_joined_since(member: Member, current: Incarnation) -> None:
    if current.raised_at > member.revision:
        raise IncarnationChanged(f"member {member.id} joined before an engine bump: join again")


def queued_nodes(store: ZooKeeperStore, listed: Any) -> list[QueuedNode]:
    """Raises Unsupported, as `layout.queue`."""
    if isinstance(listed, NoNode):
        return []
    if isinstance(listed, Exception):
        raise unexpected(listed)
    return layout.queue(store.settings.layout, listed[0])


def _remember_first(
    store: ZooKeeperStore, group: str, asked_after: First, listed: Any, queue: list[QueuedNode]
) -> None:
    if queue:
        store.history.led(group, asked_after, (listed[1].czxid, queue[0].sequence))


def _entry(queued: QueuedNode, node: Any, *, is_skippable: bool) -> Entry:
    if isinstance(node, Exception):
        raise unexpected(node)
    data, stat = node
    ours = queued.session is not None and queued.session == stat.ephemeralOwner & ((1 << 64) - 1)
    return Entry(queued.name, stat.czxid, data, ours=ours, is_skippable=is_skippable)


def _token_of_first(store: ZooKeeperStore, incarnation: Any, entries: tuple[Entry, ...]) -> int | None:
    """The first member's token. None without members, after a restore, or when the first member joined before the incarnation was raised."""
    try:
        current = store.incarnation(incarnation)
    except IncarnationChanged:
        return None
    if not entries or current.raised_at > entries[0].order:
        return None
    return _token(current, entries[0].order)


def _token(current: Incarnation, revision: int) -> int:
    if not 0 < revision <= TOKEN_NATIVE_MAX:
        raise Unsupported(
            f"ZooKeeper's epoch has reached {revision >> 32}, which does not fit in the 24 bits that a "
            "token has for it; move to a new ensemble and raise its incarnation"
        )
    return make_token(current.number, revision)
