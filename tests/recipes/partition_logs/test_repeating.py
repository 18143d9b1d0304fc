"""A request is repeated only if the service never saw it, or if it is idempotent."""

import asyncio
from contextlib import asynccontextmanager
from itertools import count

import pytest

from incumbent.errors import OutcomeUnknown
from incumbent.recipes.log.insync import InSyncSet
from incumbent.recipes.partition_logs import PartitionClient, answering, sending
from incumbent.recipes.partition_logs import node as log_node
from incumbent.recipes.partition_logs.frames import (
    AskAgain,
    NodeStops,
    PartitionAnswer,
    PartitionRequest,
    Redirected,
    TableNews,
)
from incumbent.recipes.partition_logs.leading import NodeStream
from incumbent.recipes.partitions.table import (
    PartitionGroup,
    PartitionNode,
    PartitionRules,
    PartitionTable,
    encode_partitions,
)
from tests.recipes.clients import installations
from tests.recipes.clients.installations import WAIT_S, EngineService, Log, Topic, running, until
from tests.recipes.clients.test_log_requests import numbers_in


class ScriptedNode:
    """Collects requests, and sends what the test chooses."""

    def __init__(self):
        self.requests = asyncio.Queue()
        self.stream = None
        self.address = ""

    def take(self, stream, frame):
        if isinstance(frame, PartitionRequest):
            self.requests.put_nowait(frame)
        else:
            self.stream = stream

    async def respond(self, *bodies):
        """The next requests must be these."""
        for body in bodies:
            request = await self.requests.get()
            assert request.body == body
            self.stream.send(PartitionAnswer(request.id, body))


class Script:
    def __init__(self, a, b, client):
        self.a, self.b, self.client = a, b, client

    async def elect(self, leader, epoch):
        nodes = {"a": PartitionNode("a1", self.a.address), "b": PartitionNode("b1", self.b.address)}
        group = PartitionGroup(("a", "b"), InSyncSet(epoch=epoch, leader=leader))
        rules = PartitionRules(partitions=1, replicas=2, minimum=1)
        table = PartitionTable(rules=rules, version=epoch, nodes=nodes, groups=(group,))
        for node in (self.a, self.b):
            node.stream.send(TableNews(encode_partitions(table)))
        await until(lambda: self.client.table.version == epoch and self.b.address in self.client._streams)

    def ask(self, body, **options):
        return asyncio.create_task(self.client.ask(0, body, **options))

    async def ask_a(self, body, **options):
        """Returns the call, and the request's ID once `a` has it."""
        asking = self.ask(body, **options)
        return asking, (await self.a.requests.get()).id


@asynccontextmanager
async def listening():
    node = ScriptedNode()
    server = await asyncio.get_running_loop().create_server(lambda: NodeStream(node.take), "127.0.0.1", 0)
    node.address = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
    try:
        yield node
    finally:
        server.close()
        if node.stream is not None:
            node.stream.close()


@pytest.fixture
async def script(monkeypatch):
    """`a` leads in epoch 1. The client would wait for a former leader for longer than a test may take."""
    monkeypatch.setattr(sending, "FORMER_LEADER_S", 600)
    async with listening() as a, listening() as b, PartitionClient("s", [a.address, b.address]) as client:
        await until(lambda: a.stream and b.stream)
        script = Script(a, b, client)
        await script.elect("a", 1)
        await until(lambda: a.address in client._streams)
        yield script


async def assert_unknown(asking):
    with pytest.raises(OutcomeUnknown, match="idempotent=True"):
        await asyncio.wait_for(asking, 10)


async def test_lost_connection_ends_a_request_without_waiting_for_a_leader(script):
    plain, _ = await script.ask_a(b"plain")
    repeated, _ = await script.ask_a(b"repeated", idempotent=True)
    script.a.stream.close()
    await assert_unknown(plain)
    unsent = script.ask(b"unsent")
    await script.elect("b", 2)
    await script.b.respond(b"repeated", b"unsent")
    assert await asyncio.gather(repeated, unsent) == [b"repeated", b"unsent"]


async def test_only_unseen_requests_are_repeated_and_later_ones_wait_for_them(script):
    answered, answered_id = await script.ask_a(b"answered")
    seen, seen_id = await script.ask_a(b"seen")
    first, first_id = await script.ask_a(b"first")
    second, second_id = await script.ask_a(b"second")
    await script.elect("b", 2)
    third = script.ask(b"third")
    script.a.stream.send(PartitionAnswer(answered_id, b"late"))
    script.a.stream.send(Redirected(second_id, 1, was_seen=False))
    script.a.stream.send(Redirected(seen_id, 1, was_seen=True))
    await assert_unknown(seen)
    script.a.stream.send(Redirected(first_id, 1, was_seen=False))
    await script.b.respond(b"first", b"second", b"third")
    assert await asyncio.gather(answered, first, second, third) == [b"late", b"first", b"second", b"third"]


