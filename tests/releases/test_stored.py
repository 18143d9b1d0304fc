"""What earlier releases stored on disks opens whole: nothing is lost, and tokens go on rising (`store.py` wrote it)."""

import asyncio
import json
import sqlite3
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

import incumbent
from incumbent.cli import main
from incumbent.errors import StaleToken
from incumbent.fencing import files, sqlite
from tests.net.ports import free_addresses
from tests.releases.trees import RECORDED, releases, untar

ARCHIVES = {version: RECORDED / version / "files.tar.gz" for version in releases()}
ARCHIVES["1dad7c1"] = RECORDED / "files-1dad7c1.tar.gz"  # a commit between 0.1.0 and 0.2.0
ELECTION = "billing"


@pytest.fixture(params=ARCHIVES)
def stored(request: pytest.FixtureRequest, tmp_path: Path) -> Path:
    untar(ARCHIVES[request.param].read_bytes(), tmp_path)
    return tmp_path


async def expect(url: str, contents: dict[str, Any], **options: Any) -> None:
    """The election is as it was left, and the next leader has a higher token."""
    async with incumbent.connect(url, ttl=30, **options) as cluster:
        election = cluster.election(ELECTION, candidate="new", fenced=True)
        history = await election.operations.history()
        assert [record.candidate for record in history][-2:] == contents["leaders"]
        assert str(history[-1].token) == contents["token"]
        assert list((await election.operations.control()).drained) == contents["drained"]
        async with election.campaign() as term:
            assert term.token > int(contents["token"])


def contents_of(stored: Path, part: str) -> dict[str, Any]:
    contents: dict[str, Any] = json.loads((stored / "contents.json").read_text())
    return contents[part]


@pytest.mark.linux
async def test_a_local_directory_and_a_resume_file(stored: Path) -> None:
    """The resume file is another machine's here, so it ends no session; it is read all the same."""
    await expect(f"local://{stored}/local", contents_of(stored, "local"), resume=stored / "resume")


def embedded(directory: Path) -> str:
    _, port = free_addresses("a")["a"]
    return f"cluster://{directory}?cluster=incumbent&node=a&peers=a@127.0.0.1:{port}"


@pytest.mark.slow
async def test_a_voters_disk(stored: Path) -> None:
    """A snapshot, and the log behind it."""
    await expect(embedded(stored / "voter"), contents_of(stored, "voter"))


@pytest.mark.slow
async def test_a_backup(stored: Path) -> None:
    """It was taken when the first two had led."""
    restore = [
        "cluster",
        "restore",
        str(stored / "backup"),
        "--node",
        "a",
        "--data-dir",
        str(stored / "restored"),
    ]
    assert await asyncio.to_thread(main, restore) == 0
    async with incumbent.connect(embedded(stored / "restored"), ttl=30) as cluster:
        election = cluster.election(ELECTION, candidate="new", fenced=True)
        assert [record.candidate for record in await election.operations.history()] == ["a", "b"]
        async with election.campaign() as term:
            assert term.token > int(contents_of(stored, "voter")["token"])


def test_fences(stored: Path) -> None:
    with closing(sqlite3.connect(stored / "fence.db", isolation_level=None)) as connection:
        for fence in (sqlite.Fence(connection, ELECTION), files.Fence(stored / "fenced", ELECTION)):
            assert fence.highest() == 8
            for token, holder in ((7, "a"), (8, "other")):
                with pytest.raises(StaleToken):
                    fence.prime(token, holder)
            fence.prime(8, "b")
    assert (stored / "fenced").read_text() == "written"


def test_a_history(stored: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["check", str(stored / "history.jsonl")]) == 0
    assert "verdict: ok" in capsys.readouterr().out
