"""Never run: mypy and pyright check here what users' type checkers will see."""

from collections.abc import AsyncGenerator
from contextlib import AbstractAsyncContextManager
from typing import assert_type

import incumbent
from incumbent.contrib.fastapi import leader_lifespan, schedule_lifespan
from incumbent.fencing import api, files, memory, mysql, postgres, redis, sqlite
from incumbent.recipes import Lock, Semaphore, Slot, Tick, blocking, held_term, locked


def _types(cluster: incumbent.Cluster) -> None:
    async def work(term: incumbent.Term) -> int:
        assert_type(term.token, int)
        assert_type(term.is_valid, bool)
        assert_type(term.remaining(), float)
        assert_type(term.state, incumbent.State)
        assert_type(term.reason, incumbent.Reason | None)
        return 1

    async def main() -> None:
        assert_type(incumbent.connect("local:///x"), AbstractAsyncContextManager[incumbent.Cluster])
        election = cluster.election("e", candidate="a", fenced=True, listener=print)
        assert_type(election, incumbent.Election)
        async with election.campaign(b"") as term:
            assert_type(term, incumbent.Term)
        async with election.try_campaign(1.0) as tried:
            assert_type(tried, incumbent.Term | None)
        assert_type(await election.run(work), int)
        with term.guard(min_remaining=1.0) as token:
            assert_type(token, int)
        assert_type(await election.resign(), bool)
        assert_type(election.observe(), AsyncGenerator[incumbent.Sighting])
        sighting = await election.leader()
        if sighting is incumbent.UNKNOWN:
            return
        if sighting is not None:
            assert_type(sighting, incumbent.Leader)

    _ = main


async def _recipes(cluster: incumbent.Cluster, for_threads: incumbent.blocking.Cluster) -> None:
    async with Lock(cluster, "l").hold() as term:
        assert_type(term, incumbent.Term)
    async with Semaphore(cluster, "s", 2).hold() as slot:
        assert_type(slot, Slot)
    with blocking.Lock(for_threads, "l").try_hold(1) as tried:
        assert_type(tried, incumbent.Term | None)
    assert_type(blocking.Lock(for_threads, "l").holder(), incumbent.Sighting)


async def _decorated(cluster: incumbent.Cluster, for_threads: incumbent.blocking.Cluster) -> None:
    @locked(for_threads, "{number}")
    def waits(number: int) -> int:
        return held_term().token + number

    @locked(for_threads, "{number}", if_taken="skip")
    def skips(number: int) -> int:
        return number

    class Shop:
        @locked(lambda: cluster, "{number}", if_taken="skip")
        async def skips(self, number: int) -> int:
            return number

    assert_type(waits(1), int)
    assert_type(skips(number=1), int | None)
    assert_type(await Shop().skips(1), int | None)
    skips("one")  # type: ignore[arg-type]


async def _client(client: incumbent.Client) -> None:
    async def work(term: incumbent.Term) -> int:
        return term.token

    async def job(tick: Tick, term: incumbent.Term) -> None: ...

    @client.locked("{number}")
    def waits(number: int) -> int:
        return number

    @client.locked("{number}", if_taken="skip")
    async def skips(number: int) -> int:
        return number

    with client.lock("l") as term:
        assert_type(term, incumbent.Term)
    async with client as same, client.semaphore("s", 2).hold(timeout="5s") as slot:
        assert_type(same, incumbent.Client)
        assert_type(slot, Slot)
    async with client.election("e").campaign(timeout=5) as term:
        assert_type(term, incumbent.Term)
    assert_type(await client.election("e").run_async(work), int)
    assert_type(await client.lock("l").holder_async(), incumbent.Sighting)
    assert_type(client.lock("l").holder(), incumbent.Sighting)
    assert_type(waits(1), int)
    assert_type(await skips(1), int | None)
    await client.schedule("s", every="1h", ttl=60).run_async(job)
    leader_lifespan(client, "e", work)
    schedule_lifespan(client, "s", job, cron="0 3 * * *")
    client.lock("l", tll=5)  # type: ignore[call-arg]


def _fences(
    fence: files.Fence | memory.Fence | mysql.Fence | postgres.Fence | redis.Fence | sqlite.Fence,
) -> api.Fence:
    return fence
