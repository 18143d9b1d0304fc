"""What the command line shows and changes if an election coordinates partitions, a cache or a standby."""

import asyncio
from collections import Counter
from collections.abc import Iterable
from dataclasses import asdict
from typing import Any, NamedTuple

from incumbent.errors import InvalidInput
from incumbent.leadership.context import ClientContext
from incumbent.leadership.election import Election
from incumbent.leadership.results import Outcome, ResultCode
from incumbent.leadership.state.names import is_called
from incumbent.leadership.state.queue import QueueEntry
from incumbent.recipes.cache_ring.node import SLOTS_CELL
from incumbent.recipes.cache_ring.slots import decode_slots
from incumbent.recipes.partitions.admin import read_overview, remove_node
from incumbent.recipes.ring import CELL as RING_CELL
from incumbent.system.unmocked import sleep
from incumbent.text import get_logger
lazy from incumbent.recipes.standby.known_replicas import read_replicas
lazy from incumbent.recipes.standby.status import read_standby_status, remove_replica

logger = get_logger(__name__)

DRAINED_POLL_S = 0.1


class RecipeStatus(NamedTuple):
    data: dict[str, Any]  # additional keys for --json
    lines: list[str]
    blocked: str = ""  # why writes are blocked; also the last of `lines`
    degraded: str = ""  # why one more failure would block writes, and what to do; also in `lines`


async def recipe_status(election: Election) -> RecipeStatus:
    """Empty for a plain election."""
    for read in (_standby, _partitions, _slots):
        if status := await read(election):
            return status
    return RecipeStatus({}, [])


async def until_drained(election: Election, outcome: Outcome, node: str, timeout_s: float) -> Outcome:
    """Return `outcome` once the node, or every node of that host, leads no partition."""
    try:
        async with asyncio.timeout(timeout_s):
            while (found := await read_overview(election_context(election), election.name)) and any(
                is_called(one.leader, node) for one in found.sets
            ):
                await sleep(DRAINED_POLL_S)
    except TimeoutError:
        return Outcome(code=ResultCode.NOT_YET, candidate=node)
    if found and not any(is_called(name, node) for name in found.nodes):  # allowed: it may join later
        _warn_of_unknown(election, node, found.nodes)
    return outcome


async def remove(election: Election, node: str, timeout_s: float) -> Outcome:
    try:
        async with asyncio.timeout(timeout_s):
            existed = await _remove(election, node)
            if existed:  # else a new node of this name would never lead
                await election.operations.undrain(node)
    except TimeoutError:
        return Outcome(code=ResultCode.NOT_YET, candidate=node)
    return Outcome(code=ResultCode.DONE if existed else ResultCode.NO_CANDIDATE, candidate=node)


async def _remove(election: Election, node: str) -> bool:
    context = election_context(election)
    if standby := await read_standby_status(context.engine, election.name):
        existed = await remove_replica(context.engine, election.name, node)
        nodes = sorted({*standby.in_sync, *standby.missing})
    else:
        existed = await remove_node(context, election.name, node)
        overview = None if existed else await read_overview(context, election.name)
        nodes = list(overview.nodes) if overview else []
    if not existed:
        if on_host := [name for name in nodes if is_called(name, node)]:
            raise InvalidInput("node", f"{node} is a host", f"remove its nodes by name: {', '.join(on_host)}")
        _warn_of_unknown(election, node, nodes)
    return existed


def _warn_of_unknown(election: Election, node: str, nodes: Iterable[str]) -> None:
    logger.warning(
        "%s has no node %s, so no node was affected; use one of these names: %s",
        election.name, node, ", ".join(nodes),
    )  # fmt: skip


async def _partitions(election: Election) -> RecipeStatus | None:
    found = await read_overview(election_context(election), election.name)
    if found is None:
        return None
    nodes = ", ".join(name if is_up else f"{name} (down)" for name, is_up in found.nodes.items())
    lines = [f"{found.count} partitions on {nodes}; a write needs {found.minimum} in sync"]
    for one in found.sets:
        replicas, in_sync = ",".join(one.replicas), ",".join(one.in_sync) or "none"
        lines.append(f"{one.count:7}  leader {one.leader or 'none'}  replicas {replicas}  in sync {in_sync}")
    blocked = f"writes are blocked in {found.blocked} partitions: {found.problem}" if found.blocked else ""
    return _replicated({"partitions": asdict(found)}, lines, blocked, found.degraded)


async def _standby(election: Election) -> RecipeStatus | None:
    found = await read_standby_status(election_context(election).engine, election.name)
    if found is None:
        return None
    lines = [f"in sync: {', '.join(found.in_sync) or 'none'}; a commit needs {found.minimum}"]
    if any(version != 1 for version in found.rules_versions.values()):
        lines.append(
            "rules_version: " + ", ".join(f"{name} has {n}" for name, n in found.rules_versions.items())
        )
    if found.missing:
        lines.append(f"missing: {', '.join(found.missing)}")
    blocked = f"writes are blocked: {found.blocked}" if found.blocked else ""
    return _replicated({"standby": found._asdict()}, lines, blocked, found.degraded)


def _replicated(data: dict[str, Any], lines: list[str], blocked: str, degraded: str) -> RecipeStatus:
    return RecipeStatus(data, [*lines, *filter(None, (degraded, blocked))], blocked, degraded)


async def _slots(election: Election) -> RecipeStatus | None:
    cell = await election_context(election).engine.read_cell(election.name, SLOTS_CELL)
    if cell.value is None:
        return None
    try:
        view = decode_slots(cell.value)
    except InvalidInput:  # a program may use a cell of this name for something else
        return None
    owned = Counter(view.nodes[one.node].name for one in view.owners if one.node in view.nodes)
    moving = sum(bool(one.next) for one in view.owners)
    lines = [f"{len(view.owners)} slots, {moving} moving"]
    lines += [f"{count:7}  {name}" for name, count in sorted(owned.items())]
    return RecipeStatus({"slots": {"owned": dict(owned), "moving": moving}}, lines)


async def node_names(election: Election) -> list[str]:
    """The nodes of partitions or the replicas of a standby, including those that are down."""
    if election.name.startswith("standby/"):
        return await read_replicas(election_context(election).engine, election.name)
    overview = await read_overview(election_context(election), election.name)
    return list(overview.nodes) if overview else []


async def kept_after_drain(election: Election, node: str) -> str:
    """What a running node keeps although it is drained, as a sentence. Only its coordinator obeys a drain."""
    if not any(is_called(one.candidate, node) for one in await read_queue(election)):
        return ""
    if election.name.startswith("membership/"):
        return f"A drain doesn't affect a membership, so {node} remains a member. Stop its process instead."
    if await _slots(election):
        return f"{node} keeps its slots, and only stops coordinating. Stop its process to move them."
    if (await election_context(election).engine.read_cell(election.name, RING_CELL)).value is not None:
        return f"{node} keeps its keys, and only stops coordinating. Stop its process to move them."
    return ""


async def read_queue(election: Election) -> tuple[QueueEntry, ...]:
    return (await election_context(election).read_election(election.name)).queue


def election_context(election: Election) -> ClientContext:
    return election._context  # noqa: SLF001  - not public, because it exposes the engine's internals
