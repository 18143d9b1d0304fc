"""The commands of docs/operations/recovery.md move an application between engines."""

import asyncio
import re
import shlex
import shutil
import time

import pytest

import incumbent
from incumbent.engines import registry
from incumbent.engines.api import Waiting
from incumbent.engines.local.boot import Boot
from incumbent.engines.local.engine import LocalEngine
from incumbent.errors import IncarnationChanged, InvalidInput, Unsupported
from incumbent.recipes.sequence import Sequence
from tests.cli.operating import command, new_token
from tests.engines.cluster.test_recovery import url_of
from tests.engines.leading import lead, opened
from tests.examples import ROOT
from tests.recipes.partition_logs.nodes import assert_lines, fill, running
from tests.releases.trees import unpack
from tests.servers.every import EVERY
from tests.voter.cluster import cluster, until

PAGE = ROOT / "docs/operations/recovery.md"


async def move(old, new):
    _, steps = PAGE.read_text().split("## Moving to another engine\n")
    pause, read, check, bump = re.findall(r"\$ incumbent (.*)", steps)
    values = {"OLD_URL": old, "NEW_URL": new}

    async def step(line):
        return await command(*(values.get(word, word) for word in shlex.split(line)))

    async def forgotten():
        async with before.election("jobs").campaign():
            pytest.fail("a process leads on the old engine")

    async with incumbent.connect(old, ttl=9, guardian=False) as before, asyncio.TaskGroup() as tasks:
        async with before.election("jobs", candidate="old-leader").campaign() as last:
            number = await Sequence(before, "jobs", "ids", use_clock=False).next(last)
            await step(pause)
            waiting = tasks.create_task(forgotten())
            values["TOKEN"] = re.search(r"token\D+(\d+)", await step(read))[1]
            assert "old-leader" in await step(check)
        assert "old-leader" not in await step(check)
        await step(bump)
        await command("resume", new, "jobs", code=None)  # an earlier move may have paused it
        async with (
            incumbent.connect(new, ttl=9, guardian=False) as after,
            after.election("jobs").campaign() as first,
        ):
            assert first.token > await new_token(old)
            assert first.token > last.token
            assert await Sequence(after, "jobs", "ids", use_clock=False).next(first) > number
        waiting.cancel()


@pytest.mark.slow
@pytest.mark.timeout(180)
@pytest.mark.parametrize(
    "engine", [one if one == "cluster" else pytest.param(one, marks=pytest.mark.long) for one in EVERY]
)
def test_tokens_rise_over_a_move_to_an_engine_and_back(engine, tmp_path):
    """All that passes between two engines is one token, so each is tried as the source and as the target."""
    directory = f"local://{tmp_path}/directory"
    asyncio.run(registry.bump(directory, above=1 << 56))
    with EVERY[engine](tmp_path) as url:
        asyncio.run(move(directory, url))
        asyncio.run(move(url, directory))


@pytest.mark.slow
@pytest.mark.parametrize("engine", ["local", "cluster"])
async def test_a_bump_renews_a_running_leaders_token_and_lets_nobody_pass_a_holder(engine, tmp_path, caplog):
    tokens = []

    async def work(term):
        tokens.append(term.token)
        await asyncio.Event().wait()

    async with cluster(tmp_path, "a") as one:
        url = url_of(one) if engine == "cluster" else f"local://{tmp_path}/directory"
        async with (
            incumbent.connect(url, ttl=2, guardian=False) as client,
            opened(url) as other,
            asyncio.TaskGroup() as tasks,
        ):
            leading = tasks.create_task(client.election("e").run(work))
            await lead(other, "held")
            await until(lambda: tokens)
            await command("engine", "bump", url, "--above", 5)
            member = await other.join(await other.open_session(60, "next"), "held", "r", b"")
            assert isinstance(await other.claim(member), Waiting)
            await until(lambda: tokens[-1] > 1 << 56, 20)
            leading.cancel()
    assert "run `incumbent engine bump" not in caplog.text


