"""What an operator can see and do without being a node: the state of all partitions, and removing a node."""

from collections import Counter
from collections.abc import Sequence
from contextlib import aclosing, suppress
from dataclasses import dataclass

import msgspec

from incumbent.errors import InvalidInput
from incumbent.leadership.context import ClientContext
from incumbent.leadership.state.member_value import member_value
from incumbent.recipes.lasting_member import LastingMember
from incumbent.recipes.partitions.node import PARTITIONS_CELL, members_of
from incumbent.recipes.partitions.plan import NodeRemoval, check_removal
from incumbent.recipes.partitions.table import PartitionTable, decode_partitions
from incumbent.recipes.planned_cell import PlannedCell


@dataclass(frozen=True, slots=True, order=True)
class PartitionSet:
    """Partitions with the same leader and replicas."""

    leader: str  # "" for none
    replicas: tuple[str, ...]
    in_sync: tuple[str, ...]
    count: int


@dataclass(frozen=True, slots=True)
class PartitionOverview:
    count: int
    minimum: int
    nodes: dict[str, bool]  # whether each is up
    sets: tuple[PartitionSet, ...]
    blocked: int  # partitions that accept no writes
    problem: str  # why, and what to do
    degraded: str  # why one more failure would block further partitions, and what to do; "" if it would not
    missing: tuple[str, ...]  # the nodes that are down


async def read_overview(context: ClientContext, name: str) -> PartitionOverview | None:
    """None if the election has no partitions. Changes nothing."""
    table = await _read_table(context, name)
    if table is None:
        return None
    # The table is out of date if no node is left to coordinate.
    up = members_of(await context.engine.roster(f"membership/{name}")).keys()
    alike = Counter[tuple[str, tuple[str, ...], tuple[str, ...]]]()
    for count, replicas, state in table.counted():
        leader = state.leader if state.leader in up else ""
        alike[leader, tuple(sorted(replicas)), tuple(sorted(state.in_sync.keys() & up))] += count
    sets = tuple(sorted(PartitionSet(*kind, count) for kind, count in alike.items()))
    rules, nodes = table.rules, {node: node in up for node in sorted(table.nodes)}
    blocked = rules.partitions - sum(
        one.count for one in sets if one.leader and len(one.in_sync) >= rules.minimum
    )
    problem = table.why_blocked(up) if blocked else ""
    missing = tuple(node for node in nodes if node not in up)
    degraded = _degraded(sets, rules.minimum, missing)
    return PartitionOverview(
        rules.partitions, rules.minimum, nodes, sets, blocked, problem, degraded, missing
    )


def _degraded(sets: Sequence[PartitionSet], minimum: int, down: Sequence[str]) -> str:
    at_risk = [one for one in sets if one.leader and len(one.in_sync) == minimum < len(one.replicas)]
    if not at_risk:
        return ""
    lost = {name for one in at_risk for name in one.replicas if name not in one.in_sync}
    text = f"one more failure stops writes to {sum(one.count for one in at_risk)} of the partitions"
    if stopped := ", ".join(sorted(lost.intersection(down))):
        return (
            f"{text} (down: {stopped}). Start {stopped}. "
            "If a node is gone permanently, add another and run `incumbent remove` for the old one"
        )
    behind = ", ".join(sorted(lost))
    return f"{text} (out of sync: {behind}). If this lasts, check the disk and network of {behind}"


async def remove_node(context: ClientContext, name: str, node: str) -> bool:
    """Like `Partitions.remove`. False if there is no such node. Waits for a coordinator, so set a timeout.

    Raises InvalidInput.
    """
    table, group = await _read_table(context, name), f"membership/{name}"
    if table is None:
        raise InvalidInput("election", f"{name} has no partitions", "use `evict` to remove a candidate")
    if node not in table.nodes:
        return False
    check_removal(table, node)
    # The request is a member, so it ends with this call, and cannot hit a later node of that name.
    request = LastingMember(
        context,
        group,
        member_value("operator", msgspec.msgpack.encode(NodeRemoval(node))),
        ttl=context.lease_ttl,
    )
    try:
        await request.begin()
        cell = PlannedCell(context, name, group, PARTITIONS_CELL, decode_partitions)
        async with aclosing(cell.values()) as tables:
            while node in (await anext(tables)).nodes:
                if node in members_of(await context.engine.roster(group)):
                    raise InvalidInput("node", f"{node} is running", "drain it and stop it first")
    finally:
        await request.end()
    return True


async def _read_table(context: ClientContext, name: str) -> PartitionTable | None:
    cell = await context.engine.read_cell(name, PARTITIONS_CELL)
    with suppress(InvalidInput):  # a program may use a cell of this name for something else
        return None if cell.value is None else decode_partitions(cell.value)
    return None
