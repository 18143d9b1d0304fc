"""The examples on the pages of failover and of operating run, each on a directory."""

import asyncio
import os
import sys
import threading
import time
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing, suppress
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

import incumbent
from incumbent.cli import main
from tests.examples import ROOT, blocks, run, sections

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
def test_a_hand_over(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (block,) = OPERATE["Hand over"]
    (line,) = [each for each in blocks(ROOT / "docs/operations/commands.md", "console") if "handover" in each]
    monkeypatch.setenv("INCUMBENT_URL", url := f"local://{tmp_path}/e")
    events: list[str] = []
    finished = threading.Event()

    def host(name: str, client: incumbent.Client) -> None:
        def step(fencing_token: int) -> None:
            assert fencing_token > 0
            if name == "node-b":
                events.append(f"{name} leads")
            if finished.wait(None if name == "node-b" else 0.01):
                raise InterruptedError

        async def load_cache() -> None:
            events.append(f"{name} warms up")

        names = {"incumbent": incumbent, "client": client, "step": step, "load_cache": load_cache}
        names["flush"] = lambda: events.append(f"{name} flushes")
        with suppress(InterruptedError):
            exec(block.replace("node-a", name), names)

    with ThreadPoolExecutor() as pool, incumbent.Client(url) as a, incumbent.Client(url) as b:
        hosts: list[Future[None]] = []
        for name, client in (("node-a", a), ("node-b", b)):
            hosts.append(pool.submit(host, name, client))
            while len(a.election("orders").candidates()) < len(hosts):
                time.sleep(0.01)
        try:
            assert main(line.split()[2:]) == 0
        finally:
            finished.set()
        for each in hosts:
            each.result(30)
    assert events == ["node-b warms up", "node-a flushes", "node-b leads"]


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
    path = os.pathsep.join([str(Path(sys.executable).parent), os.environ["PATH"]])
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
        async with b.election("elsewhere", candidate="node-b").campaign():
            await follow(drain)
        await reach(a, {"node-a": (False, True), "node-b": (True, False)})
        await follow(undrain)
        await reach(a, {"node-a": (False, False), "node-b": (True, False)})
        for task in running:
            task.cancel()
