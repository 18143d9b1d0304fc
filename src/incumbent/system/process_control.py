"""Kills, suspends and continues a child process."""

import os
import signal
import sys
from typing import Final, Protocol


class Signalled(Protocol):
    """A process of `subprocess` or `asyncio`."""

    @property
    def pid(self) -> int: ...

    def send_signal(self, number: int, /) -> None: ...


if sys.platform == "win32":
    from incumbent.system import windows

    KILL: Final[int] = signal.SIGTERM  # which Python turns into TerminateProcess
    STOP: Final = -1
    CONTINUE: Final = -2

    def send(process: Signalled, number: int) -> None:
        if number in (STOP, CONTINUE):
            windows.set_suspended(process.pid, suspended=number == STOP)
        else:
            process.send_signal(number)

    def kill_group(process: Signalled) -> None:
        process.send_signal(KILL)

else:
    KILL: Final[int] = signal.SIGKILL
    STOP: Final[int] = signal.SIGSTOP
    CONTINUE: Final[int] = signal.SIGCONT

    def send(process: Signalled, number: int) -> None:
        """Send KILL, STOP or CONTINUE."""
        process.send_signal(number)

    def kill_group(process: Signalled) -> None:
        """Kill a process that leads its own group, and its members. On Windows, only the process."""
        os.killpg(process.pid, KILL)
