"""Join, claim and leave over a session's own connection.

Reads that follow a write on one connection are at least as new as that write, which a quorum committed while the session lived. So a join
also shows whether the member is first, and a claim takes one round trip.
"""

import asyncio
import secrets
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import cast
from weakref import WeakValueDictionary

from incumbent.engines.api import Claimed, Member, Waiting
from incumbent.engines.zookeeper import cell_steps, layout, members, wire
from incumbent.engines.zookeeper.history import ANY_FIRST, First
from incumbent.engines.zookeeper.idle_groups import is_removable
from incumbent.engines.zookeeper.layout import QueueLayout, check_sequence
from incumbent.engines.zookeeper.reference import ZooKeeperReference
from incumbent.engines.zookeeper.session_requests import SessionRequests
from incumbent.engines.zookeeper.sessions import ZooKeeperSessions
from incumbent.engines.zookeeper.store import NoNode, ZooKeeperStore, as_read, children, exists, unexpected
from incumbent.engines.zookeeper.watches import QueueCursor
from incumbent.errors import (
    EngineUnavailable,
    IncumbentError,
    NotAllowed,
    OutcomeUnknown,
    Overloaded,
    SessionGone,
    Unsupported,
    invariant,
)
from incumbent.ids import TOKEN_NATIVE_MAX
from incumbent.system.tasks import start_task

type StandResult = tuple[Member, Claimed | Waiting | None]
"""With None, a claim has to tell whether the member is first."""


