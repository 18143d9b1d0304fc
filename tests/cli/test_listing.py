"""`incumbent list`, `incumbent prune` and `Cluster.elections`."""

import asyncio
import json
import re
import sqlite3
import time
from contextlib import closing

import pytest

import incumbent
import incumbent.blocking
from incumbent.cli import build_parser, main
from incumbent.cli.listing import command as listing
from incumbent.engines.api import CellWrite
from incumbent.engines.local.directory import DATABASE
from incumbent.engines.local.engine import LocalEngine
from incumbent.errors import EngineUnavailable, NotAllowed, Unsupported
from incumbent.leadership.connect import context_of
from incumbent.leadership.state import history
from incumbent.leadership.state.history import HISTORY_CELL, Record
from incumbent.recipes import Lock, Membership, Schedule, Semaphore
from incumbent.run.once_per import OncePer
from tests.releases.processes import background, until

DAY_MS = 86_400_000


@pytest.fixture
async def cluster(tmp_path):
    async with incumbent.connect(tmp_path, ttl=600) as cluster:
        yield cluster


@pytest.fixture
def run(tmp_path, capsys):
    async def run(command, *words):
        assert await asyncio.to_thread(main, [command, f"local://{tmp_path}", *words, "--timeout", "45"]) == 0
        output = capsys.readouterr().out
        return json.loads(output) if "--json" in words else output

    return run


async def led(cluster, name, days_ago, *, ended=True):
    at_ms = round(time.time() * 1000 - days_ago * DAY_MS)
    record = Record(1, "a", at_ms - 100 * DAY_MS, *((at_ms, "closed") if ended else ()))
    await cluster.engine.write_cells(name, [CellWrite(HISTORY_CELL, history.encode((record,)), None)], None)


async def names(cluster):
    return [one.name for one in await cluster.elections()]


@pytest.mark.slow
async def test_the_pause_of_an_empty_election_is_not_overlooked(cluster, run, tmp_path, capsys):
    await led(cluster, "gone", 1)
    async with cluster.election("jobs").campaign():
        for name, is_empty in (("gone", True), ("jobs", False)):
            words = ["pause", f"local://{tmp_path}", name, "--timeout", "45"]
            assert await asyncio.to_thread(main, words) == 0
            output = capsys.readouterr()
            assert output.out == ("paused\n" if is_empty else "done\n")
            assert (f"{name} has no candidates" in output.err) is is_empty
        assert "paused; There is no leader" in await run("list", "--prefix", "gone")


@pytest.mark.slow
async def test_a_pause_succeeds_if_the_candidates_cannot_be_read(cluster, tmp_path, monkeypatch):
    async def reject(_):
        raise NotAllowed("no permission")

    monkeypatch.setattr(incumbent.Election, "candidates", reject)
    assert await asyncio.to_thread(main, ["pause", f"local://{tmp_path}", "jobs", "--timeout", "45"]) == 0
    assert (await cluster.election("jobs").operations.present()).control.paused


@pytest.mark.slow
async def test_list_shows_leaders_and_problems(cluster, run):
    await led(cluster, "gone\x1b[2J", 1)
    election = cluster.election("jobs", candidate="a")
    async with (
        election.campaign() as term,
        Lock(cluster, "x", holder="h").hold(),
        Membership(cluster, "m", member="b").join(),
    ):
        (record,) = await until(election.operations.history)
        await election.operations.pause(by="ops")
        gone, jobs, lock, members = (await run("list", "--json"))["elections"]
        table = (await run("list")).splitlines()
        assert (await run("list", "--prefix", "lock/", "--json"))["elections"] == [lock]
    assert jobs.pop("paused")["by"] == "ops"
    assert jobs == {
        "name": "jobs",
        "kind": "election",
        "leader": "a",
        "token": term.token,
        "token_text": str(term.token),
        "since_ms": record.began_ms,
        "candidates": ["a"],
        "problem": None,
        "jobs": [],
    }
    assert gone["problem"]["code"] == "no_candidates"
    assert (lock["name"], lock["kind"], lock["leader"]) == ("lock/x", "lock", "h")
    assert (members["leader"], members["candidates"], members["problem"]) == (None, ["b"], None)
    assert table[1].startswith("gone\\x1b[2J")
    assert "no candidates" in table[1]
    assert table[2].split()[:4] == ["jobs", "election", "a", str(term.token)]
    assert table[2].endswith("paused")


