"""The examples on the pages of failover and of operating run, each on a directory."""

from __future__ import annotations

import asyncio
import os
import sys
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

import incumbent
from tests.examples import ROOT, blocks, run, sections
from tests.servers.packages import tool

FAILOVER = sections(ROOT / "docs/guides/failover.md")
OPERATE = sections(ROOT / "docs/operations/commands.md")


async def anything(*_: object, **__: object) -> bool:
    return True


@pytest.mark.linux
async def test_a_file_to_resume_by(tmp_path: Path) -> None:
    (block,) = FAILOVER["Restart without waiting"]
    names: dict[str, Any] = {"incumbent": incumbent, "url": f"local://{tmp_path}/e"}
    led: list[int] = []

    def work(term: incumbent.Term) -> None:
        assert (tmp_path / "leader").exists()
        led.append(term.token)

    for _ in range(2):
        left = await run(block, ("/run/scheduler", str(tmp_path)), work=work, **names)
        await left["client"].close_async()
    assert len(led) == 2


@pytest.mark.slow
async def test_a_leader_that_is_watched_over(tmp_path: Path) -> None:
    (block,) = FAILOVER["Check the leader's health"]
    async with incumbent.Client(tmp_path / "e") as client:
        names = await run(block, client=client, database_responds=anything)
        async with names["election"].campaign() as term:
            term.beat()
            assert term.is_valid


@pytest.mark.slow
async def test_a_hand_over(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (block,) = OPERATE["Hand over"]
    url = f"local://{tmp_path}/e"
    begun = asyncio.Event()
    flushed = asyncio.Event()
    handed_over = asyncio.Event()

    async def step(fencing_token: int) -> None:
        assert fencing_token > 0
        begun.set()
        await asyncio.sleep(0.01)

    async def flush() -> None:
        flushed.set()

    async def follow() -> None:
        await begun.wait()
        async with incumbent.connect(url) as other, other.election("orders", candidate="node-b").campaign():
            await handed_over.wait()

    following = asyncio.create_task(follow())
    async with incumbent.connect(url) as cluster:
        names = {"cluster": cluster, "incumbent": incumbent, "asyncio": asyncio, "load_cache": anything}
        waiting = "while len(await election.candidates()) < 2: await asyncio.sleep(0.01)"
        names = await run(block, ("\n...\n", f"\n{waiting}\n"), step=step, flush=flush, **names)
        assert capsys.readouterr().out.startswith("done node-b 0.")
        assert flushed.is_set()
        await names["leading"]
    handed_over.set()
    await following


async def test_a_preference(tmp_path: Path) -> None:
    (block,) = OPERATE["Prefer a candidate"]
    names = await run(block, incumbent=incumbent, replica=SimpleNamespace(lag_s=lambda: 1))
    async with incumbent.connect(f"local://{tmp_path}/e") as cluster:
        election = cluster.election("orders", preference=names["preference"])
        async with election.campaign():
            (candidate,) = await election.candidates()
        assert (candidate.priority, candidate.tags) == (10, {"zone": "eu-1"})


async def test_a_guarantee_that_is_required(tmp_path: Path) -> None:
    (block,) = sections(ROOT / "docs/engines/README.md")["What each engine declares"]
    names = await run(block, incumbent=incumbent, url=f"local://{tmp_path}/e")
    with closing(names["client"]) as client, pytest.raises(incumbent.Unsupported, match="survives_failover"):
        await client.election("orders").leader_async()


@pytest.mark.slow
@pytest.mark.long
async def test_a_host_is_taken_out_of_service_and_put_back(tmp_path: Path) -> None:
    url, names = f"local://{tmp_path}/e", ("orders", "it's a name", "schedule/report")
    path = os.pathsep.join(
        [str(Path(sys.executable).parent), str(Path(tool("jq")).parent), os.environ["PATH"]]
    )
    drain, undrain = blocks(ROOT / "docs/operations/commands.md", "sh")

    async def follow(script: str) -> None:
        environment = os.environ | {"INCUMBENT_URL": url, "PATH": path}
        shell = await asyncio.create_subprocess_exec("sh", "-ec", script, cwd=tmp_path, env=environment)
        assert await shell.wait() == 0

    async def states(cluster: incumbent.Cluster) -> list[dict[str, tuple[bool, bool]]]:
        found = [await cluster.election(name).candidates() for name in names]
        return [{one.candidate: (one.leads, one.drained) for one in each} for each in found]

    async def reach(cluster: incumbent.Cluster, expected: dict[str, tuple[bool, bool]]) -> None:
        async with asyncio.timeout(30):
            while await states(cluster) != [expected] * len(names):
                await asyncio.sleep(0.05)

    async with incumbent.connect(url) as a, incumbent.connect(url) as b, asyncio.TaskGroup() as tasks:

        def start(cluster: incumbent.Cluster, candidate: str) -> list[asyncio.Task[Any]]:
            elections = [cluster.election(name, candidate=candidate) for name in names]
            return [tasks.create_task(each.run(lambda _: asyncio.Event().wait())) for each in elections]

        running = start(a, "node-a")
        await reach(a, {"node-a": (True, False)})
        running += start(b, "node-b")
        await follow(drain)
        await reach(a, {"node-a": (False, True), "node-b": (True, False)})
        await follow(undrain)
        await reach(a, {"node-a": (False, False), "node-b": (True, False)})
        for task in running:
            task.cancel()
