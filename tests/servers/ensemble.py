"""What servers of several members have in common: processes by name, one of which leads."""

import signal
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final, Self

from tests.servers.process import ServerProcess

LOOK_EVERY_S: Final = 0.05


class Ensemble:
    start_timeout_s = 30.0

    def __init__(self, clients: dict[str, tuple[str, int]]) -> None:
        self.clients = clients  # where each member is asked
        self.processes: dict[str, ServerProcess] = {}  # of those that run

    def start(self, name: str) -> None:
        raise NotImplementedError

    def leader(self) -> str | None:
        raise NotImplementedError

    def serves(self, name: str) -> bool:
        """Whether the member responds to clients. Override it if members can join after the leader's election."""
        return True

    def _wait_for_all(self) -> None:
        """A leader needs only a majority, and a test's first fault could leave the slowest member unable to join."""
        end = time.monotonic() + self.start_timeout_s
        for name in self.clients:
            while not self.serves(name):
                if time.monotonic() > end:
                    raise TimeoutError(f"{name} has not joined {type(self).__name__}")
                time.sleep(LOOK_EVERY_S)
        self.check_listeners()

    def check_listeners(self) -> None:
        for process in tuple(self.processes.values()):
            process.check_listeners()

    def wait(self) -> str:
        """The leader, once there is one."""
        end = time.monotonic() + self.start_timeout_s
        while time.monotonic() < end:
            if (leader := self.leader()) is not None:
                self.check_listeners()
                return leader
            time.sleep(LOOK_EVERY_S)
        raise TimeoutError(f"{type(self).__name__} has no leader")

    def kill(self, name: str) -> None:
        process = self.processes.pop(name)
        process.kill()
        process.wait()

    def signal(self, name: str, number: signal.Signals) -> None:
        self.processes[name].send_signal(number)

    def close(self) -> None:
        for name in list(self.processes):
            self.kill(name)

    @contextmanager
    def running(self) -> Iterator[Self]:
        """All members, with a leader; gone afterwards."""
        try:
            for name in self.clients:
                self.start(name)
            self.wait()
            self._wait_for_all()
            yield self
        finally:
            self.close()

    def restart(self) -> None:
        """All at once; returns when there is a leader again."""
        self.close()
        for name in self.clients:
            self.start(name)
        self.wait()
