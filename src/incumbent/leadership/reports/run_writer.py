"""Writes a schedule's latest `Run` to a cell of its own, in the background and without the term's claim.

So the write delays no run, and still arrives if the engine only returns after the term. It must not go to the checkpoint,
where a late one would make a successor with `at_least_once` repeat a finished run.
"""

import asyncio
from contextlib import suppress
from functools import partial
from random import Random

import msgspec

from incumbent.engines.api import CellWrite, Engine
from incumbent.errors import EngineError, VersionConflict
from incumbent.leadership.reports.scheduled import OUTCOME_CELL, Run, read_run
from incumbent.leadership.support.environment import Tasks, log, until_answered


class RunWriter:
    """For all schedules of one cluster object. Only the latest record of each one waits."""

    def __init__(self, engine: Engine, rng: Random, tasks: Tasks) -> None:
        self.writing = set[asyncio.Task[None]]()
        self._engine = engine
        self._rng = rng
        self._tasks = tasks
        self._latest = dict[str, Run]()  # by election; one task for each

    def note(self, election: str, run: Run) -> None:
        is_writing = election in self._latest
        self._latest[election] = run
        if not is_writing:
            task = self._tasks.spawn(self._write_all(election), f"incumbent-outcome-{election}")
            self.writing.add(task)
            task.add_done_callback(self.writing.discard)

    async def _write_all(self, election: str) -> None:
        written = None
        try:
            while written is not self._latest[election]:
                written = await until_answered(partial(self._write_latest, election), self._rng)
        except EngineError as error:
            log.warning("%s: the outcome of a run was not recorded: %r", election, error)
        finally:
            del self._latest[election]

    async def _write_latest(self, election: str) -> Run | None:
        """Return the record that needs no further write, or None after a conflict."""
        cell = await self._engine.read_cell(election, OUTCOME_CELL)
        run = self._latest[election]
        stored = read_run(cell.value)
        if stored is not None and stored.order >= run.order:
            return run
        with suppress(VersionConflict):
            write = CellWrite(OUTCOME_CELL, msgspec.json.encode(run), cell.version)
            await self._engine.write_cells(election, [write], None)
            return run
        return None