class SessionMembers:
    def __init__(self, store: ZooKeeperStore, sessions: ZooKeeperSessions) -> None:
        self._store = store
        self._sessions = sessions
        self._joins: dict[tuple[int, str], asyncio.Task[StandResult]] = {}
        # Listing the queue at each routine claim would be quadratic. An entry lasts while its candidate waits.
        self._distant = WeakValueDictionary[Member, QueueCursor]()

    async def stand(
        self,
        reference: ZooKeeperReference,
        group: str,
        request_id: str,
        value: bytes,
        cell: str | None,
        *,
        marks: bool,
    ) -> StandResult:
        """Join, and tell whether the member is first. When it is refused, no member is left behind.

        There is one join at a time for each session and group. It is finished even when the caller is cancelled: the request may have been
        done, and the next join must find that member.

        Raises SessionGone, EngineUnavailable, OutcomeUnknown, NotAllowed, Unsupported, Overloaded.
        """
        key = (reference.session, group)
        while (former := self._joins.get(key)) is not None:
            await asyncio.wait([former])
            if self._joins.get(key) is former:
                del self._joins[key]
        joining = _Joining(self._store, self._sessions, reference, group, request_id, value, cell, marks)
        task = start_task(joining.do())
        self._joins[key] = task
        task.add_done_callback(lambda _: self._joined(key, task))
        member, answer = await asyncio.shield(task)
        self._remember_place(member, answer)
        return member, answer

    def _remember_place(self, member: Member, answer: Claimed | Waiting | None) -> None:
        if isinstance(answer, Waiting) and answer.is_distant:
            self._distant[member] = cast("QueueCursor", answer.cursor)

    def _joined(self, key: tuple[int, str], task: asyncio.Task[StandResult]) -> None:
        if self._joins.get(key) is task:
            del self._joins[key]
        if not task.cancelled():
            task.exception()  # retrieved, because a cancelled caller does not

    async def claim(self, member: Member, cell: str | None) -> Claimed | Waiting:
        """Raises MemberGone, IncarnationChanged, EngineUnavailable."""
        store, requests = self._store, self._requests_of(member)
        if requests is None:
            raise members.gone(member)
        mine, asked_after = store.paths.member(member.group, member.id), store.history.newest
        first = store.history.first(member.group)
        if cursor := self._distant.get(member):
            look = [wire.get(store.paths.incarnation), *map(wire.exists, cursor.paths[:2])]
        else:
            look = _look(store, member.group, cell)
        try:
            check, node, *seen = await self._answered(requests, wire.check(mine), wire.exists(mine), *look)
        except SessionGone as error:
            raise members.gone(member) from error
        store.history.committed(asked_after, check.zxid)
        # `check` was answered by a commit, `node` by this server. They agree unless a server is faulty.
        is_there = check.error == node.error == wire.OK
        if not is_there or node.stat is None or node.stat.czxid != member.revision:
            raise members.gone(member)
        if cursor:
            if all(each.error == wire.OK for each in seen):
                return members.still_distant(store, member, as_read(seen[0]), cursor)
            self._distant.pop(member, None)
            return await self.claim(member, cell)
        answer = _decide(store, member, first, seen)
        self._remember_place(member, answer)
        if isinstance(answer, Claimed):
            await self._unmark(requests, member)
        if cell is None or isinstance(answer, Waiting) or answer.cell is not None:
            return answer
        return replace(answer, cell=await cell_steps.read_cell(store, member.group, cell))

    async def succeed(self, member: Member, cell: str | None) -> Claimed | None:
        """Whether the member is first, by reads alone. They need no commit if the server has all that this process has seen: then it has
        the session's last renewal, and the session was alive at that moment or later."""
        store, requests = self._store, self._requests_of(member)
        if requests is None:
            return None
        newest = store.history.newest
        try:
            node, *seen = await requests.do(
                wire.exists(store.paths.member(member.group, member.id)), *_look(store, member.group, cell)
            )
            if node.zxid < newest or node.stat is None or node.stat.czxid != member.revision:
                return None
            answer = _decide(store, member, ANY_FIRST, seen)
            if isinstance(answer, Claimed):
                await self._unmark(requests, member)
        except IncumbentError:  # `claim` will raise the same error, unless it was of that moment
            return None
        self._distant.pop(member, None)  # the queue has changed, so the next claim lists it at once
        if isinstance(answer, Waiting) or (cell is not None and answer.cell is None):
            return None
        return answer

    async def _unmark(self, requests: SessionRequests, member: Member) -> None:
        """For a member that was seen as first. Raises MemberGone if it was skipped since, EngineUnavailable, NotAllowed."""
        if member in requests.members.unmarked:
            return
        paths = self._store.paths
        try:  # a deletion is committed also if there is no such node
            deleted, node = await self._answered(
                requests,
                wire.delete(paths.waiter_mark(member.id)),
                wire.exists(paths.member(member.group, member.id)),
            )
        except SessionGone as error:
            raise members.gone(member) from error
        if deleted.error not in (wire.OK, wire.NO_NODE):
            raise EngineUnavailable(f"ZooKeeper returned error {deleted.error} for the removal of a mark")
        if isinstance(as_read(node), NoNode):
            raise members.gone(member)
        if requests.members.get(member.group) == member:
            requests.members.unmarked.add(member)

    async def _answered(self, requests: SessionRequests, *asked: wire.Request) -> list[wire.WireAnswer]:
        """Send requests that are harmless when done twice. A server may close the connection instead of saying that the session has ended."""
        deadline_s = self._store.deadline_s()
        while True:
            try:
                return await requests.do(*asked)
            except OutcomeUnknown as error:
                if self._store.now_s() >= deadline_s:
                    raise EngineUnavailable(
                        f"the connection to ZooKeeper was lost before it responded: {error}"
                    ) from error

    async def leave(self, member: Member) -> bool | None:
        """Returns whether this removed the member, or None if the caller has to check. Raises as `SessionRequests.do`.

        Deletes the node without reading it first, so only for a member that this process created: only its own session could have
        created another node of that name, and this process would know.
        """
        requests = self._requests_of(member)
        if requests is None or requests.members.get(member.group) != member:
            return None
        store, asked_after = self._store, self._store.history.newest
        if (unused := requests.idle_groups.leaving(member.group)) is not None:
            requests.post(wire.delete(store.paths.group(unused)))  # fails if somebody has joined since
        if member not in requests.members.unmarked:
            requests.post(wire.delete(store.paths.waiter_mark(member.id)))
        try:
            (deleted,) = await requests.do(wire.delete(store.paths.member(member.group, member.id)))
        except SessionGone:
            return None
        store.history.committed(asked_after, deleted.zxid)
        self.forget(member)
        return deleted.error != wire.NO_NODE

    def forget(self, member: Member) -> None:
        """To be called once the member is known to be gone."""
        if (requests := self._requests_of(member)) is not None:
            requests.members.forget(member)

    async def close(self) -> None:
        for task in list(self._joins.values()):
            task.cancel()
        await asyncio.gather(*self._joins.values(), return_exceptions=True)

    def _requests_of(self, member: Member) -> SessionRequests | None:
        queued = layout.read_member(self._store.settings.layout, member.id)
        return (
            None if queued is None or queued.session is None else self._sessions.held_requests(queued.session)
        )


