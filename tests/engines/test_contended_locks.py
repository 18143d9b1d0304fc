"""On every engine, a free lock goes to one of those who try it, and a held lock shows when it was acquired."""

import asyncio
import json
import sys
import time
from asyncio.subprocess import PIPE
from contextlib import AsyncExitStack
from random import Random

import pytest

import incumbent
from incumbent.cli.elections.command import format_time
from incumbent.leadership.campaign import election_wait, leader_policy
from incumbent.recipes import Lock, Semaphore
from incumbent.system.clock import wall_ms
from tests.recipes.crowd import KINDS, attempt, keep_trying, unexplained
from tests.releases.trees import PREVIOUS, released_env
from tests.servers.every import EVERY

pytestmark = [pytest.mark.slow, pytest.mark.timeout(120)]

LONG = ("cluster", "etcd", "zookeeper")
"""These start three servers each."""
OLD_HOLDER = """
import asyncio, sys, incumbent
from incumbent.recipes.lock import Lock

async def main(url):
    async with incumbent.connect(url, ttl=9, guardian=False) as cluster, Lock(cluster, "x").hold():
        seen = await Lock(cluster, "new").holder()
        print(seen.candidate, seen.value, flush=True)
        await asyncio.to_thread(sys.stdin.read)

asyncio.run(main(sys.argv[1]))
"""


@pytest.fixture(
    scope="module", params=[pytest.param(name, marks=[pytest.mark.long] * (name in LONG)) for name in EVERY]
)
def url(request, tmp_path_factory):
    with EVERY[request.param](tmp_path_factory.mktemp("server")) as url:
        yield url


@pytest.fixture(autouse=True)
def _publish_sooner(monkeypatch):
    monkeypatch.setattr(leader_policy, "PUBLISH_START_S", 0.1)


def connect(url):
    ttl = 9 if url.startswith("zookeeper") else 600  # the longest that its test server grants
    return incumbent.connect(url, ttl=ttl, guardian=False)


async def listed_since_ms(cluster, name):
    while (since_ms := (await cluster.elections(name))[0].since_ms) is None:
        await asyncio.sleep(0.05)
    return since_ms


@pytest.mark.parametrize("kind", ["lock", pytest.param("semaphore", marks=pytest.mark.long)])
async def test_none_means_that_another_caller_got_it(url, kind):
    async with AsyncExitStack() as stack:
        clusters = [await stack.enter_async_context(connect(url)) for _ in range(5)]
        calls = await keep_trying(KINDS[kind], clusters + clusters[:2], time.monotonic, Random(1), 0.002, 8)
    assert unexplained(KINDS[kind], calls) == []


async def test_the_listing_has_the_time_of_acquisition(url):
    async with connect(url) as cluster, connect(url) as observer:
        before_ms = wall_ms()
        async with Lock(cluster, "since").hold(), Semaphore(cluster, "since", 1).hold():
            after_ms = wall_ms()
            for name in ("lock/since", "semaphore/since/0"):
                assert before_ms - 20 <= await listed_since_ms(observer, name) <= after_ms + 20
        assert all(one.since_ms is None for one in await observer.elections("lock/since"))


async def test_the_list_command_prints_it(tmp_path):
    async def run_list(*flags):
        command = (sys.executable, "-m", "incumbent", "list", url, *flags)
        process = await asyncio.create_subprocess_exec(*command, stdout=PIPE)
        return (await process.communicate())[0].decode()

    url = f"local://{tmp_path}/x"
    async with connect(url) as cluster, Lock(cluster, "x").hold():
        since_ms = await listed_since_ms(cluster, "lock/x")
        text, data = await asyncio.gather(run_list(), run_list("--json"))
    assert format_time(since_ms) in text
    assert [one["since_ms"] for one in json.loads(data)["elections"]] == [since_ms]


@pytest.mark.long
@pytest.mark.parametrize("url", EVERY, indirect=True)
async def test_with_a_holder_of_the_previous_release(url, monkeypatch):
    monkeypatch.setattr(election_wait, "GIVING_UP_PARTS", 0.001)  # a try that waited for a holder would fail
    command = (sys.executable, "-c", OLD_HOLDER, url)
    async with connect(url) as cluster, Lock(cluster, "new", holder="current").hold():
        await listed_since_ms(cluster, "lock/new")
        old = await asyncio.create_subprocess_exec(
            *command, env=released_env(PREVIOUS), stdin=PIPE, stdout=PIPE
        )
        try:
            assert old.stdout is not None
            assert await old.stdout.readline() == b"current b''\n"
            assert (await attempt(KINDS["lock"], cluster, time.monotonic)).got is None
            (summary,) = await cluster.elections("lock/x")
            assert summary.leader is not None
        finally:
            await old.communicate(b"\n")
