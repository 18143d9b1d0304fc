"""A program that fills an engine for the browser tests: ``python -m tests.dashboard.scene URL DIRECTORY``.

It prints "ready" and runs until it is killed. A line on standard input adds an election with markup in its
names. The past terms are made up, so that a timeline covers an hour.
"""

import asyncio
import sys
from contextlib import AsyncExitStack
from pathlib import Path
from secrets import token_hex

import incumbent
from incumbent.engines.api import CellWrite
from incumbent.leadership.state import history
from incumbent.leadership.state.member_value import member_value
from incumbent.recipes import Lock, Schedule
from incumbent.recipes.cache_ring import CacheRing
from incumbent.recipes.partitions import Partitions
from incumbent.recipes.standby import Standby, StandbyClient
from incumbent.recipes.standby.status import read_standby_status
from incumbent.system.clock import wall_ms
from tests.net.ports import free_addresses

HOSTILE = '<script>window.hacked=1</script><img src=x onerror="window.hacked=1">&amp;#?/' + "w" * 80
UNSURE_MS = 10_000  # how well the end of a leader that did not report it is known
HOSTS = ("web-1", "web-2", "web-3")
PAST = (  # leader, seconds as leader, reason, seconds until the next leader
    ("web-1", 760, "handed_over", 0.012),
    ("web-2", 540, "lease_expired", 0),
    ("web-3", 620, "closed", 170),
    ("web-2", 480, "drained", 0.031),
)


class Counter:
    def apply(self, order, at_ms):
        return [order]

    def dump(self):
        return b""

    def load(self, saved):
        pass


async def claim(engine, name, host):
    """Lead without writing to the history."""
    session = await engine.open_session(3600, token_hex(16))
    return (await engine.stand(session, name, token_hex(16), member_value(host, b"")))[1]


async def make_past(cluster, name, until_s_ago):
    at = wall_ms() - round(1000 * (until_s_ago + sum(term[1] + term[3] for term in PAST)))
    records, gap = [], {}
    for host, length_s, reason, gap_s in PAST:
        term = await claim(cluster.engine, name, host)
        await cluster.engine.leave(term.member)
        ended, reported = at + length_s * 1000, reason not in history.WRITTEN_BY_SUCCESSOR
        after = None if reported else ended - UNSURE_MS
        records.append(history.Record(term.token, host, at, ended, reason, ended_after_ms=after, **gap))
        gap = {"gap_ms": round(gap_s * 1000)} if reported else {}
        at = ended + round(gap_s * 1000)
    return records, at, gap


async def count_in_sync(engine, election):
    status = await read_standby_status(engine, election)
    return 0 if status is None else len(status.in_sync)  # None until the first leader has stored it


async def main(url, directory):
    async def lead(*_):
        await asyncio.Future()

    async def tick(*_):
        pass

    async def store(name, records):
        write = CellWrite(history.HISTORY_CELL, history.encode(tuple(records)), None)
        await first.engine.write_cells(name, [write], None)

    async def until_candidates(name, count):
        while len(await first.election(name).candidates()) < count:
            await asyncio.sleep(0.02)

    async def campaign(name, hosts, ahead=0, pause=""):
        for count, (cluster, host) in enumerate(zip(clusters, hosts, strict=False), ahead + 1):
            tasks.create_task(cluster.election(name, candidate=host).run(lead))
            await until_candidates(name, count)
        if pause:
            while not await first.election(name).operations.history():
                await asyncio.sleep(0.02)
            await first.election(name).operations.pause(by="ada", reason=pause)

    async with AsyncExitStack() as stack, asyncio.TaskGroup() as tasks:
        enter = stack.enter_async_context
        clusters = [await enter(incumbent.connect(url, ttl=120, guardian=False)) for _ in HOSTS]
        first = clusters[0]

        records, at, gap = await make_past(first, "billing", 900)
        term = await claim(first.engine, "billing", "web-1")
        await store("billing", [*records, history.Record(term.token, "web-1", at, **gap)])
        await store("search-indexer", (await make_past(first, "search-indexer", 250))[0])
        starts = [wall_ms() - 60_000 * (30 - number) for number in range(30)]
        await store("thumbnails", [
            history.Record(number + 1, f"pod-{number}", at, at + 20_000, "body_ended", 40_000, finished=True, idle_after=True)
            for number, at in enumerate(starts)
        ])  # fmt: skip
        await campaign("billing", HOSTS[1:], ahead=1)
        await campaign("email-sender", HOSTS[::-1])
        await campaign("outbox-relay", HOSTS)
        await campaign("migrations", HOSTS[1:], pause="upgrading PostgreSQL")

        await enter(Lock(first, "invoice-8841", holder="web-1").hold())
        tasks.create_task(enter(Lock(clusters[1], "invoice-8841", holder="web-2").hold()))
        tasks.create_task(Schedule(first, "reports", every=5, candidate="web-1").run(tick))
        addresses = {host: "{}:{}".format(*address) for host, address in free_addresses(*HOSTS).items()}
        replicas = []
        for number, (cluster, host) in enumerate(zip(clusters, HOSTS, strict=True), 1):
            await enter(
                CacheRing(
                    cluster, "sessions", node=host, address=f"10.0.0.{number}:7000", weight=number
                ).join()
            )
            await enter(Partitions(cluster, "orders", node=host, partitions=12).join())
            standby = Standby(
                cluster, "ledger", node=host, listen=addresses[host], directory=Path(directory, host),
                machine=Counter(), minimum=2,
            )  # fmt: skip
            replicas.append(tasks.create_task(standby.serve()))
        await until_candidates("standby/ledger", 3)
        while await count_in_sync(first.engine, "standby/ledger") < 3:
            await asyncio.sleep(0.02)
        active = (await first.election("standby/ledger").leader()).candidate
        follower = next(task for host, task in zip(HOSTS, replicas, strict=True) if host != active)
        follower.cancel()
        await asyncio.wait([follower])

        async def write_ledger():
            async with StandbyClient("ledger", list(addresses.values())) as client:
                for _ in range(40):
                    await client.send(b"entry")

        tasks.create_task(write_ledger())
        print("ready", flush=True)
        await asyncio.to_thread(sys.stdin.readline)
        await campaign(f"odd/{HOSTILE}", [HOSTILE + host for host in HOSTS], pause=HOSTILE)
        await asyncio.Future()


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