@dataclass(frozen=True, slots=True)
class _Joining:
    store: ZooKeeperStore
    sessions: ZooKeeperSessions
    reference: ZooKeeperReference
    group: str
    request_id: str
    value: bytes
    cell: str | None
    marks: bool

    async def do(self) -> StandResult:
        requests = self.sessions.requests_of(self.reference)
        deadline_s = self.store.deadline_s()
        unknown: OutcomeUnknown | None = None
        while True:
            try:
                if self.group in requests.members:
                    found = await self._find(requests, deadline_s)
                    if found is not None:
                        return found, None
                stood = await self._create(requests, deadline_s)
            except SessionGone:
                await self.sessions.forget(self.reference.session)
                raise
            except OutcomeUnknown as error:
                if self.store.now_s() >= deadline_s:
                    raise
                unknown = error
            except (EngineUnavailable, Overloaded) as error:
                if unknown is not None:
                    raise unknown from error
                raise
            else:
                if stood is not None:
                    return stood

    async def _create(self, requests: SessionRequests, deadline_s: float) -> StandResult | None:
        """Create the member's node. Returns None when nothing was done and the caller has to try again."""
        store, group = self.store, self.group
        settings = store.settings
        # Sequences restart when the group's node is removed. The salt keeps a late request from hitting a later member.
        prefix = layout.member_prefix(settings.layout, self.reference.session, self.request_id + _salt())
        path = store.paths.member(group, prefix)
        create = wire.create(path, self.value, sequential=True, owned=settings.login is not None)
        asked_after, first = store.history.newest, store.history.first(group)
        requests.members.reserve(group, path)
        try:
            if requests.idle_groups.joining(group):
                requests.post(self._container())
            made, *seen = await requests.do(create, *_look(store, group, self.cell))
        except EngineUnavailable, Overloaded, NotAllowed:  # not sent, or rejected
            requests.members.release(group)
            raise
        if made.error != wire.OK:
            requests.members.release(group)
            await self._make_group(requests, deadline_s)
            return None
        store.history.committed(asked_after, made.zxid)
        try:
            return await self._admit(requests, made, first, seen, deadline_s)
        except (EngineUnavailable, Overloaded) as error:
            raise OutcomeUnknown("joined the group, but then the connection to ZooKeeper was lost") from error

    def _container(self) -> wire.Request:
        return wire.create_container(
            self.store.paths.group(self.group), owned=self.store.settings.login is not None
        )

    async def _make_group(self, requests: SessionRequests, deadline_s: float) -> None:
        if is_removable(self.group):
            if self.store.now_s() >= deadline_s:
                raise EngineUnavailable("the group's node was removed during each attempt to join")
            (made,) = await requests.do(self._container())
            if made.error != wire.NO_NODE:
                return
        await self.store.make(self.store.paths.group(self.group), deadline_s=deadline_s)

    async def _admit(
        self,
        requests: SessionRequests,
        made: wire.WireAnswer,
        asked_after: First,
        seen: Sequence[wire.WireAnswer],
        deadline_s: float,
    ) -> StandResult | None:
        store, group = self.store, self.group
        invariant(
            made.stat is not None,
            "the response to a create request contains the node's metadata",
            path=made.held,
        )
        assert made.stat is not None
        member = Member(group, made.held.rpartition("/")[2], made.stat.czxid)
        requests.members.confirm(member, made.held)
        _, listed, *_ = seen
        try:
            _check_number(store.settings.layout, member)
            queue = members.queued_nodes(store, as_read(listed))
        except Unsupported, NotAllowed:
            await self._take_back(requests, member)
            raise
        if any(queued.session == self.reference.session and queued.name != member.id for queued in queue):
            found = await self._find(requests, deadline_s)
            return None if found is None else (found, None)
        try:
            answer = _decide(store, member, asked_after, seen)
        except IncumbentError:
            return member, None  # `claim` will raise the same error
        if isinstance(answer, Waiting) and self.marks and requests.members.may_mark:
            nodes = (store.paths.member(group, name) for name in (answer.behind, member.id))
            mark = wire.create_beside(
                store.paths.waiter_mark(member.id), nodes, owned=store.settings.login is not None
            )
            with suppress(IncumbentError):  # it can wait without a mark
                await requests.do(mark)
        else:
            requests.members.unmarked.add(member)
        whole = self.cell is None or isinstance(answer, Waiting) or answer.cell is not None
        return member, answer if whole else None

    async def _find(self, requests: SessionRequests, deadline_s: float) -> Member | None:
        """The member that the session has in the group: a node with the session's name that the session also owns.

        Two processes with one session may have created two members: the later one is removed. Raises Unsupported, after removing the
        member, when the group has candidates of another layout.
        """
        store, session = self.store, self.reference.session
        if requests.unsettled:
            await self.sessions.renew(self.reference)
        group = store.paths.group(self.group)
        (listed,) = await store.fresh(children(group), deadline_s=deadline_s)
        if isinstance(listed, NoNode):
            requests.members.release(self.group)
            return None
        if isinstance(listed, Exception):
            raise unexpected(listed)
        named = (layout.read_member(store.settings.layout, name) for name in listed[0])
        found = list[Member]()
        for queued in sorted(filter(None, named), key=lambda queued: queued.sequence):
            if queued.session != session:
                continue
            (stat,) = await store.read(exists(f"{group}/{queued.name}"), deadline_s=deadline_s)
            if stat is not None and stat.ephemeralOwner & ((1 << 64) - 1) == session:
                found.append(Member(self.group, queued.name, stat.czxid))
        for second in found[1:]:
            await self._take_back(requests, second)
        try:
            members.queued_nodes(store, listed)
        except Unsupported:
            for first in found[:1]:
                await self._take_back(requests, first)
            requests.members.release(self.group)
            raise
        if not found:
            requests.members.release(self.group)
            return None
        requests.members.confirm(found[0], f"{group}/{found[0].id}")
        return found[0]

    async def _take_back(self, requests: SessionRequests, member: Member) -> None:
        """Raises OutcomeUnknown."""
        try:
            await requests.do(wire.delete(self.store.paths.member(self.group, member.id)))
        except (EngineUnavailable, Overloaded) as error:
            raise OutcomeUnknown("joined the group, but then the connection to ZooKeeper was lost") from error
        requests.members.forget(member)


