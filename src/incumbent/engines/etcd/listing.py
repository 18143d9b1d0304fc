"""List the groups below a prefix, and prune one."""

from collections.abc import AsyncGenerator, AsyncIterator, Mapping, Sequence
from typing import Final

from incumbent.engines.api import GROUPS_PER_PAGE_MAX, StoredGroup
from incumbent.engines.etcd.layout import EtcdLayout
from incumbent.engines.etcd.members import Groups
from incumbent.engines.etcd.store import EtcdStore
from incumbent.engines.transactions.lost_answers import until_known
from incumbent.engines.transactions.members import KeyRange
from incumbent.errors import NotAllowed, OutcomeUnknown
from incumbent.kv.api import Compare, Condition, DeleteRange, Is, Range, Txn

KEYS_PER_PAGE: Final = GROUPS_PER_PAGE_MAX


async def list_groups(
    store: EtcdStore, layout: EtcdLayout, prefix: str, timeout_s: float
) -> AsyncGenerator[Sequence[StoredGroup]]:
    """Reads members before cells: a group can lose its last member and keep its cells, but not the reverse."""
    of_members, of_cells = layout.members_from(prefix), layout.cells_from(prefix)
    with_members = set[str]()
    for wanted in of_members:
        async for keys in _readable_keys(store, wanted, timeout_s):
            with_members.update(filter(None, map(layout.group_of_member, keys)))
    pending: dict[str, list[str]] = {}
    async for keys in _readable_keys(store, of_cells, timeout_s):
        for group, cell in filter(None, map(layout.cell_of, keys)):
            pending.setdefault(group, []).append(cell)
            with_members.discard(group)
        # The last group may continue on the next page.
        if page := [StoredGroup(group, tuple(pending.pop(group))) for group in list(pending)[:-1]]:
            yield page
    rest = [StoredGroup(group, tuple(cells)) for group, cells in pending.items()]
    rest += (StoredGroup(group, ()) for group in with_members)
    for at in range(0, len(rest), GROUPS_PER_PAGE_MAX):
        yield rest[at : at + GROUPS_PER_PAGE_MAX]


async def _readable_keys(store: EtcdStore, wanted: KeyRange, timeout_s: float) -> AsyncIterator[list[bytes]]:
    """etcd denies a range if the user may not read all of it. In that case, read the parts that its roles grant."""
    parts, narrowed = [wanted], False
    while parts:
        try:
            keys, more = await store.keys(parts[0], KEYS_PER_PAGE, timeout=timeout_s)
        except NotAllowed:
            if narrowed:
                raise
            parts, narrowed = _within(parts[0], await store.readable(timeout=timeout_s)), True
            continue
        parts[:1] = [KeyRange(keys[-1] + b"\0", parts[0].end)] if more and keys else []
        yield keys


def _within(wanted: KeyRange, granted: Sequence[KeyRange]) -> list[KeyRange]:
    """The parts of `wanted` that are granted, in order and without overlap."""
    parts, covered = list[KeyRange](), wanted.key
    for start, end in sorted(granted):
        part = KeyRange(max(start, covered), min(end, wanted.end))
        if part.key < part.end:
            parts.append(part)
            covered = part.end
    return parts


async def prune_group(
    store: EtcdStore, groups: Groups, group: str, cells: Mapping[str, int], timeout_s: float
) -> bool:
    """Only cells outlive their sessions on etcd, so there is nothing else to remove."""
    start, end = groups.layout.members(group)
    keys = [groups.cell_key(group, name) for name in cells]
    look = tuple(map(Range, keys))
    seen = await store.read(Txn(then=(Range(start, end), *look)), timeout=timeout_s)
    members, *found = seen.results
    versions = [each.kvs[0].version if each.kvs else 0 for each in found]
    if groups.queue(group, members) or versions != list(cells.values()):
        return False
    if not any(versions):
        return True
    # Versions restart after a prune, so a repeated request compares revisions.
    command = Txn(
        conditions=(
            Condition(start, Compare.CREATE, Is.LESS, seen.revision + 1, end),
            *(
                Condition(key, Compare.MOD, Is.EQUAL, each.kvs[0].mod_revision if each.kvs else 0)
                for key, each in zip(keys, found, strict=True)
            ),
        ),
        then=tuple(map(DeleteRange, keys)),
        orelse=look,
    )
    result, asked_before = await until_known(lambda left_s: store.submit(command, timeout=left_s), timeout_s)
    if result.succeeded or not asked_before:
        return result.succeeded
    if not any(each.kvs for each in result.results):
        return True
    if any(each.kvs and each.kvs[0].create_revision <= seen.revision for each in result.results):
        return False
    raise OutcomeUnknown("the response to the prune was lost, and the cells were created again")
