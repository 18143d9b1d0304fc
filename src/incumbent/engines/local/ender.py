"""Ends local sessions by reference, for the guardian."""

import asyncio
from collections.abc import Callable
from pathlib import Path
from typing import Final

from incumbent.engines.api import Ref
from incumbent.engines.base_ender import BaseEnder
from incumbent.engines.local.boot import this_boot
from incumbent.engines.local.directory import DATABASE
from incumbent.engines.local.holder import HolderProcess
from incumbent.engines.local.reference import LocalReference
from incumbent.engines.local.reopening_store import ReopeningStore
from incumbent.engines.local.store import LocalStore
from incumbent.errors import EngineUnavailable
from incumbent.system.clock import BoottimeClock
from incumbent.system.threads import DaemonExecutor

BUSY_TIMEOUT_S: Final = 5.0


def make_ender() -> LocalEnder:
    return LocalEnder()


class EnderStore:
    """One directory's database, opened and used on a thread of its own."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._thread = DaemonExecutor(1, "incumbent-ender")
        self._store: ReopeningStore | None = None

    async def run(self, act: Callable[[LocalStore], bool]) -> bool:
        """Return False without creating anything if the directory was deleted."""
        if not (self._directory / DATABASE).exists():
            return False
        return await asyncio.get_running_loop().run_in_executor(self._thread, self._run, act)

    async def close(self) -> None:
        await asyncio.get_running_loop().run_in_executor(self._thread, self._close)
        self._thread.shutdown(wait=False)

    def _run(self, act: Callable[[LocalStore], bool]) -> bool:
        if self._store is None:
            self._store = ReopeningStore(
                self._directory,
                now_ns=BoottimeClock().now_ns,
                boot=this_boot(),
                holder=HolderProcess.this_process(),
                busy_timeout_s=BUSY_TIMEOUT_S,
            )
        return self._store.run(act)

    def _close(self) -> None:
        if self._store is not None:
            self._store.close()


class LocalEnder(BaseEnder[LocalReference, EnderStore]):
    retry_pause_s = 0.1
    may_have_ended = ()
    retried = (EngineUnavailable,)

    def _parse(self, ref: Ref) -> LocalReference:
        return LocalReference.from_bytes(ref)

    def _server_of(self, reference: LocalReference) -> object:
        return reference.directory

    def _open(self, reference: LocalReference) -> EnderStore:
        return EnderStore(Path(reference.directory))

    async def _warm_up(self, store: EnderStore, _: LocalReference) -> None:
        await store.run(lambda _: False)

    async def _end_once(self, store: EnderStore, reference: LocalReference) -> bool:
        return await store.run(lambda opened: opened.end_session(reference))

    async def _close(self, store: EnderStore) -> None:
        await store.close()
