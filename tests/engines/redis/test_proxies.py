"""The Redis engine behind proxies that know only some commands, and on a compatible server with stricter scripts."""

import asyncio
import logging
import secrets
from contextlib import ExitStack, aclosing

import pytest

import incumbent
from incumbent.engines import registry
from incumbent.engines.examination import Severity
from incumbent.engines.wakeups import LOOK_EVERY_S, Wakeups
from incumbent.errors import InvalidInput, OutcomeUnknown, Unsupported, WatchLost
from incumbent.recipes import Lock
from tests.engines.leading import lead, opened
from tests.engines.redis.relay import as_dragonfly, as_envoy, as_old_envoy, as_twemproxy, relay
from tests.servers.redis import PRIMARY, REPLICA, redis
from tests.servers.twemproxy import twemproxy

pytestmark = pytest.mark.slow
IMITATIONS = {"envoy": as_envoy, "old-envoy": as_old_envoy, "closing": as_twemproxy}


@pytest.fixture
def server(tmp_path):
    with redis(tmp_path, "--repl-diskless-sync-delay", "0", persistent=False) as server:
        yield server


@pytest.fixture(params=[*IMITATIONS, pytest.param("twemproxy", marks=pytest.mark.long)])
def proxy_for(request, tmp_path):
    """A function that starts the proxy in front of an address, and returns the URL."""

    def start(address):
        if request.param in IMITATIONS:
            return stack.enter_context(relay(address, IMITATIONS[request.param])).url
        host, port = stack.enter_context(twemproxy(tmp_path, address))
        return f"redis://{host}:{port}/0?accept=advisory&timeout=30"

    with ExitStack() as stack:
        yield start


async def findings(url):
    return {each.code: each for each in (await registry.examine(url)).findings}


async def test_a_lock_behind_a_proxy_is_handed_over_without_a_warning(server, proxy_for, caplog):
    url = proxy_for(server.addresses[PRIMARY])
    caplog.set_level(logging.INFO)

    async def take(cluster):
        async with Lock(cluster, "orders").hold() as term:
            return term.token

    async with (
        incumbent.connect(url, ttl=600, guardian=False) as one,
        incumbent.connect(url, ttl=600, guardian=False) as two,
        asyncio.timeout(30),
    ):
        async with Lock(one, "orders").hold() as term:
            waiting = asyncio.create_task(take(two))
            while "polling for changes" not in caplog.text:
                await asyncio.sleep(0.05)
            assert not waiting.done()
        assert await waiting > term.token
    assert "lost" not in caplog.text
    assert [each for each in caplog.records if each.levelno >= logging.WARNING] == []


@pytest.mark.parametrize("proxy", [*IMITATIONS, "no-permission"])
async def test_watches_poll_and_stop_subscribing_once_that_is_rejected(server, proxy):
    server.ask("ACL", "SETUSER", "default", "-subscribe")
    respond = IMITATIONS.get(proxy, lambda words, forward: forward(words))
    with relay(server.addresses[PRIMARY], respond) as front:
        async with opened(front.url) as engine:
            for group in "abc":
                async with aclosing(engine.watch(group, (await engine.roster(group)).cursor)) as watch:
                    change = asyncio.create_task(anext(watch))
                    await asyncio.sleep(0.3)
                    await lead(engine, group)
                    await asyncio.wait_for(change, LOOK_EVERY_S / 2)
            assert front.commands.count("SUBSCRIBE") == (2 if proxy == "closing" else 1)
            with pytest.raises(Unsupported, match="SUBSCRIBE is rejected"):  # the dashboard then polls
                await anext(engine.watch_groups())


async def test_one_connection_that_closes_at_subscribe_does_not_cause_polling(server):
    def close_once(words, forward):
        is_first = words[0] == b"SUBSCRIBE" and front.commands.count("SUBSCRIBE") == 1
        return None if is_first else forward(words)

    with relay(server.addresses[PRIMARY], close_once) as front:
        async with opened(front.url) as engine:
            await engine._wakeups.prepare()
            assert not engine._wakeups.polls


@pytest.mark.parametrize("error", [Unsupported("no"), OutcomeUnknown("no"), InvalidInput("url", "no", "no")])
async def test_any_error_of_a_listener_is_reported_to_the_watch(error):
    async def listen(ready, wake):
        raise error

    with pytest.raises(WatchLost, match="no connection for notifications"):
        await asyncio.wait_for(Wakeups(listen, poll_s=1.0).prepare(), 10)


async def test_the_doctor_examines_the_server_behind_a_proxy(server, proxy_for):
    server.add_replica()
    url = proxy_for(server.addresses[PRIMARY])
    assert (await registry.examine(url)).server == f"{server.version}, 2 servers"
    found = await findings(url)
    assert found.keys() == {"redis-polls", "redis-untold", "redis-forgets", "redis-failover-forgets"}
    assert Severity.FAULT not in {each.severity for each in found.values()}


async def test_the_doctor_recognizes_a_replica_behind_a_proxy(server, proxy_for):
    server.add_replica()
    assert "redis-replica" in await findings(proxy_for(server.addresses[REPLICA]))


async def test_the_doctor_reports_what_it_cannot_learn_behind_a_proxy(server, proxy_for):
    server.ask("ACL", "SETUSER", "default", "-info")
    found = await findings(proxy_for(server.addresses[PRIMARY]))
    assert found.keys() == {"redis-polls", "redis-untold", "redis-failover-unseen"}
    assert "restart" in found["redis-untold"].words
    assert "promoted" in found["redis-untold"].words


async def test_a_response_that_envoy_lost_is_an_unknown_outcome(server):
    def lose_the_write(words, forward):
        response = as_envoy(words, forward)
        return b"-upstream failure\r\n" if server.ask("KEYS", "*s:*") else response

    with relay(server.addresses[PRIMARY], lose_the_write) as front:
        async with opened(front.url) as engine:
            with pytest.raises(OutcomeUnknown, match="upstream failure"):
                await engine.open_session(60.0, secrets.token_hex(16))


async def test_a_server_that_rejects_undeclared_keys_is_unsupported_and_the_doctor_agrees(server):
    fix = "--default_lua_flags=allow-undeclared-keys"
    with relay(server.addresses[PRIMARY], as_dragonfly) as front:
        async with incumbent.connect(front.url, guardian=False) as cluster:
            with pytest.raises(Unsupported, match=fix):
                async with asyncio.timeout(10), Lock(cluster, "orders").hold():
                    pass
        assert server.ask("KEYS", "*m:*") == []
        (fault,) = (each for each in (await findings(front.url)).values() if each.severity is Severity.FAULT)
        assert fix in fault.words
