"""Wherever the library calls an application's function, an awaitable result is awaited or rejected.

Warnings are errors, so these tests also fail if a rejected coroutine is not closed.
"""

import asyncio
import inspect
import threading
import types
from http.client import HTTPConnection
from io import BytesIO
from unittest.mock import AsyncMock, MagicMock, Mock

import pytest

import incumbent.blocking
from incumbent import Preference
from incumbent.errors import InvalidInput, StaleToken
from incumbent.fencing import asgi, memory, postgres, wsgi
from incumbent.leadership.hosts.health_probe import HealthProbe
from incumbent.leadership.hosts.listeners import ListenerDispatcher
from incumbent.leadership.support.environment import Tasks
from incumbent.recipes import KeyRouter, Schedule, blocking, held_term, locked
from incumbent.recipes.partition_logs.answering import PartitionRequests
from incumbent.recipes.partition_logs.frames import AnswerFailed, BodyRefused, PartitionAnswer
from incumbent.recipes.standby.check import check_state_machine
from incumbent.recipes.standby.sequencer import Sequencer, outputs_of
from incumbent.server.http import StatusServer
from incumbent.system import callbacks
from tests.leadership.lab import Lab
from tests.leadership.team import team
from tests.sim.loop import simulate


async def returns(value):
    return value


async def fails(*_):
    raise ConnectionError("down")


async def omits_await(*_):
    return fails()


@types.coroutine
def generator_based(value):
    yield
    return value


class Query:
    def __init__(self, value):
        self.value = value

    def __await__(self):
        return returns(self.value).__await__()


class Client:
    def __await__(self):
        return returns(self).__await__()


def rejected(name):
    return pytest.raises(InvalidInput, match=f"{name}: returned a")


def test_a_rejected_coroutine_is_closed():
    coroutine = fails()
    with rejected("work"):
        callbacks.call("work", lambda: coroutine)
    assert inspect.getcoroutinestate(coroutine) == inspect.CORO_CLOSED


async def test_a_result_that_is_no_coroutine_is_returned_untouched():
    task = asyncio.create_task(returns(1))
    for result in (task, asyncio.Future(), Query(0), MagicMock(), AsyncMock(), (each for each in "a"), None):
        assert callbacks.call("work", lambda value: value, result) is result
        assert await callbacks.call_async("work", returns, result) is result
    with rejected("eligible"):
        callbacks.call("eligible", lambda: task, is_check=True)
    assert await task == 1


@pytest.mark.parametrize(
    ("healthy", "complaint"),
    [
        (lambda: fails(1), "failed with ConnectionError('down')"),
        (omits_await, "failed with ConnectionError('down')"),
        (lambda: returns(0), "returned 0"),
        (lambda: Query(0), "returned 0"),
        (lambda: generator_based(0), "returned 0"),
        (lambda: returns(1), None),
        (Client, None),
        (MagicMock(), None),
        (AsyncMock(), None),
        (lambda: Mock(spec=Client), None),
    ],
)
async def test_a_health_check_is_decided_by_its_awaited_result(healthy, complaint):
    assert await HealthProbe(healthy, 30, Tasks()).complaint() == complaint


@pytest.mark.parametrize("in_coroutine", [True, False])
async def test_a_health_timeout_cancels_a_coroutine_but_not_a_returned_future(in_coroutine):
    future, tasks = asyncio.Future(), Tasks()

    async def wait():
        await future

    probe = HealthProbe(lambda: wait() if in_coroutine else future, 0.01, tasks)
    while "did not return" in await probe.complaint():
        pass
    assert future.cancelled() == in_coroutine
    await tasks.close()


async def test_a_health_coroutine_that_arrives_after_closing_is_closed():
    closed, coroutine, tasks = threading.Event(), fails(), Tasks()
    await HealthProbe(lambda: closed.wait(30) and coroutine, 0.01, tasks).complaint()
    await tasks.close()
    closed.set()
    while inspect.getcoroutinestate(coroutine) != inspect.CORO_CLOSED:
        await asyncio.sleep(0.001)


@pytest.mark.parametrize(
    ("options", "logged"),
    [
        ({"healthy": omits_await}, "ConnectionError"),
        ({"preference": Preference(eligible=fails)}, "eligible: returned a coroutine"),
        ({"preference": Preference(eligible=lambda: Query(0))}, "eligible: returned an awaitable"),
    ],
)
def test_a_candidate_whose_check_returns_a_failing_awaitable_does_not_lead(options, logged, caplog):
    async def story(sim):
        async with Lab(sim).connect() as cluster:
            campaign = cluster.election("e", **options).try_campaign(5, raise_on_outage=False)
            async with campaign as term:
                assert term is None

    simulate(story)
    assert logged in caplog.text


def test_async_run_awaits_a_returned_coroutine_and_returns_a_future():
    async def story(sim):
        async with Lab(sim).connect() as cluster, asyncio.timeout(60):
            future = asyncio.Future()
            assert await cluster.election("e").run(lambda _: returns(returns(future))) is future
            with pytest.raises(ConnectionError):
                await cluster.election("e", healthy=fails).run(id, standby=omits_await)

    simulate(story)


def test_a_warm_up_that_returns_a_failing_coroutine_keeps_the_leader():
    async def story(sim):
        async with team(sim) as t:
            await t.add("a")
            await t.add("b", Preference(warm_up=omits_await))
            assert not (await t.elections["a"].handover("b")).ok
            assert t.leading == ["a"]

    simulate(story)