def _salt() -> str:
    return secrets.token_hex(8)


def _look(store: ZooKeeperStore, group: str, cell: str | None) -> list[wire.Request]:
    """The reads that show which member is first. To be sent after a write."""
    paths = store.paths
    beside = [] if cell is None else [wire.get(paths.cell(group, cell))]
    return [wire.get(paths.incarnation), wire.children(paths.group(group)), *beside]


def _decide(
    store: ZooKeeperStore, member: Member, asked_after: First, seen: Sequence[wire.WireAnswer]
) -> Claimed | Waiting:
    """Read the answers to `_look`. The cell is left out when its value has a node of its own. Raises MemberGone, IncarnationChanged."""
    incarnation, listed, *beside = map(as_read, seen)
    answer = members.decide(store, member, asked_after, incarnation, listed)
    if not beside or not isinstance(answer, Claimed):
        return answer
    return replace(answer, cell=cell_steps.inline(beside[0]))


def _check_number(named: QueueLayout, member: Member) -> None:
    """Raises Unsupported when no token can be made of the member's numbers."""
    queued = layout.read_member(named, member.id)
    invariant(queued is not None, "ZooKeeper adds a sequence to the node's name", name=member.id)
    assert queued is not None
    check_sequence(queued.sequence)
    if member.revision > TOKEN_NATIVE_MAX:
        raise Unsupported(
            f"ZooKeeper's epoch has reached {member.revision >> 32}, which does not fit in a token; move to "
            "a new ensemble and raise its incarnation"
        )
