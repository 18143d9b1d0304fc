"""Reads what the page shows of shares, partitions, cache rings and standbys."""

from collections import Counter
from dataclasses import asdict

from incumbent.dashboard.rows import SystemView
from incumbent.engines.api import Roster
from incumbent.errors import InvalidInput
from incumbent.leadership.context import ClientContext
from incumbent.leadership.reports.shares import share_status
from incumbent.leadership.reports.summary import ElectionKind, ElectionSummary
from incumbent.leadership.state.control import Control
from incumbent.leadership.state.member_value import candidate_of
from incumbent.recipes.cache_ring.node import SLOTS_CELL
from incumbent.recipes.cache_ring.slots import decode_slots
from incumbent.recipes.partitions.admin import read_overview
from incumbent.recipes.standby.lag import read_lag
from incumbent.recipes.standby.status import read_standby_status


async def read_system(
    context: ClientContext, summary: ElectionSummary, roster: Roster, control: Control
) -> SystemView:
    if summary.kind is ElectionKind.SHARE:
        return SystemView({"share": share_status(summary.name, roster, control).as_data()})
    try:
        if summary.kind is ElectionKind.PARTITIONS:
            return await _partitions(context, summary.name)
        if summary.kind is ElectionKind.CACHE:
            return await _slots(context, summary.name)
        if summary.kind is ElectionKind.STANDBY:
            return await _standby(context, summary, roster)
    except InvalidInput:  # a program may use these names for something else
        pass
    return SystemView({})


async def _partitions(context: ClientContext, name: str) -> SystemView:
    found = await read_overview(context, name)
    if found is None:
        return SystemView({})
    short = sum(one.count for one in found.sets if len(one.in_sync) < len(one.replicas))
    return SystemView(
        {"partitions": asdict(found)},
        f"writes are blocked in {found.blocked} partitions: {found.problem}" if found.blocked else "",
        found.degraded,
        f"{short} of {found.count} partitions have a replica that is down or out of sync" if short else "",
    )


async def _slots(context: ClientContext, name: str) -> SystemView:
    value = (await context.engine.read_cell(name, SLOTS_CELL)).value
    if value is None:
        return SystemView({})
    view = decode_slots(value)
    # The view is out of date if no node is left to coordinate.
    up = set(map(candidate_of, (await context.engine.roster(f"membership/{name}")).members))
    owned = Counter(one.node for one in view.owners)
    nodes = [
        {"name": node.name, "address": node.address, "slots": owned[node.id], "up": node.name in up}
        for node in sorted(view.nodes.values(), key=lambda node: node.name)
    ]
    moving = sum(bool(one.next) for one in view.owners)
    return SystemView({"slots": {"total": len(view.owners), "moving": moving, "nodes": nodes}})


async def _standby(context: ClientContext, summary: ElectionSummary, roster: Roster) -> SystemView:
    found = await read_standby_status(context.engine, summary.name)
    if found is None:
        return SystemView({})
    lag = await read_lag(context.engine, summary.name, roster.token)
    in_sync = set(found.in_sync)
    behind = sorted({*lag, *found.missing} - in_sync)
    lag |= dict.fromkeys(in_sync, 0)  # they have every committed record
    replicas = [
        {
            "name": name,
            "active": name == summary.leader,
            "in_sync": name in in_sync,
            "up": name in summary.candidates,
            "lag": lag.get(name),
        }
        for name in sorted({*summary.candidates, *lag, *behind})
    ]
    return SystemView(
        {"standby": {"minimum": found.minimum, "replicas": replicas}},
        f"writes are blocked: {found.blocked}" if found.blocked else "",
        found.degraded,
        f"these replicas are down or out of sync: {', '.join(behind)}" if behind else "",
    )
