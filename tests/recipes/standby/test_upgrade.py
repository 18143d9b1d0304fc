"""Replicas and clients of earlier releases work together with the current ones."""

from __future__ import annotations

import asyncio
import sys
from contextlib import AsyncExitStack

import pytest

from incumbent.errors import InvalidInput
from incumbent.recipes.standby import turns
from incumbent.recipes.standby.cell import decode_cell
from tests.examples import ROOT
from tests.recipes.standby.replicas import running, steady
from tests.recipes.standby.test_recovery import back_up
from tests.releases.trees import released_env

pytestmark = [pytest.mark.slow, pytest.mark.long, pytest.mark.timeout(300)]
OLD = """
import asyncio, pathlib, sys
from tests.recipes.standby.replicas import Replicas, Standby

assert not hasattr(Standby, "status"), "this is not release 0.2.0"
path, name, *addresses = sys.argv[1:]
replicas = Replicas(pathlib.Path(path))
replicas.addresses = dict(zip("abc", addresses))

async def main():
    if name == "client":
        error, total = await asyncio.gather(replicas.send(b"five"), replicas.send(b"0"), return_exceptions=True)
        print(type(error).__name__, total)
    else:
        replicas.start(name, minimum=2, snapshot_every=10)
        await replicas.tasks[name]

asyncio.run(main())
"""
WITH_ROUNDS = """
import asyncio, pathlib, sys
from incumbent.recipes.standby import turns
from tests.recipes.standby.replicas import Steady

assert turns.AGREEING_MIN, "this is not release 0.4.0"
path, name, address, turns.QUICK_DUMP_TTLS = *sys.argv[1:4], float(sys.argv[4])
replicas = Steady(pathlib.Path(path), minimum=2, snapshot_every=10, patience=15)
replicas.addresses[name] = address

async def main():
    replicas.start(name)
    await replicas.tasks[name]

asyncio.run(main())
"""


async def kill(process):
    if process.returncode is None:
        process.kill()
    await process.communicate()


async def test_rolling_upgrade_past_a_command_that_stops_the_old_release(tmp_path):
    env, old, total = released_env("0.2.0"), {}, 0

    async def start_old(name):
        command = sys.executable, "-c", OLD, tmp_path, name, *replicas.addresses.values()
        old[name] = await asyncio.create_subprocess_exec(
            *command, env=env, cwd=ROOT, stdout=asyncio.subprocess.PIPE
        )
        stack.push_async_callback(kill, old[name])

    async def work(names):
        """Past several snapshots, at which the replicas compare their states."""
        nonlocal total
        for _ in range(600):
            if set(decode_cell(await back_up(replicas)).in_sync) == set(names):
                break
            await asyncio.sleep(0.1)
        else:
            pytest.fail(f"{names} are not in sync")
        for _ in range(12):
            total += 1
            assert await replicas.send(b"1") == total
        assert all(process.returncode is None for process in old.values())

    async with running(tmp_path, "", minimum=2, snapshot_every=10) as replicas, AsyncExitStack() as stack:
        for name in "ab":
            await start_old(name)
        await work("ab")
        replicas.start("c")  # copies the snapshot of an old leader
        await work("abc")
        await kill(old.pop("a"))
        await work("bc")
        replicas.start("a")  # opens an old journal
        await work("abc")
        await kill(old.pop("b"))
        await work("ac")
        await start_old("b")  # copies the snapshot of a new leader
        await work("abc")
        with pytest.raises(InvalidInput, match="ValueError"):
            await replicas.send(b"five")
        assert await old.pop("b").wait() == 1
        replicas.start("b")
        await work("abc")
        await replicas.until(lambda: replicas.machines["b"].total == total)
        await start_old("client")
        assert await old["client"].stdout.read() == b"OutcomeUnknown %d\n" % total
        await old["client"].wait()
        assert not list(tmp_path.glob("*/aside-*"))


@pytest.mark.parametrize("quick_ttls", [0, 1])
@pytest.mark.parametrize("old", "ab", ids=["old leader", "old follower"])
async def test_every_replica_takes_snapshots_beside_release_0_4_0(tmp_path, monkeypatch, old, quick_ttls):
    monkeypatch.setattr(turns, "QUICK_DUMP_TTLS", quick_ttls)
    env, total, seen = released_env("0.4.0"), 0, {name: set() for name in "abc"}
    async with (
        steady(tmp_path, "", minimum=2, snapshot_every=10) as replicas,
        AsyncExitStack() as stack,
        asyncio.timeout(90),
    ):
        for name in "abc":
            if name == old:
                command = (
                    sys.executable,
                    "-c",
                    WITH_ROUNDS,
                    tmp_path,
                    name,
                    replicas.addresses[name],
                    str(quick_ttls),
                )
                process = await asyncio.create_subprocess_exec(*command, env=env, cwd=ROOT)
                stack.push_async_callback(kill, process)
            else:
                replicas.start(name)
            while name not in decode_cell(await back_up(replicas)).in_sync:
                await asyncio.sleep(0.1)
        while min(map(len, seen.values())) < 4:
            total += 1
            assert await replicas.send(b"1") == total
            for name, snapshots in seen.items():
                snapshots.update(path.name.partition(".")[0] for path in tmp_path.glob(f"{name}/snap*/*"))
        assert process.returncode is None
        await kill(process)
        assert await replicas.send(b"1") == total + 1
