"""Looks up host names on our own threads, and falls back to the last addresses if a lookup fails or is slow."""

import os
import socket
import time
from concurrent.futures import Future
from contextlib import suppress
from functools import lru_cache
from ipaddress import ip_address
from typing import Final

from incumbent.system import native
from incumbent.system.threads import DaemonExecutor
from incumbent.system.unmocked import sleep
from incumbent.text import get_logger

NAMES_MAX: Final = 256
"""Names that are remembered. Each can have one thread, so a lookup that hangs delays no other name."""
SLOW_S: Final = 0.25
POLL_S: Final = 0.002

log: Final = get_logger("incumbent")
_threads: Final = DaemonExecutor(NAMES_MAX, "incumbent-resolver")


class HostName:
    """All threads and event loops share it. They poll, because callbacks would pile up on a lookup that hangs."""

    def __init__(self, host: str) -> None:
        self.addresses: list[str] = []
        self.error = ""  # of the last lookup that ended
        self._host = host
        self._latest = (0, Future[None](), 0.0)
        with suppress(ValueError):
            self.addresses = [str(ip_address(host))]
        self._is_numeric = bool(self.addresses)

    def refresh(self) -> tuple[Future[None], float]:
        """Start a lookup unless one is running in this process. Return it, and the time from which it is slow."""
        pid, lookup, _ = self._latest
        if not self._is_numeric and (pid != os.getpid() or lookup.done()):
            self._latest = (os.getpid(), _threads.submit(self._look_up), time.monotonic() + SLOW_S)
        return self._latest[1:]

    def _look_up(self) -> None:
        try:
            found = native.original("socket", "getaddrinfo")(self._host, None, type=socket.SOCK_STREAM)
        except OSError as error:
            if self.addresses and not self.error:
                log.warning("cannot resolve %s, so its last addresses are used: %s", self._host, error)
            self.error = str(error)
            raise
        scoped = (f"{at[0]}%{at[3]}" if any(at[3:]) else at[0] for *_, at in found)  # link-local IPv6
        self.addresses, self.error = list(dict.fromkeys(scoped)), ""


host_name: Final = lru_cache(NAMES_MAX)(HostName)


async def resolve(host: str) -> list[str]:
    """Return the host's IP addresses. Raises OSError if it has never been resolved."""
    name = host_name(host)
    lookup, slow_s = name.refresh()
    pause_s = 0.0  # enough on a busy loop, where any other wait takes two turns
    while not lookup.done() and (not name.addresses or time.monotonic() < slow_s):
        await sleep(pause_s)
        pause_s = POLL_S
    if not name.addresses:
        lookup.result()
    return list(name.addresses)
