"""What operators see of a standby: each replica's readiness and gauges, and the state in the engine."""

from collections.abc import Collection
from dataclasses import dataclass, field
from typing import ClassVar, Final, NamedTuple

from incumbent.engines.api import Engine, Roster
from incumbent.errors import InvalidInput
from incumbent.leadership.state.member_value import candidate_of, read_member
from incumbent.recipes.standby.cell import CELL, FORCE_ADVICE, StandbyCell, decode_cell, problem_for, shortage
from incumbent.recipes.standby.known_replicas import forget_replica, read_replicas
from incumbent.system.unmocked import sleep

RULES_TAG: Final = "rules_version"
REJOIN_S: Final = 0.5
"""A replica leaves the queue and joins again when its priority changes. It is down if it stays away this long."""


@dataclass(frozen=True, kw_only=True)
class ReplicaStatus:
    """The readiness and gauges of one replica, as returned by `Standby.status`."""

    METRIC_PREFIX: ClassVar[str] = "incumbent_standby"

    problem: str
    """Why the replica is not ready, or an empty string if it is."""
    active: bool = field(default=False, metadata={"help": "1 on the active replica"})
    """Whether this is the active replica."""
    in_sync: int = field(default=0, metadata={"help": "In-sync replicas that have a session"})
    """The number of in-sync replicas, without those whose sessions have ended."""
    minimum: int = field(default=0, metadata={"help": "In-sync replicas that a commit needs"})
    """The number of in-sync replicas needed to commit a command."""
    committed: int = field(default=0, metadata={"help": "Committed records that this replica has"})
    """The number of committed records that this replica has."""
    unapplied: int = field(default=0, metadata={"help": "Records received but not yet applied"})
    """The number of records that it has received but not yet applied."""
    rules_version: int = field(default=0, metadata={"help": "Version of the rules in use"})
    """The version of the state machine's rules that is in use."""
    failed_dumps: int = field(default=0, metadata={"help": "Consecutive dumps that raised"})
    """The number of times that `dump` has raised since it last worked."""


@dataclass(frozen=True, kw_only=True)
class ShardedStatus(ReplicaStatus):
    """A `ReplicaStatus` for a whole node, with the lowest `in_sync` and `minimum` of its shards."""

    active_shards: int = field(default=0, metadata={"help": "Shards that this node leads"})
    """The number of shards that this node leads."""
    active_keys: int = field(default=0, metadata={"help": "Keys in the shards that this node leads"})
    """The number of keys in those shards."""


class AbsentReplicas:
    """Notices in-sync replicas that have left the queue. An idle standby doesn't remove them from its set."""

    def __init__(self, node: str) -> None:
        self._node = node
        self._since_s: dict[str, float] = {}

    def saw(self, roster: Roster, in_sync: Collection[str], now_s: float) -> None:
        absent = set(in_sync) - _candidates(roster) - {self._node}
        self._since_s = {name: self._since_s.get(name, now_s) for name in absent}

    def running(self, in_sync: Collection[str], now_s: float) -> list[str]:
        return [name for name in in_sync if now_s - self._since_s.get(name, now_s) < REJOIN_S]


class StandbyStatus(NamedTuple):
    in_sync: list[str]  # without the replicas that are down
    minimum: int
    blocked: str  # why no command can be committed, and what to do; "" if the engine shows no reason
    degraded: str  # why one more failure would block writes, and what to do; "" if not, or already blocked
    missing: list[str]  # replicas that were in sync, and are now down or out of sync
    rules_versions: dict[str, int]  # the newest in each candidate's code


async def read_standby_status(engine: Engine, election: str) -> StandbyStatus | None:
    """None if the election is not a standby's."""
    if not election.startswith("standby/"):
        return None
    value = (await engine.read_cell(election, CELL)).value
    if value is None:
        return None
    cell = decode_cell(value)
    stored = cell.in_sync.keys() & cell.members.keys()
    # An unresponsive follower stays in the set until the next command, but its candidacy expires.
    roster = await engine.roster(election)
    candidates = _candidates(roster)
    if candidates and not stored <= candidates:
        await sleep(REJOIN_S)
        roster = await engine.roster(election)
        candidates |= _candidates(roster)
    in_sync = sorted(stored & candidates)
    members = [read_member(entry) for entry in roster.members]
    tags = {name: info.tags.get(RULES_TAG, "") for name, info, _ in members if info}
    rules = {name: int(tag) for name, tag in sorted(tags.items()) if tag.isdecimal()}
    missing = sorted({*await read_replicas(engine, election), *cell.members}.difference(in_sync))
    blocked, degraded = cell.problem or _shortage(cell, in_sync, len(candidates)), ""
    if missing and len(in_sync) <= cell.minimum and not blocked:
        names = ", ".join(missing)
        degraded = (
            f"one more failure stops all writes (down or out of sync: {names}). Start or repair {names}. "
            "If a replica is gone permanently, run `incumbent remove` for it"
        )
    return StandbyStatus(in_sync, cell.minimum, problem_for(election, blocked), degraded, missing, rules)


async def remove_replica(engine: Engine, election: str, node: str) -> bool:
    """Stop reporting a replica as missing. False if there is no such replica. Raises InvalidInput."""
    if node in _candidates(await engine.roster(election)):
        raise InvalidInput("node", f"{node} is running", "stop it first")
    if node in decode_cell((await engine.read_cell(election, CELL)).value).members:
        raise InvalidInput(
            "node",
            f"{node} still counts as a complete replica",
            "start enough other replicas and let them commit a command first",
        )
    return await forget_replica(engine, election, node)


def _candidates(roster: Roster) -> set[str]:
    return set(map(candidate_of, roster.members))


def _shortage(cell: StandbyCell, in_sync: list[str], candidates: int) -> str:
    if not candidates:
        complete = " or ".join(sorted(cell.members))
        return f"no complete replica is running: start {complete} with its data. {FORCE_ADVICE}"
    if len(in_sync) < cell.minimum:
        return shortage(len(in_sync), cell.minimum)
    return ""
