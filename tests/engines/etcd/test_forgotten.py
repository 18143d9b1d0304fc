"""A balancer or a firewall forgets connections to etcd without closing them, and new connections work."""

import asyncio
from collections.abc import Iterator
from contextlib import aclosing, closing

import pytest

from incumbent.engines.api import Waiting
from incumbent.engines.etcd import gateway, watches
from incumbent.engines.etcd.ender import make_ender
from incumbent.errors import OutcomeUnknown
from tests.closing import CloseLater
from tests.engines.etcd.engines import PATIENCE_S, engine_on, first, joined, name
from tests.engines.etcd.service import EtcdService, serving
from tests.engines.topologies.balancer import Balancer, balancer

pytestmark = pytest.mark.slow

STATUS = "/v3/maintenance/status"


@pytest.fixture(scope="module")
def service(tmp_path_factory: pytest.TempPathFactory) -> Iterator[EtcdService]:
    with serving(tmp_path_factory.mktemp("etcd")) as running:
        yield running


@pytest.fixture
def front(service: EtcdService) -> Iterator[Balancer]:
    with balancer(service.server.clients["m0"]) as one:
        yield one


@pytest.fixture
def hasty(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(watches, "PULSE_S", 0.02)
    monkeypatch.setattr(watches, "PULSE_TIMEOUT_S", PATIENCE_S)
    monkeypatch.setattr(watches, "SILENT_PULSES_WIDE_MAX", watches.SILENT_PULSES_MAX)


def forget_all(front: Balancer, engine) -> None:
    """The engine's next request uses a new connection, as after a timeout."""
    assert front.forget()
    engine._gateway.leave(engine._gateway.endpoint)


async def until_streaming(engine) -> None:
    async with asyncio.timeout(PATIENCE_S):
        while not any(each.connection for streams in engine._watches._streams.values() for each in streams):
            await asyncio.sleep(0.001)


async def test_the_next_endpoint_gets_a_new_connection(front: Balancer) -> None:
    with closing(await asyncio.to_thread(Balancer, front.server)) as second:
        async with engine_on(f"etcd://{front.host},{second.host}") as engine:
            ask_at, (one, two) = engine._gateway.ask_at, engine._gateway.settings.endpoints
            await ask_at(two, STATUS, {}, timeout_s=PATIENCE_S)
            assert front.forget()
            assert second.forget()
            with pytest.raises(OutcomeUnknown):
                await ask_at(one, STATUS, {}, timeout_s=0.05)
            await ask_at(two, STATUS, {}, timeout_s=PATIENCE_S, attempt_s=PATIENCE_S)


@pytest.mark.usefixtures("hasty")
@pytest.mark.parametrize("own_streams", [0, 1])
async def test_a_waiter_is_woken_although_its_stream_was_forgotten(
    service: EtcdService, front: Balancer, monkeypatch: pytest.MonkeyPatch, own_streams: int
) -> None:
    monkeypatch.setattr(watches, "OWN_STREAMS_MAX", own_streams)
    async with engine_on(f"etcd://{front.host}/t") as engine, engine_on(service.url(path="/t")) as other:
        group = name()
        _, leader = await joined(other, group)
        _, member = await joined(engine, group)
        waiting = await engine.claim(member)
        assert isinstance(waiting, Waiting)
        async with aclosing(engine.watch(group, waiting.cursor)) as watch:
            with monkeypatch.context() as patch:  # no pulse is in flight when the connections are forgotten
                patch.setattr(engine._watches, "_keep_pulse", lambda _: None)
                wake = asyncio.ensure_future(anext(watch))
                await until_streaming(engine)
            forget_all(front, engine)
            await other.leave(leader)
            engine._watches._keep_pulse(engine._gateway.endpoint)
            await asyncio.wait_for(wake, PATIENCE_S)
            await first(engine, member)
            monkeypatch.setattr(engine._watches, "_replace_silent", lambda _: None)
            await engine.leave(member)
            await asyncio.wait_for(anext(watch), PATIENCE_S)  # over the new stream


@pytest.mark.usefixtures("hasty")
async def test_a_silent_stream_is_replaced_only_if_it_may_have_missed_a_change(service: EtcdService) -> None:
    async with engine_on(service.url(path="/t")) as engine, aclosing(engine.watch_groups()) as groups:
        assert await anext(groups) is None
        news = asyncio.ensure_future(anext(groups))
        await asyncio.wait([news], timeout=2 * watches.SILENT_PULSES_MAX * watches.PULSE_S)
        assert not news.done()
        service.server.ask("m0", "/v3/kv/put", key="eA==")
        assert await asyncio.wait_for(news, PATIENCE_S) is None


async def test_the_guardian_ends_a_session_although_its_connection_was_forgotten(
    front: Balancer, monkeypatch: pytest.MonkeyPatch, close_later: CloseLater
) -> None:
    async with engine_on(f"etcd://{front.host}/t") as engine:
        session, member = await joined(engine, name())
        ender = close_later(make_ender())
        await ender.prepare(session.ref)
        forget_all(front, engine)
        with monkeypatch.context() as patch:
            patch.setattr(gateway, "ATTEMPT_S", 0.2)
            assert await asyncio.wait_for(ender.end(session.ref), PATIENCE_S)
        await ender.close()
        assert not (await engine.roster(member.group)).members