@pytest.mark.slow
async def test_list_shows_the_last_run_of_schedules_and_cron_jobs(cluster, run):
    now, ticks = [1000.0], asyncio.Queue()
    schedule = Schedule(cluster, "s", every=3600, wall=lambda: now[0], candidate="a")
    async with background(schedule.run(lambda tick, _: ticks.put(tick))):
        await until(schedule.last)
        assert "no run yet, overdue since 1970-01-01T01:00:00Z" in await run("list")
        now[0] = 3600.0
        await ticks.get()
        line = r"last run 1970-01-01T01:00:00Z on a succeeded after \d+\.\d s, overdue since 1970-01-01T02:00:00Z"
        async with asyncio.timeout(45):
            while not re.search(line, await run("list")):
                await asyncio.sleep(0.01)
    started = int(time.time())
    async with cluster.election("cron", candidate="b").campaign() as term:
        once = OncePer(context_of(cluster), "cron", period=3600, started=started, wall=time.time)
        assert await once.claim(term)
    ((job,),) = (one.jobs for one in await cluster.elections("cron"))
    assert (job.host, job.next_run_ms, job.overdue) == ("b", (started + 3600) * 1000, False)


@pytest.mark.slow
@pytest.mark.parametrize(("age_s", "is_slow"), [(100, False), (4000, True)])
async def test_list_status_and_why_agree_on_a_running_job(cluster, run, age_s, is_slow):
    tick = round(time.time()) - age_s
    now = [tick - 1]
    schedule = Schedule(
        cluster,
        "s",
        at=lambda after: tick if after < tick else tick + 3600,
        wall=lambda: now[0],
        at_least_once=True,
    )
    async with background(schedule.run(lambda *_: asyncio.Event().wait())):
        await until(schedule.last)
        now[0] = tick

        async def is_running():
            return (await cluster.elections())[0].jobs[0].outcome == "running"

        await until(is_running)
        outputs = [await run("list"), await run("status", "schedule/s"), await run("why", "schedule/s")]
        (earlier,) = await cluster.elections()
        await asyncio.sleep(0.01)
        (later,) = await cluster.elections()
    row = outputs[0].splitlines()[1]
    assert "  warning: The last run" in row if is_slow else row.endswith("  running")
    for output in outputs:
        assert "is running" in output
        assert "overdue" not in output
        assert ("has outlasted the time between two runs" in output) is is_slow
    assert listing._without_running_times(earlier) == listing._without_running_times(later)


@pytest.mark.slow
async def test_list_and_a_dry_run_write_nothing(cluster, run, tmp_path):
    await led(cluster, "e", 30)
    with closing(sqlite3.connect(tmp_path / DATABASE)) as database:
        before = database.execute("PRAGMA data_version").fetchone()
        assert (await run("list", "--json"))["elections"]
        assert (await run("prune", "--json", "--dry-run"))["removed"] == ["e"]
        assert database.execute("PRAGMA data_version").fetchone() == before
        await run("prune")
        assert database.execute("PRAGMA data_version").fetchone() != before


def test_the_blocking_api_lists_too(tmp_path):
    with incumbent.blocking.connect(tmp_path, ttl=600) as cluster, cluster.election("e").campaign() as term:
        assert [(one.name, one.token) for one in cluster.elections("e")] == [("e", term.token)]


async def test_watch_prints_changes_and_outages(cluster, tmp_path, capsys, monkeypatch):
    url, lines = f"local://{tmp_path}", []
    arguments = build_parser().parse_args(
        ["list", "--watch", "--json", "--interval", "1ms", "--timeout", "45"]
    )

    def printed(count):
        lines.extend(map(json.loads, capsys.readouterr().out.splitlines()))
        return len(lines) == count

    async def fail(*_):
        raise EngineUnavailable("down")

    async with background(listing._list(url, arguments)):
        await until(lambda: printed(1))
        await led(cluster, "e", 1)
        await until(lambda: printed(2))
        with monkeypatch.context() as patch:
            patch.setattr(LocalEngine, "roster", fail)
            await until(lambda: printed(3))
        await until(lambda: printed(4))
    assert [line["elections"] and len(line["elections"]) for line in lines] == [[], 1, None, 1]
    assert "down" in lines[2]["error"]


