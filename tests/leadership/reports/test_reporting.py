"""What the history and the explanations report about failures, hangs and drained hosts."""

import asyncio
import socket
import sys
from contextlib import suppress

import pytest

import incumbent
import incumbent.blocking
from incumbent.engines.api import MEMBER_VALUE_BYTES_MAX, CellWrite, Entry, Roster
from incumbent.leadership.reports.summary import summary_of
from incumbent.leadership.results import ResultCode
from incumbent.leadership.state.history import (
    HISTORY_CELL,
    Record,
    Watched,
    as_told,
    encode,
    is_open,
    read,
    with_end,
    with_start,
)
from tests.leadership.lab import until
from tests.leadership.team import team
from tests.run.hosts import hosts_in, until_written
from tests.run.hosts import until as wait_until
from tests.sim.loop import simulate

MINUTE = 60_000


@pytest.mark.parametrize(
    ("raised", "error", "problem"),
    [
        (None, None, None),
        (ValueError("secret"), "ValueError", "failed"),
        (ExceptionGroup("", [KeyError()]), "KeyError", "failed"),
        (SystemExit(3), "exit code 3", "failed"),
        (KeyboardInterrupt(), None, "no_candidates"),
    ],
)
@pytest.mark.parametrize("form", ["block", "run"])
@pytest.mark.parametrize("one_off", [False, True])
def test_how_blocking_work_ended(tmp_path, one_off, form, raised, error, problem):
    def work(_):
        if raised:
            raise raised

    with incumbent.blocking.connect(tmp_path) as cluster, suppress(type(raised) if raised else ()):
        if form == "run":
            cluster.election("e", one_off=one_off).run(work)
        else:
            with cluster.election("e", one_off=one_off).campaign() as term:
                work(term)
    with incumbent.blocking.connect(tmp_path) as cluster:
        (record,) = cluster.election("e").operations.history()
        (summary,) = cluster.elections()
    assert (record.reason, record.error, record.finished) == ("body_ended", error, raised is None)
    assert (summary.problem and summary.problem.code) == (problem if one_off or raised else "no_candidates")


@pytest.mark.slow
@pytest.mark.parametrize(("code", "error", "problem"), [(0, None, None), (3, "exit code 3", "failed")])
def test_a_cron_jobs_exit_code(tmp_path, code, error, problem):
    with hosts_in(tmp_path) as hosts:
        assert hosts.run(sys.executable, "-c", f"exit({code})", options=("--once-per", "1d"))[0] == code
        with incumbent.blocking.connect(hosts.url) as cluster:
            (summary,) = cluster.elections()
    assert (summary.jobs[0].error, summary.problem and summary.problem.code) == (error, problem)


@pytest.mark.slow
@pytest.mark.parametrize("how", ["sigterm", "resign"])
def test_an_interrupted_cron_job_is_not_idle(tmp_path, how):
    with hosts_in(tmp_path) as hosts, incumbent.blocking.connect(hosts.url) as cluster:
        started = tmp_path / "started"
        process = hosts.start("sh", "-c", f"echo x >{started}; exec sleep 60", options=("--once-per", "1d"))
        until_written(started)
        if how == "sigterm":
            process.terminate()
        else:
            cluster.election("e").operations.resign()
        process.wait(60)
        (summary,) = cluster.elections()
    assert summary.problem.code == "failed"


@pytest.mark.slow
@pytest.mark.parametrize("code", [0, 3])
def test_a_restarted_commands_exit_code_outlives_its_term(tmp_path, code):
    with hosts_in(tmp_path) as hosts, incumbent.blocking.connect(hosts.url) as cluster:
        operations = cluster.election("e").operations
        hosts.start("sh", "-c", f"exit {code}", options=("--restart",))
        wait_until(lambda: any(record.restarts for record in operations.history()), "a restart")
        operations.drain(socket.gethostname())
        wait_until(lambda: operations.history()[0].reason, "the end of the term")
        record = operations.history()[0]
    assert (record.restart_error, record.error) == (f"exit code {code}", None)


@pytest.mark.parametrize("how", ["killed", "evicted"])
def test_a_hung_term_keeps_its_end(how):
    records = with_end(with_start((), 1, "a", 0), 1, "resigned", 1000, is_running=True)
    assert as_told(records, 2000) == (Record(1, "a", 0, 1000, "resigned", outlasted=True),)
    assert with_end(records, 1, "resigned", 1000, is_running=True) == records, "a write may be repeated"
    if how == "evicted":
        records = with_end(records, 1, "evicted", 59_990)
    old, new = as_told(with_start(records, 2, "b", 60_000), 10**6)
    assert (old, new.gap_ms) == (Record(1, "a", 0, 1000, "resigned", outlasted=True), 59_000)


async def test_drain_works_although_the_history_is_unreadable(tmp_path):
    async with incumbent.connect(tmp_path) as cluster:
        await cluster.engine.write_cells("e", [CellWrite(HISTORY_CELL, b"?", 0)], None)
        operations = cluster.election("e").operations
        assert (await operations.drain("a")).ok
        assert (await operations.control()).drained == ("a",)


