"""Skipping on a real server, also in a queue that is shared with earlier releases."""

import asyncio
from contextlib import aclosing
from types import SimpleNamespace

import pytest

from incumbent.engines.api import Waiting
from tests.engines.leading import lead, opened
from tests.releases.processes import WAIT_S, held, worker
from tests.releases.trees import released_env
from tests.servers.mysql import mysql

pytestmark = pytest.mark.slow
earlier = SimpleNamespace()  # in the process of an earlier release


@pytest.fixture(scope="module")
def server():
    with mysql() as server:
        yield server


async def stand(engine, name):
    return await engine.stand(await engine.open_session(600, name), "g", "r", name.encode())


async def until_first(engine, member, answer):
    async with asyncio.timeout(WAIT_S):
        while isinstance(answer, Waiting):
            async with aclosing(engine.watch("g", answer.cursor)) as watch:
                await anext(watch)
            answer = await engine.claim(member)
    return answer.token


async def earlier_stands(url):
    earlier.engine = await held.enter_async_context(opened(url))
    earlier.place = await stand(earlier.engine, "old")


async def earlier_reads():
    return [each.value.decode() for each in (await earlier.engine.roster("g")).members]


async def earlier_leads():
    return await until_first(earlier.engine, *earlier.place)


async def earlier_leaves():
    await earlier.engine.leave(earlier.place[0])


@pytest.mark.long
@pytest.mark.parametrize("version", ["0.4.0", "0.5.0"])
async def test_an_earlier_release_shares_a_queue_drops_marks_and_is_never_skipped(engine, url, version):
    async def marked():
        return [each.value for each in (await engine.roster("g")).members if each.is_skippable]

    async with worker(released_env(version)) as call:
        _, holder = await lead(engine)
        before, _ = await stand(engine, "before")
        assert await marked() == [b"before"]
        await call(earlier_stands, url)
        behind = await stand(engine, "behind")
        assert await marked() == [b"behind"]
        assert await call(earlier_reads) == ["", "before", "old", "behind"]

        await engine.leave(holder.member)
        assert not await engine.skip("g", before.id, before.revision)
        await engine.leave(before)
        old = (await engine.roster("g")).members[0]
        assert not await engine.skip("g", old.id, old.order)
        token = await call(earlier_leads)
        await call(earlier_leaves)
        assert await marked() == []
        assert holder.token < token < await until_first(engine, *behind)


async def test_a_write_for_another_run_changes_nothing(engine):
    await lead(engine)
    raw = engine.store.raw
    response = await raw.read([b"g/g"], {})
    found = response.records[b"g/g"]
    for run, is_applied in ((b"%d" % (int(response.run) - 1), False), (response.run, True)):
        record = found._replace(version=bytes(8), run=run)
        assert await raw.write(response.server, b"g/g", record, found.version) is is_applied