async def test_idempotent_request_does_not_wait_for_the_former_leader(script):
    asking, _ = await script.ask_a(b"read", idempotent=True)
    await script.elect("b", 2)
    await script.b.respond(b"read")
    assert await asking == b"read"


async def test_silence_of_a_paused_or_old_leader_proves_nothing(script, monkeypatch):
    monkeypatch.setattr(sending, "FORMER_LEADER_S", 0.01)
    asking, _ = await script.ask_a(b"plain")
    await script.elect("b", 2)
    later = script.ask(b"later")
    await script.b.respond(b"later")
    await assert_unknown(asking)
    await later


async def test_redirect_of_an_old_node_proves_nothing(script):
    plain, plain_id = await script.ask_a(b"plain")
    repeated, repeated_id = await script.ask_a(b"repeated", idempotent=True)
    script.a.stream.send(AskAgain(plain_id))
    script.a.stream.send(AskAgain(repeated_id))
    await script.a.respond(b"repeated")
    await assert_unknown(plain)
    await repeated


async def test_redirect_of_an_earlier_attempt_is_ignored(script):
    asking, number = await script.ask_a(b"repeated", idempotent=True)
    await script.elect("a", 2)
    assert (await script.a.requests.get()).epoch == 2
    script.a.stream.send(Redirected(number, 1, was_seen=False))
    await asyncio.sleep(3 * sending.ASK_AGAIN_S)
    assert script.a.requests.empty()
    asking.cancel()


async def test_stopping_node_reports_which_requests_it_has_seen(script):
    seen, seen_id = await script.ask_a(b"seen")
    unseen, _ = await script.ask_a(b"unseen")
    script.a.stream.send(NodeStops((seen_id,)))
    await assert_unknown(seen)
    await script.elect("b", 2)
    await script.b.respond(b"unseen")
    await unseen


class StuckTopic(Topic):
    """Appends, and responds when the test lets it."""

    gate: asyncio.Event

    async def answer(self, request):
        response = await super().answer(request)
        if request == b"0":
            await self.gate.wait()
        return response


@pytest.mark.slow
@pytest.mark.parametrize("ending", ["new epoch", "stop"])
async def test_node_does_not_report_an_appended_request_as_unseen(tmp_path, monkeypatch, ending):
    monkeypatch.setattr(installations, "Topic", StuckTopic)
    monkeypatch.setattr(StuckTopic, "gate", asyncio.Event(), raising=False)
    monkeypatch.setattr(answering, "FINISH_S", 0.01)
    async with (
        asyncio.timeout(WAIT_S),
        running(Log(tmp_path, EngineService(), minimum=1), "a") as log,
        PartitionClient("orders", [log.addresses["a"]]) as client,
    ):
        node = log.nodes["a"]
        asking = asyncio.create_task(client.ask(0, b"0"))
        await until(lambda: node._journal[0].committed > 1)
        if ending == "stop":
            await log.stop("a")
            log.start("a")
        else:
            node._partitions.dispute(client.table.at(0).epoch)
            await until(lambda: node._journal[0].committed > 2)
        StuckTopic.gate.set()
        await assert_unknown(asking)
        assert await numbers_in(client) == [0]


class SlowTopic(Topic):
    """Takes long enough that a busy partition always has requests in progress."""

    async def answer(self, request):
        response = await super().answer(request)
        await asyncio.sleep(0.01 * (1 + hash(request) % 7))
        return response


@pytest.mark.slow
async def test_drains_and_a_rolling_restart_leave_no_outcome_unknown(tmp_path, monkeypatch):
    monkeypatch.setattr(installations, "Topic", SlowTopic)
    waits = (
        (answering, "FINISH_S"),
        (log_node, "FINISH_S"),
        (answering, "HANDOVER_S"),
        (sending, "FORMER_LEADER_S"),
    )
    for module, name in waits:
        monkeypatch.setattr(module, name, 20)  # a busy machine must not end them
    numbers, is_done = count(), False

    async def produce():
        while not is_done:
            await client.ask(0, b"%d" % next(numbers))

    async def served_by(name):
        await until(lambda: client.table.at(0).leader == name)
        await client.ask(0, b"%d" % next(numbers))

    async with (
        asyncio.timeout(WAIT_S),
        running(Log(tmp_path, EngineService())) as log,
        PartitionClient("orders", log.addresses.values()) as client,
    ):
        async with asyncio.TaskGroup() as producers:
            for _ in range(16):
                producers.create_task(produce())
            await served_by("a")
            await log.nodes["a"].drain()
            await served_by("b")
            await log.nodes["a"].lead_again()
            await served_by("a")
            await log.stop("a")
            await served_by("b")
            log.start("a")
            await served_by("a")
            is_done = True
        assert await numbers_in(client) == list(range(next(numbers)))
