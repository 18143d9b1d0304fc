"""Adds the digests of this voter's state to the log, where the nodes compare them."""

from __future__ import annotations

import asyncio
from typing import Final

from incumbent.errors import IncumbentError
from incumbent.kv.api import ReportDigest
from incumbent.voter.client.client import ClusterClient
from incumbent.voter.loop.notes import logger

REPORT_TIMEOUT_S: Final = 10.0


class DigestReporter:
    """Sends one report at a time to the leader. A lost report does no harm: the next one follows soon."""

    def __init__(self) -> None:
        self.client: ClusterClient | None = None
        """The voter's client, closed by this object."""
        self._telling: asyncio.Task[None] | None = None

    def report(self, report: ReportDigest) -> None:
        if self.client is not None and (self._telling is None or self._telling.done()):
            self._telling = asyncio.create_task(
                self._tell(self.client, report), name="incumbent reports a digest"
            )

    async def close(self) -> None:
        if self._telling is not None:
            self._telling.cancel()
        if self.client is not None:
            await self.client.close()

    async def _tell(self, client: ClusterClient, report: ReportDigest) -> None:
        try:
            await client.submit(report, timeout=REPORT_TIMEOUT_S)
        except IncumbentError as error:
            logger.info("node=%s did not report its digest at %d: %s", report.voter, report.index, error)
