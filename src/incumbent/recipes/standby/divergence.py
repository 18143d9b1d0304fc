"""Decides what a replica does when its outputs differ from those that were acknowledged.

It no longer applies records or leads. Then the first of these that holds decides:

1. Its source is unchanged since its last stop, and a replay gives the state that it had then. So only past outputs
   differ, as when they quote a dependency's error. It continues from the snapshot of that stop, which has the original
   outputs and their checksums. It is then the replica that it would be if it had never stopped.
2. It stops, and keeps its journal. The leader's code may be the wrong one, so it stores records while others need it.
"""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from msgspec.structs import replace

from incumbent.engines.api import CellWrite
from incumbent.errors import IncarnationChanged, StateDiverged, StorageCorrupt, VersionConflict
from incumbent.leadership.context import ClientContext
from incumbent.leadership.election import Election
from incumbent.recipes.log.insync import encode_set
from incumbent.recipes.standby.cell import CELL, StandbyCell, decode_cell
from incumbent.recipes.standby.digests import machine_dump_in
from incumbent.recipes.standby.replica import ReplicaState
from incumbent.recipes.standby.stop_snapshot import FoundSnapshot
from incumbent.system.unmocked import sleep
from incumbent.text import get_logger

logger = get_logger("incumbent.standby")

COMPARE_S: Final = 2.0
"""How long a replica whose outputs differ gives the others to compare theirs."""
_ADVICE: Final = (
    "The cause can be an update of a dependency or of Python, if an output quotes their error messages, a change "
    "of apply(), or an apply() that is not deterministic, which check_state_machine finds. "
    "No data is lost: return to the former code and versions. Then change apply() only with a new "
    'rules_version, or see "Update dependencies" in the manual. If apply() is not deterministic, or the new results '
    "are wanted, restart all replicas with accept_changed_outputs=True"
)
OUTPUTS_DIFFER: Final = f"this replica's outputs differ from those that were acknowledged. {_ADVICE}"
ONLY_OUTPUTS_CHANGED: Final = (
    "a replay gave the same state but other outputs, as after an update of a dependency or of Python. This replica "
    "continues from the snapshot of its last stop, which has the original outputs. Use fixed texts for errors"
)


class OriginalSnapshot(NamedTuple):
    """The arguments of `Journal.keep_snapshot`."""

    end: int
    epoch: int
    state: bytes


class ReplayUnusable(Exception):
    """The replica must store `snapshot`, and open its journal again."""

    def __init__(self, snapshot: OriginalSnapshot) -> None:
        self.snapshot = snapshot


class DivergenceHandler:
    """One for each replica. ``changed()`` waits for the next change of the cell or of `outputs.differs`."""

    def __init__(
        self,
        name: str,
        context: ClientContext,
        election: Election,
        known: Callable[[], StandbyCell],
        changed: Callable[[], Awaitable[object]],
    ) -> None:
        self._name = name
        self._context = context
        self._election = election
        self._known = known
        self._changed = changed
        self._state: ReplicaState | None = None  # while `run` runs

    async def run(
        self, state: ReplicaState, stopped: FoundSnapshot | None, siblings: Sequence[DivergenceHandler]
    ) -> None:
        """Raises StateDiverged and ReplayUnusable. `siblings` are this replica and the shards that stop with it."""
        self._state = state
        try:
            while True:
                while not state.outputs.differs:
                    await self._changed()
                if stopped is not None and (original := await _original_of(state, stopped)):
                    logger.warning("standby %s: %s", self._name, ONLY_OUTPUTS_CHANGED)
                    raise ReplayUnusable(original)
                await self._stop_when_dispensable(state, siblings)
        finally:
            self._state = None

    async def _stop_when_dispensable(
        self, state: ReplicaState, siblings: Sequence[DivergenceHandler]
    ) -> None:
        """Returns if a leader accepts the changed outputs first."""
        message = f"standby {self._name}: after {state.outputs.differs} records, {OUTPUTS_DIFFER}"
        logger.error("%s", message)
        while state.outputs.differs:
            await sleep(COMPARE_S)
            can_stop = all([await one.is_dispensable() for one in siblings])
            for one in siblings:
                if state.outputs.differs:
                    await self._context.ask(one.record_problem)
            if state.outputs.differs and (can_stop or state.skipped.is_full):
                raise StateDiverged(message)

    async def is_dispensable(self) -> bool:
        """Whether enough others agree with the acknowledged outputs, or nobody serves this replica's journal."""
        state = self._state
        if state is None:
            return False
        known = self._known()
        node = self._election.candidate
        others = {one.candidate for one in await self._context.ask(self._election.candidates)} - {node}
        if not others:
            return state.committed == state.recalled
        # Until it is in sync, a record that accepts the change may still arrive.
        is_in_sync = known.in_sync.get(node) in state.journal.head.processes
        is_complete = is_in_sync or not state.outputs.differs
        return is_complete and len(others) >= max(known.minimum, min(2, len(known.in_sync) - 1))

    async def record_problem(self) -> None:
        """If there is no candidate, store why, for `incumbent why`. The next leader removes that.

        A leader would step down for this write. But it is a candidate, or changes the cell after this read.
        """
        engine = self._context.engine
        group = self._election.name
        with suppress(VersionConflict, IncarnationChanged):
            cell = await engine.read_cell(group, CELL)
            stored = decode_cell(cell.value)
            if not stored.epoch or stored.problem or await self._election.candidates():
                return
            node = self._election.candidate
            problem = f"{node} can't lead, because its outputs differ from the acknowledged ones. {_ADVICE}"
            write = CellWrite(CELL, encode_set(replace(stored, problem=problem)), cell.version)
            await engine.write_cells(group, [write], None)


async def _original_of(state: ReplicaState, stopped: FoundSnapshot) -> OriginalSnapshot | None:
    """The snapshot of the last stop, if it covers the difference and nothing suggests changed rules."""
    outputs = state.outputs
    end = stopped.outputs.end
    if not outputs.code or outputs.code != stopped.outputs.code or outputs.differs > end:
        return None
    try:
        snapshot = await state.journal.beside(stopped.read)
    except (OSError, StorageCorrupt) as error:
        logger.warning("ignoring the snapshot of the last stop: %s", error)
        return None
    async with state.trying_replays():
        if end <= state.snapshot_end:
            return None
        await _replay(state, end)
        replayed = await state.call_machine(state.sequencer.dump)
    if machine_dump_in(replayed) != machine_dump_in(snapshot):
        return None
    return OriginalSnapshot(end, stopped.epoch, snapshot)


async def _replay(state: ReplicaState, end: int) -> None:
    await state.rewind()
    for offset in range(state.applied, end):
        state.try_record(offset)
        await sleep(0)