@pytest.mark.parametrize(("watched_ms", "after_ms"), [(60_000, 91_000), (8000, 0)])
def test_an_unreported_end_is_a_range(watched_ms, after_ms):
    records = with_start((), 1, "a", 0, ttl_ms=5000)
    old, new = as_told(with_start(records, 2, "b", 100_000, watched={1: Watched(watched_ms, 4000)}), 10**6)
    assert (old.ended_after_ms, old.ended_ms) == (after_ms, 100_000)
    assert (new.gap_ms, new.gap_max_ms) == (None, 100_000 - after_ms)


def test_a_late_end_from_an_earlier_release_is_not_an_overlap():
    old, new = as_told((Record(1, "a", 0, 16_000, "expired"), Record(2, "b", 10_000, gap_ms=0)), 10**6)
    assert (old.ended_after_ms, old.ended_ms, new.gap_ms) == (0, 10_000, None)


@pytest.mark.parametrize(
    ("failures", "now_ms", "problem"), [(2, 4000, None), (3, 4000, "failing"), (3, 2 * MINUTE, None)]
)
@pytest.mark.parametrize("within_term", [False, True])
def test_repeated_failures_are_a_problem_until_the_work_recovers(within_term, failures, now_ms, problem):
    records = [Record(n, "a", n * 1000, n * 1000 + 500, "body_ended", error="E") for n in range(failures)]
    records.append(Record(9, "a", 3000))
    if within_term:
        records = [Record(9, "a", 0, restart_error="exit code 1", restarts=failures, restarted_ms=3000)]
    roster = Roster(1, (Entry("m", 9, b"a", ours=True),), 9)
    summary = summary_of("e", roster, (), {HISTORY_CELL: encode(tuple(records))}, now_ms)
    assert (summary.problem and summary.problem.code) == problem


def test_work_that_outlasts_its_term_is_not_the_leader():
    async def story(sim):
        released = asyncio.Event()

        async def hangs(_):
            while not released.is_set():
                with suppress(asyncio.CancelledError):
                    await released.wait()

        async with team(sim) as them:
            await them.add("a", body=hangs)
            operations = (await them.add("b")).operations
            await until(lambda: them.leading == ["a"])
            try:
                assert (await operations.resign()).code is ResultCode.NOT_YET
                assert (await operations.present()).leader is None
                assert (await operations.why())[0].code == "stuck"
                assert (await operations.evict("a")).code is ResultCode.NOT_YET
                assert them.leaders == ["a"], "only force removes a member whose work still runs"
                assert (await operations.evict("a", force=True)).ok
                await until(lambda: them.leading == ["b"])
            finally:
                released.set()

    simulate(story, seed=1)


def test_evict_spares_hung_work_whose_end_could_not_be_published():
    async def story(sim):
        released = asyncio.Event()

        async def hangs(_):
            while not released.is_set():
                with suppress(asyncio.CancelledError):
                    await released.wait()

        async with team(sim) as them:
            election = await them.add("a", body=hangs)
            operations = (await them.add("b")).operations
            await until(lambda: them.leading == ["a"])
            try:
                await election.proclaim(bytes(MEMBER_VALUE_BYTES_MAX - 2))  # leaves no room for the end
                await operations.drain("a")
                await asyncio.sleep(2)
                assert (await operations.evict("a")).code is ResultCode.NOT_YET
                assert them.leaders == ["a"]
                # The `evict` of 0.4.0 would remove a member whose record is closed.
                assert is_open(read(them.lab.store.read_cell("e", HISTORY_CELL)), them.terms[0].token)
            finally:
                released.set()

    simulate(story, seed=1)


async def test_why_names_a_drained_host_once_whether_or_not_it_is_in_the_queue(tmp_path):
    async with incumbent.connect(tmp_path) as cluster:
        election = cluster.election("e")

        async def drained():
            return [one.text for one in await election.operations.why() if one.code == "drained"]

        await election.operations.drain(host := socket.gethostname())
        assert await drained() == [f"{host} is drained until you run `incumbent undrain` for it."]
        running = asyncio.create_task(election.run(lambda _: asyncio.sleep(0)))
        while not await election.candidates():
            await asyncio.sleep(0.01)
        assert len(await drained()) == 1
        await election.operations.undrain(host)
        await asyncio.wait_for(running, 60)
        assert await drained() == []


async def test_a_drained_host_stays_drained_after_a_restart(tmp_path, caplog):
    host = socket.gethostname()
    async with incumbent.connect(tmp_path) as cluster:
        with pytest.raises(incumbent.LeadershipLost, match="drained"):
            async with cluster.election("e").campaign():
                await cluster.election("e").operations.drain(host)
                await asyncio.sleep(60)
    assert "no candidate or host" not in caplog.text
    async with incumbent.connect(tmp_path) as cluster:
        election = cluster.election("e")
        running = asyncio.create_task(election.run(lambda _: asyncio.sleep(0)))
        while not (waiting := await election.candidates()):
            await asyncio.sleep(0.01)
        assert (waiting[0].drained, waiting[0].leads) == (True, False)
        assert (await election.operations.undrain(election.candidate)).code is ResultCode.UNABLE
        assert (await election.operations.undrain(host)).ok
        await asyncio.wait_for(running, 60)
        assert (await election.operations.control()).drained == ()
        await election.operations.drain("typo")
    assert "no candidate or host is called typo" in caplog.text
