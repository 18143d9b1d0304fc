"""The examples on the page of recipes run, each on a directory."""

import asyncio
from pathlib import Path
from typing import Any

import pytest

import incumbent
from tests.examples import ROOT, blocks, sections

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
@pytest.mark.parametrize("section", ["Membership"])
async def test_what_goes_on(section: str, tmp_path: Path) -> None:
    with pytest.raises((Enough, ExceptionGroup)) as ended:
        await run_on_a_directory(section, tmp_path, pool=Pool())
    error = ended.value
    while isinstance(error, ExceptionGroup):
        (error,) = error.exceptions
    assert isinstance(error, Enough)


@pytest.mark.slow
async def test_the_first_program_of_the_schedules_page(tmp_path: Path) -> None:
    def send_report(customer: str, until: float) -> None:
        raise SystemExit(customer, until)  # an ordinary exception would only be logged

    program = blocks(ROOT / "docs/guides/schedules.md", "python")[0]
    program = program.replace("postgresql://app@db.internal/app", f"local://{tmp_path}/e")
    program = program.replace('cron="0 3 * * *", timezone="Europe/Berlin"', "every=0.5")
    names: dict[str, Any] = {"send_report": send_report, "customers": ["Ann"]}

    def run() -> None:
        with pytest.raises(SystemExit, match="Ann"):
            exec(program, names)

    await asyncio.to_thread(run)
    await names["client"].close_async()


async def run_on_a_directory(section: str, directory: Path, **given: Any) -> None:
    (block,) = SECTIONS[section]
    async with incumbent.Client(directory / "e") as client:
        await asyncio.to_thread(exec, block, {"client": client, **given})