@pytest.mark.slow
@pytest.mark.parametrize("engine", ["redis", "postgresql", pytest.param("mysql", marks=pytest.mark.long)])
async def test_a_leader_whose_term_a_bump_has_ended_does_not_recommend_another(engine, tmp_path, caplog):
    tokens = []

    async def work(term):
        tokens.append(term.token)
        await asyncio.Event().wait()

    with EVERY[engine](tmp_path) as url:
        async with incumbent.connect(url, ttl=9, guardian=False) as client, asyncio.TaskGroup() as tasks:
            leading = tasks.create_task(client.election("e").run(work))
            await until(lambda: tokens)
            await command("engine", "bump", url)
            await command("pause", url, "e")  # wakes the leader before its next renewal
            await command("resume", url, "e")
            await until(lambda: tokens[-1] > 1 << 56, 30)
            leading.cancel()
    assert "run `incumbent engine bump" not in caplog.text


async def test_a_bumped_directory_continues_from_the_clock_after_a_reboot(tmp_path, close_later, monkeypatch):
    await registry.bump(f"local://{tmp_path}", above=1)
    monkeypatch.setattr("incumbent.engines.local.directory._floors", {})
    rebooted_us = time.time_ns() // 1000
    _, claimed = await lead(close_later(await LocalEngine.open(tmp_path, boot=Boot("next", ""))))
    assert claimed.token > (1 << 56) + rebooted_us


async def test_a_bumped_directory_that_a_running_process_recreates_continues_from_the_clock(tmp_path):
    """Other processes may have had higher tokens than the last one that this process saw."""
    url = f"local://{tmp_path}/directory"
    await registry.bump(url, above=1)
    await new_token(url)
    shutil.rmtree(tmp_path / "directory")
    deleted_us = time.time_ns() // 1000
    assert await new_token(url) > (1 << 56) + deleted_us


async def test_a_candidate_that_waited_during_a_local_bump_does_not_lead_with_its_old_token(tmp_path):
    async with opened(url := f"local://{tmp_path}") as engine:
        session, _ = await lead(engine, "jobs")
        waiter = await engine.join(await engine.open_session(60, "next"), "jobs", "r", b"")
        await registry.bump(url, above=1)
        await engine.end_session(session.ref)
        with pytest.raises(IncarnationChanged):
            await engine.claim(waiter)


async def test_a_stored_directory_that_was_bumped_continues_with_higher_tokens(tmp_path):
    stored = unpack(".", "local-bumped-60b30d0", tmp_path)
    url = f"local://{tmp_path}/data"
    assert await new_token(url) > stored["after"] > stored["above"] > stored["before"]
    history = await command("history", url, "g")
    assert str(stored["before"]) in history
    assert str(stored["after"]) in history


@pytest.mark.parametrize("token", ["0", "1e9", "abc", 127 << 56, 1 << 63])
async def test_a_bump_above_an_unusable_token_changes_nothing(tmp_path, token):
    assert "token" in await command("engine", "bump", f"local://{tmp_path}", "--above", token, code=2)
    assert not list(tmp_path.iterdir())


@pytest.mark.slow
async def test_a_directory_at_the_last_incarnation_rejects_a_bump_and_still_works(tmp_path):
    assert await registry.bump(f"local://{tmp_path}", above=126 << 56) == 127
    with pytest.raises(Unsupported, match="highest"):
        await registry.bump(f"local://{tmp_path}", above=1)
    assert await new_token(f"local://{tmp_path}") >> 56 == 127


@pytest.mark.parametrize("path", ["/var/lib/app", "./app", "~/app", "C:\\app"])
async def test_a_path_in_a_string_is_rejected_with_advice_for_the_local_engine(path):
    with pytest.raises(InvalidInput, match=r"local:///.*Path"):
        async with incumbent.connect(path):
            pass


@pytest.mark.slow
@pytest.mark.long
async def test_partition_logs_keep_their_records_over_a_move(tmp_path):
    async with running(tmp_path) as nodes, nodes.client() as client:
        await fill(client, "before")
        await nodes.stop_all()
        nodes.path = tmp_path / "new"
        await registry.bump(f"local://{nodes.path}/engine", await new_token(f"local://{tmp_path}/engine"))
        for name in "abc":
            nodes.start(name, tmp_path / name)
        await fill(client, "after")
        await assert_lines(client, "before", "after")
