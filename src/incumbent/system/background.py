"""An event loop that works in the background of an application, on a thread from `background_thread`."""

import asyncio
import selectors
from collections.abc import Callable
from concurrent.futures import Executor
from contextlib import suppress
from typing import Any, Final

from incumbent.system import native
from incumbent.system.background_thread import BackgroundThread, Inbox, new_inbox
from incumbent.system.threads import DaemonExecutor

__all__ = ["BackgroundLoop", "BackgroundThread", "Inbox", "new_inbox"]

HELPERS_MAX: Final = 8
"""Threads for calls that block, such as looking up host names."""


class BackgroundLoop(asyncio.SelectorEventLoop):
    """An event loop with its own threads for blocking calls.

    asyncio's pool ends with the main thread, but another thread of the program may still lead. Under gevent, the loop waits
    in the hub of its own thread, which also runs the greenlets that libraries such as kazoo start as their threads.
    """

    _selector: selectors.BaseSelector

    def __init__(self) -> None:
        # gevent's selector would bind itself to the creating thread, so a placeholder is used until the loop runs.
        super().__init__(selectors.SelectSelector() if native.is_patched() else None)
        self._helpers = DaemonExecutor(HELPERS_MAX, "incumbent-helper")
        # Starts one thread now, because the process may be unable to start any later.
        self._helpers.submit(int)

    def time(self) -> float:
        return native.time.monotonic()  # the application's tests may freeze asyncio's clock

    def run_forever(self) -> None:
        if native.is_patched():
            self._wait_in_hub()
        else:
            native.waiting_for_patch.add(self._on_patched)
        super().run_forever()

    def _on_patched(self) -> None:
        with suppress(RuntimeError):  # the loop is closed
            self.call_soon_threadsafe(self._wait_in_hub)

    def _wait_in_hub(self) -> None:
        former, self._selector = self._selector, native.hub_selector()
        for key in former.get_map().values():
            self._selector.register(key.fileobj, key.events, key.data)
        former.close()

    async def getaddrinfo(
        self,
        host: Any,
        port: Any,
        *,
        family: int = 0,
        type: int = 0,  # noqa: A002  - asyncio's name
        proto: int = 0,
        flags: int = 0,
    ) -> Any:
        # gevent's version would start a hub and another thread for each helper.
        look_up = native.original("socket", "getaddrinfo")
        return await self.run_in_executor(None, look_up, host, port, family, type, proto, flags)

    def run_in_executor[*Ts, T](
        self, executor: Executor | None, func: Callable[[*Ts], T], *args: *Ts
    ) -> asyncio.Future[T]:
        return super().run_in_executor(executor or self._helpers, func, *args)

    def close(self) -> None:
        native.waiting_for_patch.discard(self._on_patched)
        self._helpers.shutdown(wait=False)
        super().close()
