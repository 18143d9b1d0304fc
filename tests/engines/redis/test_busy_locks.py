"""A release wakes only the next waiter, and a waiter's mark doesn't outlast the server's run."""

import asyncio
import re
import secrets
from contextlib import AsyncExitStack, aclosing

import pytest

import incumbent
from incumbent.engines.redis.rights import IN_SCRIPTS
from incumbent.engines.redis.scripts import DROPPED_MAX
from incumbent.engines.wakeups import UNWANTED_MAX, BellCursor
from incumbent.errors import WatchLost
from incumbent.recipes import Lock
from tests.engines.leading import opened
from tests.leadership.lab import until
from tests.servers.redis import REPLICA, redis

pytestmark = pytest.mark.slow
NEVER_S = 600.0
OLD_USER = (
    "on",
    ">secret",
    "resetchannels",
    "~{incumbent}*",
    "&{incumbent}wake",
    "+eval",
    "+evalsha",
    "+subscribe",
    "+info",
)


@pytest.fixture(autouse=True)
def _no_timers(monkeypatch):
    """On a slow machine they would add to the counts, and make up for a missing wake-up."""
    for name in (
        "engines.wakeups.LOOK_EVERY_S",
        "engines.wakeups.SECOND_S",
        "leadership.campaign.queue_wait.STALL_S",
        "leadership.campaign.monitor.LOOK_AGAIN_S_MIN",
    ):
        monkeypatch.setattr(f"incumbent.{name}", NEVER_S)


@pytest.fixture
def server(tmp_path):
    with redis(tmp_path, "--repl-diskless-sync-delay", "0", persistent=False) as server:
        server.ask("ACL", "SETUSER", "old", *OLD_USER, *(f"+{each}" for each in IN_SCRIPTS))
        yield server


def url_of(server, login=""):
    return f"{server.url()}?accept=advisory".replace("//", f"//{login}")


async def stand(engine, group="g"):
    return await engine.stand(await engine.open_session(NEVER_S, secrets.token_hex(16)), group, "r", b"")


async def take_turns(cluster, times):
    for _ in range(times):
        async with Lock(cluster, "x"):
            await asyncio.sleep(0.001)


def calls(server):
    return sum(
        map(
            int,
            re.findall(rb"cmdstat_(?:evalsha|\w*subscribe):calls=(\d+)", server.ask("INFO", "commandstats")),
        )
    )


@pytest.mark.parametrize("clients", [8, 32])
async def test_a_contended_turn_takes_three_requests(server, clients):
    async with AsyncExitStack() as stack:
        connect = lambda: incumbent.connect(url_of(server), ttl=NEVER_S, guardian=False)  # noqa: E731
        clusters = [await stack.enter_async_context(connect()) for _ in range(clients)]
        await asyncio.gather(*(take_turns(each, 3) for each in clusters))
        before = calls(server)
        await asyncio.gather(*(take_turns(each, 5) for each in clusters))
        assert 2.5 < (calls(server) - before) / (5 * clients) < 3.5


async def test_a_process_without_a_watch_leaves_the_common_channel_and_returns_for_the_next(server):
    def listeners():
        return int(server.ask("PUBSUB", "NUMSUB", "{incumbent}wake")[1])

    async def watch_once():
        async with aclosing(idle.watch("g", (await idle.roster("g")).cursor)) as wakeups:
            woken = asyncio.ensure_future(anext(wakeups))
            await until(lambda: listeners() == 1)
            await stand(busy)
            await woken

    async with opened(url_of(server)) as idle, opened(url_of(server)) as busy:
        await watch_once()
        for number in range(UNWANTED_MAX + 1):
            await stand(busy, str(number))
        await until(lambda: listeners() == 0)
        await watch_once()


@pytest.mark.parametrize("logins", ["old new", "new old", "old old", "new new"])
async def test_users_with_and_without_bells_wake_each_other(server, logins):
    urls = [url_of(server, "old:secret@" * (each == "old")) for each in logins.split()]
    async with opened(urls[0]) as holder, opened(urls[1]) as waiter:
        member, _ = await stand(holder)
        _, waiting = await stand(waiter)
        assert isinstance(waiting.cursor, BellCursor) == ("old" not in logins)
        async with aclosing(waiter.watch("g", waiting.cursor)) as wakeups:
            woken = asyncio.ensure_future(anext(wakeups))
            await asyncio.wait([woken], timeout=0.2)
            assert not woken.done()
            await holder.leave(member)
            await woken
    assert server.ask("ACL", "LOG") == []


async def test_the_end_of_a_large_session_reaches_a_waiter_with_a_bell(server):
    async with opened(url_of(server)) as holder, opened(url_of(server)) as waiter:
        session = await holder.open_session(NEVER_S, secrets.token_hex(16))
        await asyncio.gather(*(holder.join(session, str(n), "r", b"") for n in range(DROPPED_MAX + 1)))
        (key,) = server.ask("KEYS", "*}s:*")
        last = [field for field in server.ask("HKEYS", key) if field.startswith(b"g:")][-1][2:].decode()
        _, waiting = await stand(waiter, last)
        async with aclosing(waiter.watch(last, waiting.cursor)) as wakeups:
            woken = asyncio.ensure_future(anext(wakeups))
            await asyncio.wait([woken], timeout=0.2)
            await holder.end_session(session.ref)
            with pytest.raises(WatchLost):
                await woken


@pytest.mark.parametrize("loss", ["promotion", "restart"])
async def test_a_holder_whose_claim_was_lost_is_not_skipped(server, loss):
    server.add_replica()
    async with opened(url_of(server)) as engine:
        (first, _), (second, _) = await stand(engine), await stand(engine)
        await engine.leave(first)
        server.catch_up()
        server.stop_replication()
        server.save()
        await engine.claim(second)
    server.kill()
    server.promote() if loss == "promotion" else server.start()
    url = f"{server.url(REPLICA)}?accept=advisory" if loss == "promotion" else url_of(server)
    async with opened(url) as engine:
        assert [(each.id, each.is_skippable) for each in (await engine.roster("g")).members] == [
            (second.id, False)
        ]
        assert not await engine.skip("g", second.id, second.revision)


async def test_a_mark_that_an_earlier_release_left_does_not_apply_to_the_next_member(server):
    async with opened(url_of(server)) as engine:
        first, _ = await stand(engine)
        session = await engine.open_session(NEVER_S, secrets.token_hex(16))
        second, _ = await engine.stand(session, "g", "r", b"")
        (key,) = [key for key in server.ask("KEYS", "*}s:*") if b"w:g" in server.ask("HKEYS", key)]
        mark = server.ask("HGET", key, "w:g")
        await engine.leave(second)
        await engine.leave(first)
        server.ask("HSET", key, "w:g", mark)
        holder, _ = await engine.stand(session, "g", "r2", b"")
        assert not await engine.skip("g", holder.id, holder.revision)
