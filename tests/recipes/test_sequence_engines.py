"""A sequence on real engines: dead and paused leaders, restores, promotions and pruning."""

import asyncio
import shutil
import signal
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

import incumbent
import incumbent.blocking
from incumbent.engines import registry
from incumbent.engines.api import CellWrite
from incumbent.leadership.pruning import KeptFor, PruneOptions, prune
from incumbent.recipes import blocking
from incumbent.recipes.sequence import Sequence
from tests.engines.leading import opened
from tests.servers.every import EVERY
from tests.servers.mysql import REPLICA, mysql
from tests.servers.postgres import STANDBY, postgres

ISSUER = """
import os, sys, time
import incumbent.blocking
from incumbent.recipes.blocking import Sequence
cluster = incumbent.blocking.connect(sys.argv[1], ttl=4)
ids = Sequence(cluster, "e", "ids", block=20)
def issue(term):
    while True:
        os.write(1, b"%d %d %d\\n" % (time.monotonic_ns(), ids.next(term), os.getpid()))
        time.sleep(0.005)
cluster.election("e").run(issue)
"""
FORKING = """
with cluster.election("e").campaign() as term:
    ids.next(term)
    if not (child := os.fork()):
        try:
            ids.next(term)
        except incumbent.errors.LeadershipLost:
            os._exit(7)
        os._exit(0)
    status = os.waitpid(child, 0)[1]
sys.exit(os.waitstatus_to_exitcode(status))
"""


async def issue(url, above=0):
    """Return the first and last number of a new leader. The clock would hide whether the tokens keep them rising."""
    async with (
        incumbent.connect(url, ttl=4, guardian=False) as cluster,
        cluster.election("e").campaign() as term,
    ):
        ids = Sequence(cluster, "e", "ids", above=above, block=500, use_clock=False)
        numbers = [await ids.next(term) for _ in range(2000)]
        return numbers[0], numbers[-1]


async def lose_the_cell_and_bump(url):
    async with opened(url) as engine:
        await engine.write_cells("e", [CellWrite("incumbent-sequence/ids", None, None)], None)
    await registry.bump(url)


async def prune_everything(url):
    async with opened(url) as engine:
        options = PruneOptions(older_than_s=0, prefix="e", include_data=True, include_settings=True)
        return [result async for result in prune(engine, options, int)]


@pytest.mark.slow
@pytest.mark.timeout(180)
@pytest.mark.parametrize(
    "engine", [one if one == "local" else pytest.param(one, marks=pytest.mark.long) for one in EVERY]
)
def test_numbers_rise_through_a_pause_a_kill_a_prune_and_a_bump(engine, tmp_path):
    output = tmp_path / "issued"

    def issued():
        return sorted(tuple(map(int, line.split())) for line in output.read_text().split("\n")[:-1])

    def successor(former):
        while len(last := issued()[-30:]) < 30 or any(pid == former for *_, pid in last):
            time.sleep(0.05)
        return last[-1][2]

    with EVERY[engine](tmp_path) as url:
        with output.open("a") as file, ExitStack() as stack:
            issuers = {}
            for _ in range(2):
                process = stack.enter_context(
                    subprocess.Popen([sys.executable, "-c", ISSUER, url], stdout=file)
                )
                stack.callback(process.kill)
                issuers[process.pid] = process
            issuers[first := successor(None)].send_signal(signal.SIGSTOP)
            second = successor(first)
            issuers[first].send_signal(signal.SIGCONT)
            issuers[second].kill()
            assert successor(second) == first
        numbers = [number for _, number, _ in issued()]
        numbers += asyncio.run(issue(url))
        assert asyncio.run(prune_everything(url)) == [("e", KeptFor.DATA)]
        numbers += asyncio.run(issue(url))
        if engine not in ("local", "cluster"):
            asyncio.run(lose_the_cell_and_bump(url))
            numbers += asyncio.run(issue(url))
    assert numbers == sorted(set(numbers))


@pytest.mark.parametrize("above", [0, 2**62])
async def test_numbers_rise_after_a_local_directory_was_deleted(tmp_path, above):
    url = f"local://{tmp_path}/e"
    before = await issue(url, above)
    shutil.rmtree(tmp_path / "e")
    assert min(await issue(url, above)) > max(before) > above


async def test_pruning_keeps_a_sequence(tmp_path):
    await issue(url := f"local://{tmp_path}/e")
    assert await prune_everything(url) == [("e", KeptFor.DATA)]


def test_threads_get_different_rising_numbers(tmp_path):
    with incumbent.blocking.connect(f"local://{tmp_path}/e") as cluster, ThreadPoolExecutor(4) as threads:
        ids = blocking.Sequence(cluster, "e", "ids", block=500)
        with cluster.election("e").campaign() as term:
            lists = list(threads.map(lambda _: [ids.next(term) for _ in range(2000)], range(4)))
    assert all(one == sorted(one) for one in lists)
    assert len(set().union(*lists)) == 8000


@pytest.mark.slow
def test_a_forked_child_cannot_use_its_parents_block(tmp_path):
    program = ISSUER.partition("def issue")[0] + FORKING
    done = subprocess.run([sys.executable, "-c", program, f"local://{tmp_path}/e"], check=False, timeout=40)
    assert done.returncode == 7


@pytest.mark.slow
async def test_numbers_rise_after_postgresql_was_restored_and_bumped():
    with postgres(fsync="off") as server:
        await issue(server.url())
        server.shut_down()
        backup = server.backup()
        server.start()
        server.wait()
        lost = await issue(server.url(), 2**60)
        server.shut_down()
        server.restore(backup)
        server.start()
        server.wait()
        await registry.bump(server.url())
        assert min(await issue(server.url(), 2**60)) > max(lost)


@pytest.mark.slow
async def test_numbers_rise_after_a_lagging_postgresql_standby_was_promoted():
    with postgres(standby="asynchronous", fsync="off") as server:
        await issue(url := f"{server.url()}?standby=asynchronous")
        server.part()
        server.promote()
        lost = await issue(url)
        assert min(await issue(f"{server.url(STANDBY)}?standby=asynchronous")) > max(lost)


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.timeout(180)
async def test_numbers_rise_after_a_lagging_mysql_replica_was_promoted():
    with mysql(replica=True) as server:
        await issue(url := f"{server.new_url()}&standby=asynchronous")
        server.until_replicated()
        server.promote()
        lost = await issue(url)
        assert min(await issue(url.replace(server.host(), server.host(REPLICA)))) > max(lost)