@pytest.mark.parametrize("function", [fails, Query])
async def test_a_listener_or_on_refused_is_reported_only_if_it_returns_a_coroutine(function, caplog):
    dispatcher, fence = ListenerDispatcher(), memory.Fence("e", on_refused=function)
    dispatcher.tell(function, Mock())
    await dispatcher.close()
    fence.prime(2)
    with pytest.raises(StaleToken):
        fence.prime(1)
    for name in ("listener", "on_refused"):
        assert (f"{name}: returned a" in caplog.text) == (function is fails)


@pytest.mark.parametrize(
    ("work", "options", "message"),
    [
        (omits_await, {"every": 1, "on_error": "raise"}, "down"),
        (Mock(), {"every": 1}, "work: did not return an awaitable"),
        (fails, {"at": fails}, "at: returned a coroutine"),
        (fails, {"every": 1, "wall": fails}, "wall: returned a coroutine"),
    ],
)
def test_a_schedule_whose_function_does_not_finish_raises(work, options, message):
    async def story(sim):
        lab = Lab(sim)
        async with lab.connect() as cluster, asyncio.timeout(60):
            with pytest.raises((ConnectionError, InvalidInput), match=message):
                await Schedule(cluster, "s", **{"wall": lambda: lab.now_s, **options}).run(work)

    simulate(story)


@pytest.mark.parametrize(
    ("name", "use"),
    [
        (
            "work",
            lambda cluster: blocking.Schedule(cluster, "s", every=0.01, fenced=True).run(lambda *_: fails()),
        ),
        ("work", lambda cluster: cluster.election("e", fenced=True).run(lambda _: fails())),
        ("standby", lambda cluster: cluster.election("e", healthy=bool).run(id, standby=fails)),
        ("function", lambda cluster: locked(cluster, "x", fenced=True)(lambda: fails(1))()),
        ("name", lambda cluster: locked(cluster, lambda: returns("x"))(lambda: 1)()),
        ("cluster", lambda cluster: locked(lambda: returns(cluster), "x")(lambda: 1)()),
        ("connection", lambda _: postgres.Fence(fails, "e").prime(1)),
    ],
)
def test_a_blocking_call_whose_function_returns_a_coroutine_raises(name, use, tmp_path):
    with incumbent.blocking.connect(tmp_path / "engine", ttl=30) as cluster, rejected(name):
        use(cluster)


def test_a_coroutine_from_an_async_locked_function_runs_under_the_lock():
    async def is_held():
        return held_term().is_valid

    async def story(sim):
        async with Lab(sim).connect() as cluster:
            assert await locked(cluster, "x")(returns)(is_held()) is True

    simulate(story)


async def test_a_routed_request_that_returns_a_failing_coroutine_is_retried():
    request = Mock(side_effect=[omits_await(), returns(b"value")])
    assert await KeyRouter(["a"]).ask(b"key", request) == b"value"


@pytest.mark.parametrize(
    ("begin", "response"),
    [
        (fails, BodyRefused),
        (lambda _: Mock(answer=lambda body: returns(returns(body))), PartitionAnswer),
        (lambda _: Mock(answer=bytes), AnswerFailed),
    ],
)
async def test_a_partition_request_is_rejected_only_if_the_service_did_not_run(begin, response):
    leading, stream = Mock(led={0: Mock(service=None, number=0, epoch=1)}), Mock(is_full=False)
    requests = PartitionRequests("a", Mock(), leading, Mock(read_error=None), begin)
    await requests._answer(stream, Mock(partition=0, epoch=1, body=b"x"))
    assert isinstance(stream.send.call_args.args[0], response)


@pytest.mark.parametrize("method", ["apply", "dump", "load", "use_rules"])
def test_an_async_method_of_a_state_machine_is_rejected(method):
    def use(machine):
        sequencer = Sequencer(machine)
        sequencer.load(sequencer.dump())
        outputs_of(machine, b"", 0)

    with rejected(method):
        use(Mock(**{"rules_version": 2, "dump": bytes, method: fails}))


@pytest.mark.slow
def test_check_state_machine_rejects_an_async_factory():
    with rejected("make"):
        check_state_machine(fails, [])


@pytest.mark.parametrize("deny", [lambda _: returns(0), lambda _: Query(0)])
async def test_a_request_that_an_awaitable_denies_does_not_reach_the_application(deny):
    app, send, fence = Mock(), AsyncMock(), memory.Fence("e")
    environ = {"REQUEST_METHOD": "POST", "HTTP_FENCING_TOKEN": "7", "wsgi.input": BytesIO()}
    with rejected("allows"):
        wsgi.Fenced(app, fence, allows=deny)(environ, Mock())
    scope = {"type": "http", "method": "POST", "headers": [(b"fencing-token", b"7")]}
    await asgi.Fenced(app, fence, allows=lambda _: returns(deny(0)))(scope, AsyncMock(), send)
    assert send.call_args_list[0].args[0]["status"] == 403
    app.assert_not_called()
    fence.prime(1)


@pytest.mark.slow
def test_an_async_endpoint_fails_the_request_and_is_reported(caplog):
    with StatusServer({"/readyz": fails}, ("127.0.0.1", 0)) as server:
        connection = HTTPConnection(*server.address)
        connection.request("GET", "/readyz")
        with pytest.raises(ConnectionError):
            connection.getresponse()
    assert "pages: returned a coroutine" in caplog.text
