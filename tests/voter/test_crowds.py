"""Strangers take all that they can get, and members notice nothing (P77)."""

import asyncio
import secrets
import subprocess
import sys
import urllib.request
from collections.abc import Iterator
from contextlib import AsyncExitStack, contextmanager
from pathlib import Path

import pytest

import incumbent
from incumbent.engines.cluster import connect
from incumbent.errors import Overloaded
from incumbent.net.address import Address
from tests.closing import CloseLater
from tests.net.ports import free_addresses
from tests.voter.processes import Processes, processes, until

# `/livez` allows an event loop one second, and a crowd keeps every core busy by itself.
pytestmark = [pytest.mark.slow, pytest.mark.timing, pytest.mark.timeout(120)]
CALM = {"heartbeat-ms": "100", "election-ms": "2000"}
"""A busy machine changes no leader."""


@contextmanager
def crowd(kind: str, *addresses: Address) -> Iterator[None]:
    command = [
        sys.executable,
        "-m",
        "tests.voter.crowd",
        kind,
        *(f"{host}:{port}" for host, port in addresses),
    ]
    process = subprocess.Popen(command)
    try:
        yield
        assert process.poll() is None, "the crowd has gone home"
    finally:
        process.kill()
        process.wait()


def lives(http: Address) -> bool:
    with urllib.request.urlopen("http://{}:{}/livez".format(*http), timeout=5) as answer:
        return bool(answer.read() == b"ok\n")


def joined(cluster: Processes, name: str) -> bool:
    """The leader sends to it, and it has what the leader has."""
    reports = cluster.status(of="ab")
    return reports.get(name, {}).get("state") == "follower" and all(reports[name]["connected"].values())


class Node3:
    """Three nodes with HTTP pages."""

    def __init__(self, cluster: Processes, **options: str) -> None:
        self.cluster = cluster
        self.http = free_addresses(*"abc")
        self._options = options
        for name in "abc":
            self.start(name)
        until(lambda: cluster.try_to("init", *cluster.named(*"abc"), of=None).returncode == 0)
        self.leader = cluster.leader()
        self.url = "cluster://" + ",".join(map(cluster.endpoint, "abc"))

    def start(self, name: str) -> None:
        self.cluster.start(name, http="{}:{}".format(*self.http[name]), **CALM, **self._options)

    def restart_a_follower(self) -> None:
        """It comes back in, and is up to date."""
        other = next(name for name in "abc" if name != self.leader)
        self.cluster.stop(other)
        self.start(other)
        until(lambda: joined(self.cluster, other))


async def test_a_thousand_silent_and_slow_connections(tmp_path: Path) -> None:
    """A candidate keeps leading, another one is elected, a voter joins, and probes are answered."""
    with processes(tmp_path, "abc") as cluster:
        nodes = Node3(cluster)
        async with (
            incumbent.connect(nodes.url, ttl=3.0) as client,
            client.election("jobs").campaign() as term,
        ):
            with crowd("silent", *cluster.addresses.values(), *nodes.http.values()):
                await asyncio.sleep(2)
                await asyncio.to_thread(nodes.restart_a_follower)
                assert [await asyncio.to_thread(lives, http) for http in nodes.http.values()] == [True] * 3
                async with (
                    asyncio.timeout(10),
                    incumbent.connect(nodes.url, ttl=3.0) as newcomer,
                    newcomer.election("others").campaign(),
                ):
                    term.check()


async def lead_once(client: incumbent.Cluster) -> int:
    async with client.election("jobs").campaign() as term:
        return term.token


async def test_a_client_that_takes_all_it_can_get(tmp_path: Path, close_later: CloseLater) -> None:
    """Whoever leads goes on, and whoever waits is elected next. A newcomer hears why it has to wait."""
    with processes(tmp_path, "abc") as cluster:
        nodes = Node3(cluster, **{"sessions-max": "1000", "stored-bytes-max": str(16 << 20)})
        async with AsyncExitStack() as stack:
            first = await stack.enter_async_context(incumbent.connect(nodes.url, ttl=5.0))
            second = await stack.enter_async_context(incumbent.connect(nodes.url, ttl=5.0))
            async with AsyncExitStack() as leading:
                term = await leading.enter_async_context(first.election("jobs").campaign())
                waiting = asyncio.create_task(lead_once(second))
                stack.enter_context(crowd("greedy", *cluster.addresses.values()))
                engine = close_later(await connect(nodes.url))
                with pytest.raises(Overloaded, match="sessions_max"):
                    while True:
                        await engine.open_session(600.0, secrets.token_hex(16))
                await engine.close()
                await asyncio.to_thread(nodes.restart_a_follower)
                assert [await asyncio.to_thread(lives, http) for http in nodes.http.values()] == [True] * 3
                term.check()
            async with asyncio.timeout(10):
                assert await waiting > term.token
            assert cluster.status()[nodes.leader]["leases"] <= 1000
