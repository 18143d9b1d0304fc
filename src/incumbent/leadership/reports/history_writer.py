"""Writes the beginnings and ends of this process's terms into the histories, a moment later and several in one write.

Only the start of an election's term is written immediately.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial, reduce
from random import Random
from typing import Final

from incumbent.engines.api import Engine
from incumbent.errors import EngineError
from incumbent.leadership.reports.run_writer import RunWriter
from incumbent.leadership.state.election_state import change_history
from incumbent.leadership.state.history import (
    LEASE_EXPIRED,
    NOT_KNOWN,
    PROCESS_DIED,
    RECORDS_MAX,
    Record,
    Watched,
    with_end,
    with_restart,
    with_start,
)
from incumbent.leadership.support.environment import Tasks, log, until_answered
from incumbent.system.process_state import ProcessState, state_of

type Alteration = Callable[[tuple[Record, ...]], tuple[Record, ...]]
GATHER_S: Final = 0.02
"""The start of a lock's term is written this long after it happened, together with everything else that has happened by then."""
LAST_WORDS_S: Final = 2 * GATHER_S
"""An end is written later than a beginning, so that this write does not collide with the successor's."""
BUSY_GATHER_S: Final = 0.1
"""While terms follow each other without a pause, their entries are written this often. Each write costs the engine a commit, and wakes the
candidates that wait."""
PENDING_MAX: Final = 2 * RECORDS_MAX
"""Entries that wait for one election. Older ones would fall out of the history at once."""
CLOSE_PARTS: Final = 3
"""Closing writes the rest for up to a third of `outage_s`."""


class HistoryWriter:
    """For all elections of one cluster object. Call `close` at the end."""

    def __init__(
        self,
        engine: Engine,
        rng: Random,
        wall_ms: Callable[[], int],
        tasks: Tasks,
        outage_s: float,
        process: str | None = None,
    ) -> None:
        self.runs = RunWriter(engine, rng, tasks)
        self._engine = engine
        self._rng = rng
        self._wall_ms = wall_ms
        self._tasks = tasks
        self._outage_s = outage_s
        self._process = process
        self._pending: dict[str, deque[Alteration]] = {}  # by election; one task for each
        self._writing = set[asyncio.Task[None]]()
        self._closing = asyncio.Event()

    def began(
        self,
        election: str,
        token: int,
        candidate: str,
        *,
        after_expiry: bool = False,
        ago_ms: int = 0,
        ttl_ms: int | None = None,
        watched: Mapping[int, Watched] | None = None,
        at_once: bool = False,
    ) -> asyncio.Task[None] | None:
        """Return the task that writes it, or None if it joins earlier entries that are still unwritten."""
        start = partial(
            with_start,
            token=token,
            candidate=candidate,
            now_ms=self._wall_ms() - ago_ms,
            process=self._process,
            ttl_ms=ttl_ms,
            why_gone=partial(_why_gone, after_expiry=after_expiry),
            watched=watched or {},
        )
        return self._note(election, start, 0.0 if at_once else GATHER_S)

    def never_began(self, election: str, token: int) -> None:
        self._note(election, lambda records: tuple(each for each in records if each.token != token), 0.0)

    def ended(
        self,
        election: str,
        token: int,
        reason: str,
        *,
        ago_ms: int = 0,
        error: str | None = None,
        finished: bool = False,
        idle_after: bool = False,
        is_running: bool = False,
        forced: bool = False,
    ) -> None:
        now_ms = self._wall_ms()
        end = partial(
            with_end,
            token=token,
            reason=reason,
            ended_ms=now_ms - ago_ms,
            error=error,
            finished=finished,
            idle_after=idle_after,
            is_running=is_running,
            now_ms=now_ms,
            forced=forced,
        )
        self._note(election, end, LAST_WORDS_S)

    def restarted(self, election: str, token: int, error: str) -> None:
        self._note(election, partial(with_restart, token=token, error=error, at_ms=self._wall_ms()), GATHER_S)

    async def flush(self, timeout_s: float | None = None) -> None:
        """Wait for the entries so far, by default for at most a third of `outage_s`.

        The outcomes of runs are awaited together with them, but never alone, so that they lengthen no stop.
        """
        if self._writing:
            await asyncio.wait(
                (*self._writing, *self.runs.writing), timeout=timeout_s or self._outage_s / CLOSE_PARTS
            )

    async def close(self, timeout_s: float | None = None) -> None:
        """Write what is left, with the time limit of `flush`."""
        self._closing.set()
        await self.flush(timeout_s)
        for election in self._pending:
            log.warning(
                "%s: the history lacks this process's last entries; the engine did not respond", election
            )

    def _note(self, election: str, alter: Alteration, within_s: float) -> asyncio.Task[None] | None:
        writing = None
        if election not in self._pending:
            self._pending[election] = deque(maxlen=PENDING_MAX)
            writing = self._tasks.spawn(self._write(election, within_s), f"incumbent-history-{election}")
            self._writing.add(writing)
            writing.add_done_callback(self._writing.discard)
        self._pending[election].append(alter)
        return writing

    async def _write(self, election: str, within_s: float) -> None:
        pending = self._pending[election]
        while pending:
            if within_s:
                with suppress(TimeoutError):
                    async with asyncio.timeout(within_s):
                        await self._closing.wait()
            alterations = tuple(pending)
            pending.clear()
            try:
                # Without a time limit: the end of a term matters most when an outage has caused it.
                await until_answered(
                    partial(change_history, self._engine, election, self._rng, all_of(alterations)), self._rng
                )
            except EngineError as error:
                log.warning(
                    "%s: %d entries were not added to the history: %r", election, len(alterations), error
                )
            within_s = BUSY_GATHER_S
        del self._pending[election]


def _why_gone(process: str | None, *, after_expiry: bool) -> str:
    """A process that runs writes its own reason when it reaches the engine again."""
    state = ProcessState.UNKNOWN if process is None else state_of(process)
    if state is ProcessState.DEAD:
        return PROCESS_DIED
    return LEASE_EXPIRED if after_expiry or state is ProcessState.STOPPED else NOT_KNOWN


def all_of(alterations: Sequence[Alteration]) -> Alteration:
    """Apply one alteration after the other."""
    return lambda records: reduce(lambda altered, alter: alter(altered), alterations, records)
