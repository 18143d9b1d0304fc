"""Hosts of their own for processes: network namespaces with an address each, on one bridge. Needs root.

Everything is made here and goes with `close`.
"""

import os
import shutil
import subprocess
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from ipaddress import IPv4Network
from itertools import count
from typing import Final

from tests.servers import janitor
from tests.servers.process import LINKS

NUMBERS = count()
OUTSIDE: Final = "outside"
"""The name of this side, where commands run that are not inside of any."""


def run(*command: str) -> None:
    subprocess.run(command, check=True, capture_output=True)


def can_make() -> str | None:
    """None, or why not."""
    able = os.geteuid() == 0 and shutil.which("ip") is not None
    return None if able else "network namespaces need root and `ip`"


@contextmanager
def apart(*names: str) -> Iterator[Spaces]:
    """A host for each name, removed afterwards. Without root, all of them share the loopback interface."""
    spaces = hosts_for(names)
    try:
        spaces.make()
        yield spaces
    finally:
        spaces.close()


def hosts_for(names: Iterable[str]) -> Spaces:
    return Spaces(names) if can_make() is None else Loopback(names)


class Spaces:
    separate = True
    """Whether each host has its own network, so that links can be cut."""

    def __init__(self, names: Iterable[str]) -> None:
        number = (os.getpid() + 10_007 * next(NUMBERS)) % 100_000
        self._prefix = f"inc{number}"
        self._net = f"10.{200 + number % 50}.{number // 50 % 250}"
        self.addresses = {name: f"{self._net}.{10 + at}" for at, name in enumerate(names)}
        self.outside = f"{self._net}.1"
        self._network = IPv4Network(f"{self._net}.0/24")
        self._cancels = list[janitor.Cancel]()

    def make(self) -> None:
        LINKS.add(self._network)
        self._cancels = [janitor.run_at_exit(*command) for command in self._removals()]
        bridge = f"{self._prefix}br"
        run("ip", "link", "add", bridge, "type", "bridge")
        run("ip", "addr", "add", f"{self.outside}/24", "dev", bridge)
        run("ip", "link", "set", bridge, "up")
        for name, address in self.addresses.items():
            space, outer, inner = self._space(name), self._outer(name), f"{self._prefix}i{name}"
            run("ip", "netns", "add", space)
            run("ip", "link", "add", outer, "type", "veth", "peer", "name", inner)
            run("ip", "link", "set", inner, "netns", space)
            run("ip", "link", "set", outer, "master", bridge)
            run("ip", "link", "set", outer, "up")
            for command in (
                ("addr", "add", f"{address}/24", "dev", inner),
                ("link", "set", inner, "up"),
                ("link", "set", "lo", "up"),
            ):
                run("ip", "-n", space, *command)

    def close(self) -> None:
        for command in self._removals():
            subprocess.run(command, capture_output=True, check=False)
        for cancel in self._cancels:
            cancel()
        LINKS.discard(self._network)

    def _removals(self) -> Iterator[tuple[str, ...]]:
        for name in self.addresses:
            yield "ip", "netns", "del", self._space(name)
            yield "ip", "link", "del", self._outer(name)
        yield "ip", "link", "del", f"{self._prefix}br"

    def inside(self, name: str) -> tuple[str, ...]:
        """What stands before a command that is to run there."""
        return "ip", "netns", "exec", self._space(name)

    def isolate(self, name: str, *, cut: bool) -> None:
        run("ip", "link", "set", self._outer(name), "down" if cut else "up")

    def one_way(self, sender: str, *receivers: str, cut: bool) -> None:
        """What `sender` sends to `receivers`, of which one may be OUTSIDE, is lost; the other direction works."""
        verb = "add" if cut else "del"
        for receiver in receivers:
            address = self.outside if receiver == OUTSIDE else self.addresses[receiver]
            run("ip", "-n", self._space(sender), "route", verb, "blackhole", f"{address}/32")

    def _space(self, name: str) -> str:
        return f"{self._prefix}{name}"

    def _outer(self, name: str) -> str:
        return f"{self._prefix}o{name}"


class Loopback(Spaces):
    """For a user without root: processes can be killed and paused, but not partitioned."""

    separate = False

    def __init__(self, names: Iterable[str]) -> None:
        self.outside = "127.0.0.1"
        self.addresses = dict.fromkeys(names, self.outside)

    def make(self) -> None:
        pass

    def close(self) -> None:
        pass

    def inside(self, name: str) -> tuple[str, ...]:
        return ()

    def isolate(self, name: str, *, cut: bool) -> None:
        raise AssertionError("links cannot be cut without network namespaces")

    def one_way(self, sender: str, *receivers: str, cut: bool) -> None:
        self.isolate(sender, cut=cut)
