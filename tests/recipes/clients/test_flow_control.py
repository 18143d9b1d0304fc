"""Responses wait for a slow client, which can hold only a bounded number of bytes on a node."""

import asyncio
import gc
import weakref
from collections import deque
from contextlib import aclosing, asynccontextmanager, suppress
from unittest.mock import Mock

import pytest

from incumbent.errors import OutcomeUnknown
from incumbent.net import streams
from incumbent.recipes.partition_logs import PartitionClient, answering, sending
from incumbent.recipes.partition_logs.pacing import paced
from incumbent.recipes.standby import StandbyClient, active, answers
from incumbent.recipes.standby import client as standby_client
from incumbent.recipes.standby.frames import Answers
from incumbent.recipes.standby.sequencer import OrderAnswer, OrderStatus
from tests.recipes.clients import installations
from tests.recipes.clients.burst_node import scale_limits
from tests.recipes.clients.installations import WAIT_S, EngineService, Log, running, until
from tests.recipes.standby.replicas import Total, steady

SCALE = 16
SIZE = (1 << 20) // SCALE
CUT = "closed a connection"


@pytest.fixture(autouse=True)
def small_limits(monkeypatch):
    scale_limits(monkeypatch.setattr, SCALE)


@pytest.fixture
def unlimited_clients(monkeypatch):
    """Like those of release 0.8.0, they leave it to the node to limit their requests."""
    for module in (sending, standby_client):
        monkeypatch.setattr(module, "is_at_limit", lambda *_: False)


class Poller:
    """Responds to a poll when the test lets it, and to anything else immediately."""

    def __init__(self):
        self.gate = asyncio.Event()
        self.may_set = asyncio.Event()
        self.value = None
        self.begun = []
        self.responses = 0

    async def answer(self, request):
        self.begun.append(request[:16])
        if request.startswith(b"set"):
            await self.led.read(0, wait=0)
            await self.may_set.wait()
            await self.led.append([request])
            self.value = request
        if request == b"wait":
            await self.gate.wait()
            self.value = request
        if not request.startswith(b"poll"):
            return b""
        await self.led.read(0, wait=0)
        await self.gate.wait()
        self.responses += 1
        return bytes(SIZE)


@pytest.fixture
def poller(monkeypatch):
    def begin(led):
        poller.led = led
        return poller

    poller = Poller()
    monkeypatch.setattr(installations, "Topic", begin)
    return poller


@asynccontextmanager
async def connected(path):
    """Yields the log, a client, and the client's and the node's end of their connection."""
    async with (
        asyncio.timeout(WAIT_S),
        running(Log(path, EngineService(), minimum=1), "a") as log,
        PartitionClient("orders", [log.addresses["a"]]) as client,
    ):
        await client.ask(0, b"first")
        (near,), (far,) = client._streams.values(), log.nodes["a"]._requests.clients
        yield log, client, near, far


def held_bytes(stream):
    unsent = stream._backlog_bytes + stream._out_bytes + stream._transport.get_write_buffer_size()
    return unsent + stream._request_bytes + len(stream._reader._buffer)


def ask_all(client, requests):
    return asyncio.gather(*(client.ask(0, request) for request in requests), return_exceptions=True)


@pytest.mark.slow
@pytest.mark.usefixtures("unlimited_clients")
async def test_polls_that_end_together_wait_for_a_client_that_is_not_reading(tmp_path, poller, caplog):
    polls = [b"poll %d" % number for number in range(streams.REQUESTS_MAX + 100)]
    async with connected(tmp_path) as (log, client, near, far):
        asking = ask_all(client, polls)
        await until(lambda: len(poller.begun) > streams.REQUESTS_MAX)
        near.pause(reading=False)
        poller.gate.set()
        await until(lambda: poller.responses)
        async with PartitionClient("orders", [log.addresses["a"]]) as other:
            assert await other.ask(0, b"first") == b""
        assert len(poller.begun) == streams.REQUESTS_MAX + 2
        assert poller.responses < streams.REQUESTS_MAX // 2
        assert held_bytes(far) <= streams.CLIENT_BYTES_MAX
        near.pause(reading=True)
        assert await asking == [bytes(SIZE)] * len(polls)
    assert [request for request in poller.begun if request != b"first"] == polls
    assert CUT not in caplog.text


