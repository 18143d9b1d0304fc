"""A log executes a request once in each epoch, and in the client's order, whatever the engine does."""

import asyncio
import json

import pytest

from incumbent.errors import InvalidInput, OutcomeUnknown
from incumbent.recipes.partition_logs import PartitionClient
from incumbent.recipes.partition_logs import client as clients
from incumbent.recipes.partition_logs.frames import AskAgain, ClientAsks, Redirected
from incumbent.recipes.partitions.node import Partitions
from tests.recipes.clients.installations import WAIT_S, EngineService, Log, Topic, running, until

pytestmark = pytest.mark.slow


async def numbers_in(client, partition=0):
    return [number for _, number, _ in json.loads(await client.ask(partition, b"read"))]


class GatedTopic(Topic):
    """Responds when the test lets it."""

    gate: asyncio.Event

    async def answer(self, request):
        response = await super().answer(request)
        await self.gate.wait()
        return response


@pytest.fixture
def gate(monkeypatch):
    monkeypatch.setattr("tests.recipes.clients.installations.Topic", GatedTopic)
    monkeypatch.setattr(GatedTopic, "gate", asyncio.Event(), raising=False)
    return GatedTopic.gate


async def test_requests_before_and_during_an_outage_are_executed_once_and_in_order(tmp_path, gate):
    async with (
        asyncio.timeout(WAIT_S),
        running(Log(tmp_path, EngineService(), ttl=3, minimum=1), "a") as log,
        PartitionClient("orders", [log.addresses["a"]]) as client,
    ):
        node = log.nodes["a"]
        asking = [asyncio.create_task(client.ask(0, b"0", idempotent=True))]
        await until(lambda: node._journal[0].committed > 1)
        log.engine.stop()
        await until(lambda: node.status().problem)
        gate.set()
        for number in range(1, 5):
            asking.append(asyncio.create_task(client.ask(0, b"%d" % number)))
            await asyncio.sleep(0.1)
        assert node._journal[0].log.end == 2  # the epoch's first record, and the request from before
        assert not any(task.done() for task in asking)
        log.engine.start()
        await asyncio.gather(*asking)
        stored = json.loads(await client.ask(0, b"read"))
        last_epoch = [number for _, number, epoch in stored if epoch == stored[-1][2]]
        assert last_epoch == [0, 1, 2, 3, 4]


async def test_a_node_that_leads_again_does_not_ask_an_old_client_to_repeat_twice(
    tmp_path, gate, monkeypatch
):
    monkeypatch.setattr(clients, "ClientAsks", lambda version, name, **_: ClientAsks(version, name))
    frames = []
    take = PartitionClient._take

    def record(client, address, stream, frame):
        frames.append(frame)
        take(client, address, stream, frame)

    monkeypatch.setattr(PartitionClient, "_take", record)
    async with (
        asyncio.timeout(WAIT_S),
        running(Log(tmp_path, EngineService(), minimum=1), "a") as log,
        PartitionClient("orders", [log.addresses["a"]]) as client,
    ):
        node = log.nodes["a"]
        asking = asyncio.create_task(client.ask(0, b"0", idempotent=True))
        await until(lambda: node._journal[0].committed > 1)
        node._partitions.dispute(client.table.at(0).epoch)  # begins a new epoch
        await until(lambda: node._journal[0].committed > 3)
        gate.set()
        await asking
        assert await numbers_in(client) == [0, 0]
        assert not any(isinstance(frame, AskAgain | Redirected) for frame in frames)


async def test_reading_beyond_the_end_raises(tmp_path):
    async with running(Log(tmp_path, EngineService(), minimum=1), "a") as log:
        await until(lambda: 0 in log.nodes["a"]._led.led)
        led = log.nodes["a"]._led.led[0]
        assert await led.read(led.end, wait=0) == ([], led.end)
        for offset in (led.end + 1, led.end + 50):
            with pytest.raises(InvalidInput, match=f"beyond the end.*continue at offset {led.end}"):
                await led.read(offset, wait=0)


async def test_a_former_leader_does_not_reject_an_offset_from_its_successor(tmp_path, monkeypatch):
    async with running(Log(tmp_path, EngineService())) as log:
        former = log.nodes["a"]
        await until(lambda: 0 in former._led.led and former._led.led[0].committed)
        await log.ready()
        led = former._led.led[0]
        hear = Partitions._hear

        def hear_on_others(partitions, table):
            if partitions is not former._partitions:
                hear(partitions, table)

        monkeypatch.setattr(Partitions, "_hear", hear_on_others)
        draining = asyncio.create_task(former.drain())
        await until(lambda: any(0 in log.nodes[name]._led.led for name in "bc"))
        (successor,) = (log.nodes[name]._led.led[0] for name in "bc" if 0 in log.nodes[name]._led.led)
        successor.leader.append([b"1", b"2"])
        offset = successor.end
        assert former._led.led[0] is led
        assert offset > led.end
        with pytest.raises(OutcomeUnknown):
            await led.read(offset)
        draining.cancel()
