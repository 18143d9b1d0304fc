"""List, prune and announce the groups of a cluster."""

from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping, Sequence
from typing import Final

from incumbent.engines.api import GROUPS_PER_PAGE_MAX, StoredGroup
from incumbent.engines.cluster.layout import CELL, LEFT, cell_key, groups_range, members_range, split_key
from incumbent.kv.api import Compare, Condition, DeleteRange, Is, Range, Result, Txn

KEYS_PER_PAGE: Final = GROUPS_PER_PAGE_MAX


async def list_groups(
    read_keys: Callable[[Range], Awaitable[Result]], prefix: str
) -> AsyncGenerator[Sequence[StoredGroup]]:
    """A group's keys are adjacent, so it is complete when a key of the next group appears."""
    start, end = groups_range(prefix)
    found: dict[str, list[str]] = {}
    while True:
        kvs = (await read_keys(Range(start, end, KEYS_PER_PAGE))).results[0].kvs
        group = None
        for kv in kvs:
            group, kind, name = split_key(kv.key)
            if kind == CELL:
                found.setdefault(group, []).append(name)
            elif kind != LEFT:  # marks end with their session, and cannot be pruned before that
                found.setdefault(group, [])
        if page := [StoredGroup(name, tuple(found.pop(name))) for name in list(found) if name != group]:
            yield page
        if not kvs:
            return
        start = kvs[-1].key + b"\0"


def unused(group: str, cells: Mapping[str, int]) -> Txn:
    """A read that succeeds if the group has no members and the cells have these versions."""
    key, end = members_range(group)
    versions = (Condition(cell_key(group, name), Compare.VERSION, Is.EQUAL, cells[name]) for name in cells)
    return Txn((Condition(key, Compare.CREATE, Is.EQUAL, 0, end), *versions))


def prune(group: str, cells: Mapping[str, int], since: int) -> Txn:
    """Delete the cells unless they changed after the revision `since`.

    Versions restart after pruning, so comparing them would let a delayed request delete a newer cell.
    """
    keys = [cell_key(group, name) for name in cells]
    unchanged = (Condition(key, Compare.MOD, Is.LESS, since + 1) for key in keys)
    return Txn((*unused(group, cells).conditions, *unchanged), tuple(map(DeleteRange, keys)))