@pytest.mark.slow
@pytest.mark.parametrize("size", [1000, SIZE])
async def test_client_sends_only_what_a_busy_node_reads(tmp_path, poller, size):
    """Otherwise Linux would close the connection after five seconds."""
    taken = min(streams.REQUESTS_MAX, streams.REQUEST_BYTES_MAX // size)
    async with connected(tmp_path) as (_, client, near, _):
        asking = ask_all(client, [b"poll".ljust(size)] * (taken + 10))
        await until(lambda: len(poller.begun) > taken)
        assert near._unanswered == taken
        poller.gate.set()
        assert await asking == [bytes(SIZE)] * (taken + 10)


@pytest.mark.slow
@pytest.mark.usefixtures("unlimited_clients")
async def test_large_requests_wait_in_the_client_while_the_service_is_busy(tmp_path, poller, caplog):
    polls = [(b"poll %d" % number).ljust(SIZE) for number in range(640)]
    async with connected(tmp_path) as (_, client, near, far):
        asking = ask_all(client, polls)
        await until(lambda: len(poller.begun) > streams.REQUEST_BYTES_MAX // SIZE)
        await asyncio.sleep(0.1)
        assert len(poller.begun) == 1 + streams.REQUEST_BYTES_MAX // SIZE
        assert near.is_slow
        assert held_bytes(far) <= streams.CLIENT_BYTES_MAX
        poller.gate.set()  # now both directions are busy
        assert await asking == [bytes(SIZE)] * len(polls)
    assert poller.begun[1:] == [poll[:16] for poll in polls]
    assert CUT not in caplog.text


@pytest.mark.slow
async def test_waiting_polls_do_not_block_other_requests(tmp_path, poller):
    async with connected(tmp_path) as (_, client, _, _):
        polling = ask_all(client, [b"poll"] * (streams.REQUESTS_MAX - 1))
        assert await ask_all(client, [b"other"] * 100) == [b""] * 100
        assert not poller.responses
        polling.cancel()
        await asyncio.wait([polling])
        polling.exception()


@pytest.mark.slow
async def test_partitions_take_turns_when_a_client_is_at_its_limit(tmp_path, poller, monkeypatch):
    async def repeat(partition):
        for _ in range(20):
            await client.ask(partition, b"%d" % partition)

    monkeypatch.setattr(streams, "REQUESTS_MAX", 1)
    async with connected(tmp_path) as (log, client, _, _):
        await until(lambda: len(log.nodes["a"]._led.led) == 3)
        await asyncio.gather(*map(repeat, range(3)))
    assert poller.begun[1:] == [b"0", b"1", b"2"] * 20


@pytest.mark.slow
async def test_stalled_client_is_disconnected_so_that_its_requests_finish(
    tmp_path, poller, monkeypatch, caplog
):
    monkeypatch.setattr(streams, "STALLED_S", 0.05)
    async with connected(tmp_path) as (_, client, near, _):
        asking = ask_all(client, [b"poll"] * 500)
        await until(lambda: len(poller.begun) > 500)
        near.pause(reading=False)
        poller.gate.set()
        await until(lambda: poller.responses == 500)
        near.pause(reading=True)
        assert isinstance((await asking)[-1], OutcomeUnknown)
    assert CUT in caplog.text


@pytest.mark.slow
@pytest.mark.parametrize("request_", [b"set", b"wait"])
async def test_only_reads_wait_for_a_client_that_is_not_reading(tmp_path, poller, monkeypatch, request_):
    """Otherwise a later append would return first, and the service would keep the older value."""
    async with connected(tmp_path) as (_, client, _, far):
        append = poller.led.append

        async def append_and_fill(records):
            far.is_full = True
            return await append(records)

        monkeypatch.setattr(poller.led, "append", append_and_fill)
        asking = ask_all(client, [request_])
        await until(lambda: request_ in poller.begun)
        far._writable.clear()
        far.is_full = request_ == b"wait"
        poller.may_set.set()
        poller.gate.set()
        await until(lambda: poller.value == request_)
        await asking


@pytest.mark.slow
async def test_requests_that_timed_out_count_until_the_node_has_finished_them(tmp_path, poller, monkeypatch):
    """Otherwise the node would stop reading, and Linux would close the connection."""
    monkeypatch.setattr(streams, "REQUESTS_MAX", 3)
    async with connected(tmp_path) as (_, client, near, _):
        polling = ask_all(client, [b"poll"] * 3)
        await until(lambda: len(poller.begun) == 4)
        polling.cancel()
        await asyncio.wait([polling])
        polling.exception()
        asking = ask_all(client, [b"other"])
        await until(lambda: len(client._asked) == 1)
        assert not client._queues[0]._sent
        poller.gate.set()
        assert await asking == [b""]
        await until(lambda: near._unanswered == 0)


@pytest.mark.slow
async def test_request_whose_task_was_cancelled_on_the_node_is_not_repeated(tmp_path, poller):
    """`asyncio.run` cancels these tasks together with the one that serves."""
    async with connected(tmp_path) as (log, client, _, _):
        asking = ask_all(client, [b"poll"])
        await until(lambda: b"poll" in poller.begun)
        (task,) = log.nodes["a"]._requests._answering
        task.cancel()
        await asyncio.wait([task])
        log.nodes["a"]._requests.stop()
        (result,) = await asyncio.wait_for(asking, 10)
        assert isinstance(result, OutcomeUnknown)


async def test_response_after_a_timeout_in_the_service_is_freed_without_the_collector():
    class Response:
        pass

    async def answer():
        with suppress(TimeoutError):
            async with asyncio.timeout(0):
                await asyncio.Event().wait()
        return Response()

    gc.disable()
    try:
        response = weakref.ref(await paced(Mock(is_full=False), answer()))
        await asyncio.sleep(0)
        assert response() is None
    finally:
        gc.enable()


async def test_responses_that_wait_for_the_lease_are_bounded():
    partitions, stream = Mock(until_named=asyncio.Event().wait), Mock(kept_bytes=0)
    requests = answering.PartitionRequests("a", partitions, Mock(), Mock(), Mock())
    size = answering.KEPT_BYTES_MAX // 4
    waits = [asyncio.create_task(requests._wait_for_lease(stream, size)) for _ in range(6)]
    await asyncio.sleep(0)
    assert [wait.cancel() for wait in waits] == [True] * 4 + [False] * 2


class Inflating(Total):
    def apply(self, order, at_ms):
        self.total += 1
        return [bytes(SIZE)]


@pytest.mark.slow
async def test_responses_and_outputs_of_a_standby_wait_for_their_readers(tmp_path, monkeypatch, caplog):
    monkeypatch.setattr(answers, "QUEUED_BYTES_MAX", answers.QUEUED_BYTES_MAX // SCALE)
    monkeypatch.setattr(answers, "UNANSWERED_BYTES", 100 * SIZE)
    async with asyncio.timeout(WAIT_S), steady(tmp_path, "", minimum=1) as replicas:
        replicas.start("a", Inflating())
        async with replicas.client() as client, aclosing(client.outputs()) as outputs:
            await client.send(b"")
            await anext(outputs)
            commands = asyncio.gather(*(client.send(b"") for _ in range(500)))
            await until(lambda: replicas.machines["a"].total > 1)
            client._stream.pause(reading=False)
            await asyncio.sleep(0.1)
            for stream in replicas.standbys["a"]._server._clients:
                assert held_bytes(stream) <= streams.CLIENT_BYTES_MAX
            client._stream.pause(reading=True)
            assert await commands == [(bytes(SIZE),)] * 500
            assert [(await anext(outputs)).number for _ in range(500)] == list(range(1, 501))
    assert CUT not in caplog.text


@pytest.mark.slow
@pytest.mark.parametrize("is_client_limited", [True, False])
async def test_standby_takes_few_commands_from_a_client_while_it_cannot_commit(
    tmp_path, request, is_client_limited
):
    if not is_client_limited:
        request.getfixturevalue("unlimited_clients")
    async with asyncio.timeout(WAIT_S), steady(tmp_path, "", minimum=2) as replicas:
        await replicas.start_in_order("ab")
        async with replicas.client() as client:
            await client.send(b"0")
            await replicas.stop("b")
            log = replicas.standbys["a"]._state.log
            before, client._window = log.end, 1024  # as after many small commands
            commands = asyncio.gather(*(client.send(b"1".ljust(SIZE)) for _ in range(200)))
            await until(lambda: log.end - before >= streams.REQUEST_BYTES_MAX // SIZE)
            await asyncio.sleep(0.1)
            assert (log.end - before) * SIZE < 2 * streams.REQUEST_BYTES_MAX
            assert (client._sent_bytes < 2 * streams.REQUEST_BYTES_MAX) == is_client_limited
            replicas.start("b")
            assert await commands == [(b"%d" % total,) for total in range(1, 201)]


def test_responses_beyond_the_queues_limit_are_reported_as_lost(monkeypatch):
    monkeypatch.setattr(answers, "QUEUED_BYTES_MAX", 20)
    stream = Mock(is_slow=True)
    queue = answers.AnswerQueue(stream)
    large = [OrderAnswer(number, outputs=(bytes(10),)) for number in (1, 2, 3)]
    for answer in large:
        queue.add(b"session", [answer])
    stream.send.assert_not_called()
    stream.is_slow = False
    queue.send()
    sent = [call.args[0].answers[0] for call in stream.send.call_args_list]
    assert sent == [*large[:2], OrderAnswer(3, OrderStatus.ANSWER_GONE)]


async def test_repeated_commands_keep_their_numbers_if_a_later_one_has_its_response():
    client, stream = StandbyClient("total", ["127.0.0.1:1"]), Mock(is_slow=True)
    client._finder, client._opened = Mock(stream=stream), True
    commands = [asyncio.create_task(client.send(b"%d" % number)) for number in (1, 2, 3)]
    await asyncio.sleep(0)
    stream.is_slow = False
    client._on_frame(Answers(client._session, (OrderAnswer(2),)))
    frames = [call.args[0] for call in stream.send.call_args_list]
    assert [(frame.first, frame.orders) for frame in frames] == [(1, (b"1",)), (3, (b"3",))]
    for task in commands:
        task.cancel()


class CountingWindow(deque):
    steps = 0

    def __iter__(self):
        return self._counted(super().__iter__())

    def __reversed__(self):
        return self._counted(super().__reversed__())

    def _counted(self, outputs):
        for output in outputs:
            self.steps += 1
            yield output


@pytest.mark.parametrize(
    ("place", "steps"), [(99_999, 1), (98_000, 2000), (50_000, 50_000), (0, active.OUTPUTS_SENT_MAX)]
)
def test_subscribers_outputs_are_found_from_the_nearer_end(place, steps):
    window = CountingWindow(range(100_000))
    assert active._outputs_from(window, place) == tuple(range(place, 100_000)[: active.OUTPUTS_SENT_MAX])
    assert window.steps == steps