async def test_unreadable_elections_are_left_out(cluster, monkeypatch):
    roster = LocalEngine.roster

    async def guarded(engine, group):
        if group == "secret":
            raise NotAllowed("no")
        return await roster(engine, group)

    for name in ("open", "secret"):
        await led(cluster, name, 1)
    monkeypatch.setattr(LocalEngine, "roster", guarded)
    assert await names(cluster) == ["open"]


async def test_an_engine_that_cannot_list():
    class Minimal: ...

    async with incumbent.connect(engine=Minimal()) as cluster:
        with pytest.raises(Unsupported, match="Minimal cannot list elections"):
            await cluster.elections()


@pytest.mark.parametrize("command", ["list", "prune"])
def test_a_mistyped_url_creates_nothing(tmp_path, command, capsys):
    assert main([command, f"local://{tmp_path}/typo"]) == 2
    assert "typo" in capsys.readouterr().err
    assert list(tmp_path.iterdir()) == []


@pytest.mark.slow
async def test_prune_removes_only_what_it_was_asked_to(cluster, run, tmp_path):
    for name in ("old", "paused", "drained", "resumed", "data", "busy", "partitions"):
        await led(cluster, name, 30)
    await led(cluster, "recent", 1)
    await led(cluster, "crashed", 30, ended=False)
    await led(cluster, "lock/crashed", 30, ended=False)
    for name in ("paused", "resumed"):
        await cluster.election(name).operations.pause()
    await cluster.election("resumed").operations.resume()
    await cluster.election("drained").operations.drain("a")
    for name in ("data", "partitions"):
        await cluster.engine.write_cells(name, [CellWrite("own", b"x", None)], None)

    async def removed(*words):
        return (await run("prune", "--json", *words))["removed"]

    async with cluster.election("busy").campaign() as term, Membership(cluster, "partitions").join():
        before = await names(cluster)
        assert await run("prune", "--json", "--dry-run") == {
            "dry_run": True,
            "removed": ["lock/crashed", "old", "resumed"],
            "kept": {"in_use": 2, "recent": 2, "settings": 2, "data": 2},
        }
        assert await names(cluster) == before
        assert await removed("--prefix", "lock/") == ["lock/crashed"]
        assert "removed 2 of 10 elections\nkept 2: with data" in await run("prune")
        assert await removed("--older-than", "12h", "--include-settings") == ["drained", "recent"]
        assert await removed("--older-than", "0") == ["crashed"]
        assert await removed("--older-than", "0", "--include-settings") == ["paused"]
        assert await asyncio.to_thread(main, ["prune", f"local://{tmp_path}", "--include-data"]) == 2
        assert await removed("--include-data", "--prefix", "partitions") == []
        assert await removed("--include-data", "--prefix", "data") == ["data"]
        assert await names(cluster) == ["busy", "membership/partitions", "partitions"]
        assert term.is_valid


@pytest.mark.slow
@pytest.mark.parametrize("change", ["pause", "join"])
async def test_prune_keeps_an_election_that_changes_while_it_is_examined(cluster, run, monkeypatch, change):
    await led(cluster, "e", 30)
    operations, loop, prune_group = (
        cluster.election("e").operations,
        asyncio.get_running_loop(),
        LocalEngine.prune_group,
    )
    await operations.drain("a")
    await operations.undrain("a")
    session = await cluster.engine.open_session(600, "a" * 32)

    async def late(engine, *arguments):
        act = operations.pause() if change == "pause" else cluster.engine.join(session, "e", "b" * 32, b"a")
        await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(act, loop))
        return await prune_group(engine, *arguments)

    monkeypatch.setattr(LocalEngine, "prune_group", late)
    assert (await run("prune", "--json"))["kept"]["in_use"] == 1
    assert await operations.history()


@pytest.mark.slow
async def test_prune_keeps_the_size_of_a_semaphore_while_a_slot_is_held(cluster, run):
    words = ("prune", "--json", "--older-than", "0", "--include-data", "--prefix", "semaphore/s/queue")
    async with Semaphore(cluster, "s", 2).hold():
        assert (await run(*words))["kept"]["in_use"] == 1
    assert (await run(*words))["removed"] == ["semaphore/s/queue"]
