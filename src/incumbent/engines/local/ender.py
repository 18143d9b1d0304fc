"""Ends local sessions by reference, for the guardian."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from pathlib import Path
from typing import Final, TypeVar

from incumbent.engines.api import Ref
from incumbent.engines.local.boot import this_boot
from incumbent.engines.local.directory import DATABASE
from incumbent.engines.local.holder import HolderProcess
from incumbent.engines.local.reference import LocalReference
from incumbent.engines.local.reopening_store import ReopeningStore
from incumbent.errors import EngineUnavailable
from incumbent.system.clock import BoottimeClock
from incumbent.system.threads import DaemonExecutor

T = TypeVar("T")
BUSY_TIMEOUT_S: Final = 5.0
RETRY_EVERY_S: Final = 0.1


def make_ender() -> LocalEnder:
    return LocalEnder()


class LocalEnder:
    """Has one directory open: that of the last reference."""

    def __init__(self) -> None:
        self._thread = DaemonExecutor(1, "incumbent-ender")
        self._store: ReopeningStore | None = None
        self._directory = ""

    async def prepare(self, ref: Ref) -> None:
        reference = LocalReference.from_bytes(ref)
        if (Path(reference.directory) / DATABASE).exists():
            await self._run(lambda: self._desk_of(reference).run(lambda _: None))

    async def end(self, ref: Ref) -> bool:
        """True: ended now. False: the session had ended, perhaps because its directory was deleted."""
        reference = LocalReference.from_bytes(ref)
        while True:
            if not (Path(reference.directory) / DATABASE).exists():
                return False
            try:
                return await self._run(
                    lambda: self._desk_of(reference).run(lambda store: store.end_session(reference))
                )
            except EngineUnavailable:
                await asyncio.sleep(RETRY_EVERY_S)

    async def close(self) -> None:
        await self._run(self._close)
        self._thread.shutdown(wait=False)

    async def _run(self, act: Callable[[], T]) -> T:
        return await asyncio.get_running_loop().run_in_executor(self._thread, act)

    def _desk_of(self, reference: LocalReference) -> ReopeningStore:
        if self._store is None or self._directory != reference.directory:
            self._close()
            self._directory = reference.directory
            self._store = ReopeningStore(
                Path(reference.directory),
                now_ns=BoottimeClock().now_ns,
                boot=this_boot(),
                holder=HolderProcess.this_process(),
                busy_timeout_s=BUSY_TIMEOUT_S,
            )
        return self._store

    def _close(self) -> None:
        if self._store is not None:
            self._store.close()
            self._store = None
