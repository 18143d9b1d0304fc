"""The faults of ``bench.cluster.failover --lasting``, which don't heal: slow disks, and a client that can't reach the leader.

Each sample has a new cluster with default settings, and is the time until the next acknowledged write.
"""

import asyncio
import base64
import json
import tempfile
import time
import urllib.request
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractAsyncContextManager, ExitStack, asynccontextmanager
from enum import StrEnum
from pathlib import Path
from typing import Any, Final, NamedTuple

from tests.servers.etcd import etcd
from tests.servers.process import ServerProcess
from tests.servers.spaces import OUTSIDE, Spaces, apart, can_make
from tests.servers.write_faults import stalled_disks

from bench.support.nodes import running
from bench.support.report import case
from incumbent.errors import EngineUnavailable, OutcomeUnknown, Overloaded
from incumbent.kv.api import PutKey

SLOW_FOR_S: Final = 5.0
"""How long the disks have been slow when a sample begins."""
LIMIT_S: Final = 30.0
"""A sample without a write by then is reported with this time."""
WRITE_TIMEOUT_S: Final = 10.0
AGAIN_S: Final = 0.25
"""The pause between two writes. They overlap, because one that was sent to a former leader may be lost."""


class LastingFault(StrEnum):
    SLOW = "fsync 0.35 s"
    SLOWER = "fsync 1 s"
    SLOWER_AND_KILLED = "fsync 1 s, leader killed"
    OUT_OF_REACH = "leader out of reach"


class Subject(NamedTuple):
    processes: Mapping[str, ServerProcess]
    network: Spaces
    leader: Callable[[], Awaitable[str]]
    write: Callable[[str], Awaitable[None]]  # gets the name of the former leader, which it may avoid


System = Callable[[Path], AbstractAsyncContextManager[Subject]]


@asynccontextmanager
async def built_in(directory: Path, env: Mapping[str, str] | None = None) -> AsyncIterator[Subject]:
    """`env` selects the release of the voters."""
    with apart(*"abc") as network:
        async with running(directory, network=network if network.separate else None, env=env) as nodes:
            client = nodes.client()

            async def write(_: str) -> None:
                await client.submit(PutKey(b"k", b"v"), timeout=WRITE_TIMEOUT_S)

            try:
                yield Subject(nodes.processes, network, nodes.settled, write)
            finally:
                await client.close()


@asynccontextmanager
async def on_etcd(directory: Path) -> AsyncIterator[Subject]:
    """Its client asks a follower, which forwards the write."""
    with apart("m0", "m1", "m2") as network, etcd(directory, 3, spaces=network) as server:

        def put(former: str) -> None:
            host, port = next(address for name, address in server.clients.items() if name != former)
            body = json.dumps({"key": base64.b64encode(b"k").decode()}).encode()
            urllib.request.urlopen(f"http://{host}:{port}/v3/kv/put", body, WRITE_TIMEOUT_S).close()

        async def leader() -> str:
            return await asyncio.to_thread(server.wait)

        async def write(former: str) -> None:
            await asyncio.to_thread(put, former)

        yield Subject(server.processes, network, leader, write)


async def _write_until_done(subject: Subject, former: str) -> float:
    """Return the milliseconds until a write is acknowledged, or the limit."""
    began_s = time.perf_counter()
    done = asyncio.get_running_loop().create_future()

    async def attempt() -> None:
        try:
            await subject.write(former)
        except EngineUnavailable, OutcomeUnknown, Overloaded, OSError:
            return
        if not done.done():
            done.set_result(time.perf_counter() - began_s)

    attempts = []
    while not done.done() and time.perf_counter() - began_s < LIMIT_S:
        attempts.append(asyncio.create_task(attempt()))
        await asyncio.wait([done], timeout=AGAIN_S)
    for task in attempts:
        task.cancel()
    await asyncio.wait(attempts)
    return 1000 * (done.result() if done.done() else LIMIT_S)


async def _one(subject: Subject, fault: LastingFault) -> float:
    leader = await subject.leader()
    await subject.write(leader)
    with ExitStack() as stack:
        if fault is LastingFault.OUT_OF_REACH:
            subject.network.one_way(leader, OUTSIDE, cut=True)
        else:
            stack.enter_context(stalled_disks(subject.processes, 0.35 if fault is LastingFault.SLOW else 1))
            await asyncio.sleep(SLOW_FOR_S)
        if fault is LastingFault.SLOWER_AND_KILLED:
            subject.processes[leader].kill()
        return await _write_until_done(subject, leader)


async def measure(systems: Mapping[str, System], trials: int) -> list[dict[str, Any]]:
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(round(WRITE_TIMEOUT_S / AGAIN_S) + 1))
    faults = [fault for fault in LastingFault if fault is not LastingFault.OUT_OF_REACH or can_make() is None]
    rows = []
    for fault in faults:
        samples: dict[str, list[float]] = {who: [] for who in systems}
        for _ in range(trials):
            for who, system in systems.items():
                with tempfile.TemporaryDirectory(prefix="incumbent-bench-") as directory:
                    async with system(Path(directory)) as subject:
                        samples[who].append(await _one(subject, fault))
        rows += [
            case(f"{who}: {fault}", took, without_a_write=took.count(1000 * LIMIT_S))
            for who, took in samples.items()
        ]
    return rows
