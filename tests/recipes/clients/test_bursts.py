"""Each client sends ten times its buffer's limit, while the leader is paused and then killed."""

import asyncio
import signal
import sys
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, suppress
from functools import partial

import pytest

from incumbent.errors import OutcomeUnknown
from incumbent.net import streams
from incumbent.recipes.partition_logs import PartitionClient, blocking
from incumbent.recipes.standby import StandbyClient
from incumbent.recipes.standby.blocking import BlockingStandbyClient
from tests.examples import ROOT
from tests.recipes.clients.burst_node import ID_BYTES, LIST, scale_limits
from tests.recipes.clients.installations import new_address
from tests.recipes.standby.replicas import kill

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

WRITES = 640
THREADS = 160
"""Together they send 2.5 times the limit at once."""


async def start_nodes(stack, system, path, scale):
    """Returns the processes by address."""
    nodes = {}
    for name in "abc":
        address = new_address()
        nodes[address] = await asyncio.create_subprocess_exec(
            sys.executable, "-m", "tests.recipes.clients.burst_node", system, path, name, address, str(scale),
            cwd=ROOT, stdout=asyncio.subprocess.PIPE,
        )  # fmt: skip
        stack.push_async_callback(kill, nodes[address])
    for process in nodes.values():
        assert await process.stdout.readline() == b"ready\n"
    return nodes


class LogClients:
    def __init__(self, addresses):
        self.client = PartitionClient("burst", addresses)
        self.blocking = blocking.PartitionClient("burst", addresses)
        self.send = partial(self.client.ask, 0)
        self.send_blocking = partial(self.blocking.ask, 0)

    async def stored(self):
        return await self.client.ask(0, LIST, idempotent=True)

    def leader(self):
        table = self.client.table
        return table.nodes[table.at(0).leader].address


class StandbyClients:
    def __init__(self, addresses):
        self.client = StandbyClient("burst", addresses)
        self.blocking = BlockingStandbyClient("burst", addresses)
        self.send = self.client.send
        self.send_blocking = self.blocking.send

    async def stored(self):
        return (await self.client.send(LIST))[0]

    def leader(self):
        return self.client.active


@pytest.mark.parametrize("system", ["log", "standby"])
@pytest.mark.parametrize(
    ("forms", "scale"),
    [
        pytest.param(["async", "blocking"], 32, id="scaled"),
        pytest.param(["async"], 1, id="async", marks=pytest.mark.long),
        pytest.param(["blocking"], 1, id="blocking", marks=pytest.mark.long),
    ],
)
async def test_every_acknowledged_write_is_stored_once(
    tmp_path, monkeypatch, caplog, capfd, system, forms, scale
):
    scale_limits(monkeypatch.setattr, scale)
    padding = bytes(10 * streams.BUFFER_BYTES_MAX // WRITES - ID_BYTES)
    ids = {form: [b"%c%07d" % (ord(form[0]), number) for number in range(WRITES)] for form in forms}
    acknowledged = {form: [] for form in forms}
    async with AsyncExitStack() as stack:
        nodes = await start_nodes(stack, system, tmp_path, scale)
        clients = (LogClients if system == "log" else StandbyClients)(list(nodes))
        threads = stack.enter_context(ThreadPoolExecutor(THREADS))
        await stack.enter_async_context(clients.client)
        stack.enter_context(clients.blocking)
        await clients.stored()
        await asyncio.to_thread(clients.send_blocking, LIST)
        leader = nodes[clients.leader()]

        async def write(form, name):
            with suppress(OutcomeUnknown):
                if form == "async":
                    await clients.send(name + padding)
                else:
                    await asyncio.wrap_future(threads.submit(lambda: clients.send_blocking(name + padding)))
                acknowledged[form].append(name)
                if len(acknowledged[form]) == WRITES // 8 and leader.returncode is None:
                    leader.kill()

        leader.send_signal(signal.SIGSTOP)
        writing = asyncio.gather(*(write(form, name) for form in forms for name in ids[form]))
        await asyncio.sleep(0.3)
        assert not any(acknowledged.values())
        leader.send_signal(signal.SIGCONT)
        await writing
        assert await leader.wait() == -signal.SIGKILL
        listed = await clients.stored()
    stored = [listed[at : at + ID_BYTES] for at in range(0, len(listed), ID_BYTES)]
    assert set(Counter(stored).values()) == {1}
    for form in forms:
        assert set(acknowledged[form]) <= set(stored)
        assert system == "log" or len(acknowledged[form]) == WRITES
        assert set(ids[form][-10:]) <= set(acknowledged[form])  # those were not sent before the failover
    in_order = [name for name in stored if name.startswith(b"a")]
    assert in_order == sorted(in_order)
    assert "closed a connection" not in caplog.text + capfd.readouterr().err
