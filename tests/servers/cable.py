"""A host of its own for a process: a network namespace on a cable that can be pulled. Needs root; nothing is left behind."""

import os
import random
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from ipaddress import IPv4Network

import pytest

from tests.servers import janitor
from tests.servers.process import LINKS


def _run(*command: str) -> None:
    subprocess.run(command, check=True, capture_output=True)


class Cable:
    """`command` before a command runs it on the other side; `outside` is this side's address, as seen from there."""

    def __init__(self) -> None:
        number = random.SystemRandom().randrange(1 << 14)
        self._space = f"inc{os.getpid() % 10_000}-{number}"
        self._outer = f"ino{number}"
        net = f"10.{192 + number // 256 % 64}.{number % 256}"
        self.outside, self._inside = f"{net}.1", f"{net}.2"
        self.command = ["ip", "netns", "exec", self._space]
        self._network = IPv4Network(f"{net}.0/30")
        self._removals = (("ip", "netns", "del", self._space), ("ip", "link", "del", self._outer))
        self._cancels = list[janitor.Cancel]()

    def make(self) -> None:
        LINKS.add(self._network)
        self._cancels = [janitor.run_at_exit(*command) for command in self._removals]
        inner = self._outer.replace("o", "i")
        _run("ip", "netns", "add", self._space)
        _run("ip", "link", "add", self._outer, "type", "veth", "peer", "name", inner)
        _run("ip", "link", "set", inner, "netns", self._space)
        _run("ip", "addr", "add", f"{self.outside}/30", "dev", self._outer)
        _run("ip", "link", "set", self._outer, "up")
        _run("ip", "-n", self._space, "addr", "add", f"{self._inside}/30", "dev", inner)
        _run("ip", "-n", self._space, "link", "set", inner, "up")
        _run("ip", "-n", self._space, "link", "set", "lo", "up")

    def pull(self) -> None:
        """Nothing passes, and nobody is told."""
        _run("ip", "link", "set", self._outer, "down")

    def plug_in(self) -> None:
        _run("ip", "link", "set", self._outer, "up")

    def remove(self) -> None:
        for command in self._removals:
            subprocess.run(command, capture_output=True, check=False)
        for cancel in self._cancels:
            cancel()
        LINKS.discard(self._network)


_current = list[Cable]()


@contextmanager
def cable() -> Iterator[Cable]:
    """Create a cable, or skip the test if this user can't.

    A nested call yields the same cable, so a test can bind a server to it before a scenario uses it.
    """
    if _current:
        yield _current[0]
        return
    if os.geteuid() != 0 or shutil.which("ip") is None:
        pytest.skip("network namespaces need root and iproute2")
    made = Cable()
    _current.append(made)
    try:
        made.make()
        yield made
    finally:
        _current.clear()
        made.remove()
