"""The examples on the page of recipes run, each on a directory."""

from __future__ import annotations

import asyncio
import re
import socket
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, aclosing
from importlib import import_module
from pathlib import Path
from typing import Any

import pytest

import incumbent
from incumbent.recipes.cache_ring import CacheRing
from incumbent.recipes.standby.check import check_state_machine
from tests.examples import ROOT, blocks, run, sections

SECTIONS = {
    title.split()[0].strip(":"): found
    for title, found in sections(ROOT / "docs/guides/recipes.md").items()
    if found
}


class Enough(Exception):
    """The example came to what it calls, which would go on for as long as the program."""


class Pool(dict[str, Any]):
    def __setitem__(self, key: str, value: object) -> None:
        raise Enough(value)


def serve(key: bytes, epoch: int) -> None:
    raise Enough(key, epoch)


def test_each_recipe_has_an_example() -> None:
    assert list(SECTIONS) == ["Semaphore", "Sequence", "Numbers", "Value", "Membership"]
    assert all(len(found) == 1 for found in SECTIONS.values())


async def test_a_sequence(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    await run_on_a_directory("Sequence", tmp_path)
    assert int(capsys.readouterr().out) > 10**15


async def test_a_value(tmp_path: Path) -> None:
    def configure(value: bytes) -> None:
        raise Enough(value)

    with pytest.raises(Enough, match="copies"):
        await run_on_a_directory("Value", tmp_path, configure=configure)


async def test_a_semaphore(tmp_path: Path) -> None:
    fences = []

    def transcode(fence: str, fencing_token: int) -> None:
        fences.append(fence)

    await run_on_a_directory("Semaphore", tmp_path, transcode=transcode)
    assert fences == ["transcoders#0"]


@pytest.mark.slow
@pytest.mark.parametrize("section", ["Membership", "Ring"])
async def test_what_goes_on(section: str, tmp_path: Path) -> None:
    with pytest.raises((Enough, ExceptionGroup)) as ended:
        await run_on_a_directory(section, tmp_path, pool=Pool(), serve=serve)
    error = ended.value
    while isinstance(error, ExceptionGroup):
        (error,) = error.exceptions
    assert isinstance(error, Enough)


@pytest.mark.slow
async def test_the_first_program_of_the_schedules_page(tmp_path: Path) -> None:
    def send_report(customer: str, until: float) -> None:
        raise Enough(customer, until)

    program = blocks(ROOT / "docs/guides/schedules.md", "python")[0]
    program = program.replace("postgresql://app@db.internal/app", f"local://{tmp_path}/e")
    program = program.replace('cron="0 3 * * *", timezone="Europe/Berlin"', "every=0.5")
    names: dict[str, Any] = {"send_report": send_report, "customers": ["Ann"]}
    with pytest.raises(Enough, match="Ann"):
        await asyncio.to_thread(exec, program, names)
    await names["client"].close_async()


async def run_on_a_directory(section: str, directory: Path, **given: Any) -> None:
    (block,) = SECTIONS[section]
    async with incumbent.Client(directory / "e") as client:
        await asyncio.to_thread(exec, block, {"client": client, **given})


@pytest.mark.slow
async def test_a_standby(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    replica, client = SECTIONS["Standby"]
    with socket.create_server(("127.0.0.1", 0)) as taken:
        here = ("127.0.0.1:7001", f"127.0.0.1:{taken.getsockname()[1]}")
    async with incumbent.connect(f"local://{tmp_path}/e") as cluster:
        serving = asyncio.create_task(run(replica, here, ('"data"', f'"{tmp_path}/data"'), cluster=cluster))
        await run(client, here)
        assert capsys.readouterr().out == "(b'5',)\n"
        serving.cancel()
        await asyncio.wait([serving])


@pytest.mark.slow
def test_the_state_machine_of_the_standby_passes_its_check(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    machine, _, _ = SECTIONS["Standby"][0].partition("await Standby(")
    (tmp_path / "counter_machine.py").write_text(machine)
    monkeypatch.syspath_prepend(tmp_path)
    (call,) = re.findall(r"`(check_state_machine\(.*?\))`", (ROOT / "docs/guides/recipes.md").read_text())
    counter = import_module("counter_machine").Counter
    eval(call, {"Counter": counter, "check_state_machine": check_state_machine})


@pytest.mark.slow
async def test_a_cache(tmp_path: Path) -> None:
    async def look_up(key: bytes) -> bytes:
        return key.upper()

    async def serve_requests(ring: CacheRing, answer: Callable[..., Awaitable[bytes]]) -> None:
        async with aclosing(ring.views()) as views:
            await anext(views)
        while not ring.view.version:
            await asyncio.sleep(0.01)
        assert await answer(ring, b"key") == b"KEY"

    await run_on_a_directory("Cache", tmp_path, look_up=look_up, serve_requests=serve_requests)


@pytest.mark.slow
async def test_partitions(tmp_path: Path) -> None:
    led = set[int]()

    def start_serving(partitions: Sequence[int], epoch: int) -> None:
        assert epoch > 0
        led.update(partitions)
        if len(led) == 12:
            raise Enough

    (block,) = SECTIONS["Partitions"]
    async with AsyncExitStack() as stack:
        with pytest.raises(ExceptionGroup) as ended:
            async with asyncio.TaskGroup() as nodes:
                for name in "abc":
                    cluster = await stack.enter_async_context(incumbent.connect(f"local://{tmp_path}/e"))
                    example = run(
                        block, ('node="a"', f'node="{name}"'), cluster=cluster, start_serving=start_serving
                    )
                    nodes.create_task(example)
        assert ended.group_contains(Enough)
