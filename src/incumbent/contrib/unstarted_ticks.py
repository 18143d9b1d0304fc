"""Tells a scheduler's leader which ticks a predecessor has recorded, but never began.

A stalled server can apply a write after its term has ended, and only the former leader knows that nothing began. It
reports that without a claim, in the cell `unstarted-ticks` (0.9.0), which earlier releases ignore.

The cell is a JSON object with the latest reports, oldest first. Each key is a term's token, and its value maps jobs to
`UnstartedTick` as an array. A report only describes its own term, so it stays true however late or often it is read.
"""

import asyncio
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from typing import Final

import msgspec

from incumbent.contrib.tick_record import UnstartedTick
from incumbent.engines.api import CellWrite
from incumbent.errors import EngineError, IncumbentError, VersionConflict
from incumbent.leadership.context import ClientContext
from incumbent.leadership.term import Term
from incumbent.system.unmocked import sleep
from incumbent.text import get_logger

logger = get_logger(__name__)

CELL: Final = "unstarted-ticks"
REPORTS_MAX: Final = 8
READ_AGAIN_S_MIN: Final = 0.25
READ_AGAIN_S_MAX: Final = 30.0
"""While a tick is in doubt, the pause between two reads doubles up to this."""

type Reports = dict[str, dict[str, UnstartedTick]]


class UnstartedTicks:
    """The reports as one term reads and writes them. The coroutines run on the cluster's event loop."""

    def __init__(self, context: ClientContext, term: Term) -> None:
        self._context = context
        self._term = term
        self._read_cell = partial(context.engine.read_cell, term.election, CELL)
        self._received: Reports = {}

    async def read(self) -> Reports:
        """Raises TimeoutError if the engine does not respond during the term."""
        async with asyncio.timeout(self._term.remaining()):
            cell = await self._context.ask(self._read_cell)
        return _decode(cell.value)

    async def follow(self, is_in_doubt: Callable[[], bool]) -> None:
        """Read in the background for the rest of the term, whenever a report could matter."""
        self._context.tasks.spawn(self._follow(is_in_doubt), "incumbent-follow-ticks")

    def take(self) -> Reports:
        """Return what `follow` has read since the last call. Thread-safe: a report that is missed is read again."""
        received = self._received
        self._received = {}
        return received

    async def report(self, ticks: Mapping[str, UnstartedTick], bytes_max: int) -> None:
        """Write in the background, however long the outage lasts. No tick may begin in this term afterwards."""
        task = self._context.tasks.spawn(self._write(dict(ticks), bytes_max), "incumbent-report-ticks")
        writing = self._context.history_writer.runs.writing  # a closing cluster waits briefly for these
        writing.add(task)
        task.add_done_callback(writing.discard)

    async def _follow(self, is_in_doubt: Callable[[], bool]) -> None:
        pause_s = READ_AGAIN_S_MIN
        while True:
            await sleep(pause_s)
            if not self._term.is_valid:
                return
            if is_in_doubt():
                with suppress(IncumbentError, TimeoutError):  # the campaign reports engine errors
                    self._received = await self.read()
            pause_s = min(2 * pause_s, READ_AGAIN_S_MAX)

    async def _write(self, ticks: dict[str, UnstartedTick], bytes_max: int) -> None:
        try:
            while not await self._context.ask(partial(self._write_once, ticks, bytes_max)):
                pass  # another former leader was faster
        except EngineError as error:
            logger.warning(
                "%s: %d runs never began and may be lost, because that cannot be reported: %r",
                self._term.election,
                len(ticks),
                error,
            )

    async def _write_once(self, ticks: dict[str, UnstartedTick], bytes_max: int) -> bool:
        cell = await self._read_cell()
        reports = _decode(cell.value) | {str(self._term.token): dict(ticks)}
        write = CellWrite(CELL, _encode(reports, bytes_max), cell.version)
        try:
            await self._context.engine.write_cells(self._term.election, [write], None)
        except VersionConflict:
            return False
        return True


def _decode(value: bytes | None) -> Reports:
    """Any other data counts as no report."""
    try:
        return msgspec.json.decode(value or b"", type=Reports)
    except msgspec.DecodeError, UnicodeError:
        return {}


def _encode(reports: Reports, bytes_max: int) -> bytes:
    """Drop the oldest reports until the rest fits, and then some jobs of the last one, which stay in doubt."""
    kept = list(reports.items())[-REPORTS_MAX:]
    while len(value := msgspec.json.encode(dict(kept))) > bytes_max:
        token, ticks = kept.pop(0)
        if not kept:
            kept.append((token, dict(list(ticks.items())[: len(ticks) * 9 // 10])))
    return value
