"""Reads an election's history during a fault-injection run, and compares it with what really happened."""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

import msgspec

import incumbent
from incumbent.check.history import HistoryEvent
from tests.incidents.comparison import Comparison
from tests.incidents.truth import ClockStep, Truth, now_ms
from tests.incidents.views import Sample, of_command

READ_S_MAX: Final = 5.0
LAST_READ_S_MAX: Final = 30.0
RETRY_S: Final = 0.2


class ReportedHistory:
    """The engine keeps only the newest terms, so call `sample` now and then."""

    def __init__(self, url: str, election: str) -> None:
        self._url, self._election = url, election
        self._samples = list[Sample]()

    async def sample(self) -> None:
        """Call it while a leader works: a client that watches a dead one could end its session for the others."""
        with suppress(TimeoutError):
            await self._read(READ_S_MAX)

    async def compare(self, events: Sequence[HistoryEvent], steps: Sequence[ClockStep] = ()) -> Comparison:
        """Call it after the last term. Raises TimeoutError if the history can't be read."""
        await self._read(LAST_READ_S_MAX)
        return Comparison(Truth.of(events, steps=steps)).add_samples(self._samples)

    async def _read(self, timeout_s: float) -> None:
        asked_ms, records = now_ms(), None
        async with asyncio.timeout(timeout_s):
            while records is None:
                try:
                    async with incumbent.connect(self._url, guardian=False) as cluster:
                        records = await cluster.election(self._election).operations.history()
                except incumbent.IncumbentError:
                    await asyncio.sleep(RETRY_S)
        data = {"history": msgspec.to_builtins(records)}
        self._samples.append(of_command("history", asked_ms, now_ms(), 0, data))
