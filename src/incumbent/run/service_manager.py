"""Tells systemd how this service does, as sd_notify(3) describes. COMMAND's environment has none of it."""

import os
from collections.abc import Mapping
from contextlib import suppress

from incumbent.system.linux import socket
from incumbent.system.unmocked import sleep


class ServiceManager:
    """Without a service manager every method does nothing."""

    def __init__(self, environment: Mapping[str, str]) -> None:
        address = environment.get("NOTIFY_SOCKET", "")
        self._address = "\0" + address[1:] if address.startswith("@") else address
        ours = environment.get("WATCHDOG_PID", str(os.getpid())) == str(os.getpid())
        watchdog_us = environment.get("WATCHDOG_USEC", "0") if ours else "0"
        self._every_s = int(watchdog_us) / 2e6 if watchdog_us.isdecimal() else 0.0

    def say(self, *lines: str) -> None:
        """For example ``READY=1``."""
        if self._address:
            with suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sending:
                sending.setblocking(False)
                sending.sendto("\n".join(lines).encode(), self._address)

    async def keep_alive(self) -> None:
        """From the event loop, without which no lease is renewed: systemd restarts a supervisor that hangs."""
        while self._every_s:
            self.say("WATCHDOG=1")
            await sleep(self._every_s)
