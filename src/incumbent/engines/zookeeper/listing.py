"""List the groups below the root, and prune one."""

from collections.abc import AsyncGenerator, Mapping, Sequence
from typing import Any, Final

from incumbent.engines.api import StoredGroup
from incumbent.engines.inputs import LimitExceeded
from incumbent.engines.zookeeper import layout
from incumbent.engines.zookeeper.cell_steps import stored_cell
from incumbent.engines.zookeeper.limits import REQUEST_BYTES_MAX, request_bytes
from incumbent.engines.zookeeper.store import (
    BadVersion,
    NoAuth,
    NodeExists,
    NoNode,
    NotEmpty,
    ZooKeeperStore,
    children,
    commit,
    exists,
    failure,
    get,
    unexpected,
)
from incumbent.errors import EngineUnavailable, NotAllowed, OutcomeUnknown, Overloaded

GROUPS_PER_PAGE: Final = 200


async def list_groups(store: ZooKeeperStore, prefix: str) -> AsyncGenerator[Sequence[StoredGroup]]:
    """ZooKeeper returns all children of a node at once, so only the details of the groups are paged."""
    paths = store.paths
    (with_cells,) = await store.fresh(children(paths.groups))
    (with_queue,) = await store.read(children(paths.root), denials=True)
    if isinstance(with_queue, NoAuth):  # candidates only need the right to create there
        with_queue = NoNode()
    nodes = {*_names(with_cells), *_names(with_queue)}
    groups = sorted(name for name in map(layout.unescape, nodes) if name and name.startswith(prefix))
    for at in range(0, len(groups), GROUPS_PER_PAGE):
        part = groups[at : at + GROUPS_PER_PAGE]
        reads = (children(path) for group in part for path in (paths.group(group), paths.change_node(group)))
        found = await store.read(*reads, denials=True)
        if page := list(filter(None, map(_stored_group, part, found[::2], found[1::2], strict=True))):
            yield page


def _stored_group(group: str, queue: Any, cells: Any) -> StoredGroup | None:
    if isinstance(queue, NoAuth) or isinstance(cells, NoAuth):
        return None
    if isinstance(cells, NoNode) and not _is_queue(group, queue):
        return None
    return StoredGroup(group, tuple(filter(None, map(layout.unescape, _names(cells)))))


def _is_queue(group: str, listed: Any) -> bool:
    """Other applications may keep nodes below the same root. A group's node has no data, and only candidates below it."""
    names = _names(listed)
    if isinstance(listed, NoNode) or listed[1].dataLength or listed[1].ephemeralOwner > 0:
        return False
    if not names:
        return "/" in group  # a recipe's; any other empty node may not be ours
    return all(any(layout.read_member(each, name) for each in layout.QueueLayout) for name in names)


async def prune_group(store: ZooKeeperStore, group: str, cells: Mapping[str, int]) -> bool:
    """One transaction removes the cells and the group's node. It fails if that node has a child, which is a live member."""
    paths, deadline_s = store.paths, store.deadline_s()
    node, change_node = paths.group(group), paths.change_node(group)
    cell_paths = [paths.cell(group, name) for name in cells]
    reads = (read(path) for path in cell_paths for read in (get, children))
    queue, all_cells, *found = await store.fresh(
        children(node), children(change_node), *reads, deadline_s=deadline_s
    )
    stored = [stored_cell(each) for each in found[::2]]
    if [cell.version for cell in stored] != list(cells.values()):
        return False
    if _names(queue) or (not isinstance(queue, NoNode) and queue[1].dataLength):
        return False
    steps = list[tuple[Any, ...]]()
    for path, cell, values in zip(cell_paths, stored, found[1::2], strict=True):
        if cell.counter is not None:
            steps += [("delete", f"{path}/{name}") for name in _names(values)]
            steps.append(("delete", path, cell.counter))
    if steps:  # for conditional writes without a pin: see `cell_steps`
        steps.append(("set_data", paths.groups, b""))
    if not isinstance(all_cells, NoNode):
        emptied = set(_names(all_cells)) <= set(map(layout.escape, cells))
        steps.append(("delete", change_node) if emptied else ("set_data", change_node, b""))
    # ZooKeeper has no check for absence. Creating the node fails if a candidate has created it since.
    absent = [("create", node)] if isinstance(queue, NoNode) else []
    if absent and not steps:
        return True
    steps = [*absent, ("delete", node), *steps]
    if request_bytes(path for _, path, *_ in steps) > REQUEST_BYTES_MAX:
        raise LimitExceeded(
            f"the {len(cells)} cells of {group[:80]!r} don't fit into one request of {REQUEST_BYTES_MAX} bytes "
            f"(jute.maxbuffer): stop its users, and remove {change_node[:200]} with ZooKeeper's deleteall"
        )
    try:
        (result,) = await store.write(commit(*steps), deadline_s=deadline_s)
    except OutcomeUnknown as unknown:
        try:
            remaining = await store.fresh(*map(exists, (node, *cell_paths)))
        except (EngineUnavailable, Overloaded) as error:
            raise unknown from error
        if any(remaining):
            raise
        return True
    failed = failure(result)
    if failed is not None and isinstance(failed[1], NoAuth):
        raise NotAllowed(
            f"pruning needs the create and delete permissions on {paths.root}; grant them to this user"
        )
    if failed is not None and not isinstance(failed[1], NoNode | NodeExists | NotEmpty | BadVersion):
        raise unexpected(failed[1])
    return failed is None


def _names(listed: Any) -> list[str]:
    if isinstance(listed, NoNode):
        return []
    if isinstance(listed, Exception):
        raise unexpected(listed)
    return list(listed[0])
