"""A run of `--once-per` that was recorded but never began is due again. One that may have begun is not."""

import asyncio
import subprocess
import sys
from contextlib import suppress

import pytest

import incumbent.blocking
from incumbent.errors import VersionConflict
from incumbent.run.once_per import CELL
from tests.examples import ROOT
from tests.run.hosts import candidates, environment, hosts_in, until, until_written
from tests.run.test_once_per import HOUR, claim, invocation, on_cluster
from tests.run.test_starts import CRON, script
from tests.run.test_stops import finish, resign, start
from tests.servers.every import EVERY
from tests.servers.postgres import postgres

PIPES = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, "text": True}


@pytest.fixture
def hosts(tmp_path):
    with hosts_in(tmp_path) as hosts:
        yield hosts


def start_stalled(hosts, how, *options, **more):
    """Start a job that prints `ran`, and return once the write of its record has stalled."""
    stalled = hosts.path("stalled")
    stalled.unlink(missing_ok=True)
    wrapper = [sys.executable, "-m", "tests.run.stalling", how, stalled]
    call = [*wrapper, "run", "--fenced", *CRON, *options, hosts.url, "e", "--", "echo", "ran"]
    process = subprocess.Popen(call, cwd=ROOT, **PIPES, **more)
    hosts.started.append(process)
    until_written(stalled)
    return process


def result(process):
    out = process.communicate(timeout=60)[0]
    return process.returncode, out


def operate(hosts, verb, *arguments):
    with incumbent.blocking.connect(hosts.url) as cluster:
        assert getattr(cluster.election("e").operations, verb)(*arguments).ok


@pytest.mark.parametrize("has_run_before", [False, True])
def test_withdrawal_makes_only_its_own_period_due(has_run_before):
    async def scenario(cluster):
        if has_run_before:
            assert await claim(cluster, invocation(cluster, 0))
        once = invocation(cluster, HOUR)
        assert await claim(cluster, once)
        assert not await invocation(cluster, HOUR + 20 * 60).is_due()  # this rewrites the record
        await once.withdraw()
        assert await invocation(cluster, 1).is_due() is not has_run_before
        assert await claim(cluster, invocation(cluster, HOUR + 1))

    on_cluster(scenario)


def test_withdrawal_keeps_a_later_run():
    async def scenario(cluster):
        once = invocation(cluster, 0)
        assert await claim(cluster, once)
        assert await claim(cluster, invocation(cluster, HOUR))
        await once.withdraw()
        assert not await invocation(cluster, HOUR + 1).is_due()

    on_cluster(scenario)


def test_withdrawal_keeps_a_run_that_is_recorded_during_it(monkeypatch):
    async def scenario(cluster):
        once = invocation(cluster, 0)
        assert await claim(cluster, once)
        write_cells = cluster.engine.write_cells

        async def overtaken(group, writes, claimed):
            if writes[0].name == CELL:
                monkeypatch.undo()
                assert await claim(cluster, invocation(cluster, HOUR))
            return await write_cells(group, writes, claimed)

        monkeypatch.setattr(cluster.engine, "write_cells", overtaken)
        await once.withdraw()
        assert not await invocation(cluster, HOUR + 1).is_due()

    on_cluster(scenario)


def test_write_that_arrives_after_its_withdrawal_is_rejected(monkeypatch):
    async def scenario(cluster):
        once = invocation(cluster, 0)
        write_cells = cluster.engine.write_cells
        held = []

        async def hold_first(group, writes, claimed):
            if writes[0].name == CELL and not held:
                held.append((group, writes, claimed))
                await asyncio.Event().wait()
            return await write_cells(group, writes, claimed)

        monkeypatch.setattr(cluster.engine, "write_cells", hold_first)
        async with cluster.election("job", fenced=True).campaign() as term:
            with suppress(TimeoutError):
                await asyncio.wait_for(once.claim(term), 1)
            await once.withdraw()
            with pytest.raises(VersionConflict):
                await write_cells(*held[0])
        assert await invocation(cluster, 1).is_due()

    on_cluster(scenario)


def check_retry(hosts, how):
    job = start_stalled(hosts, how)
    resign(hosts)
    assert result(job) == (0, "ran\n")
    assert hosts.run("echo", "again", options=CRON) == (75, "", "")


@pytest.mark.slow
def test_host_whose_term_ends_after_the_record_tries_again(hosts):
    check_retry(hosts, "applied")


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.parametrize("how", ["applied", "late"])
@pytest.mark.parametrize("engine", EVERY)
def test_stalled_record_is_withdrawn_on_every_engine(hosts, engine, how):
    with EVERY[engine](hosts.directory) as hosts.url:
        check_retry(hosts, how)


@pytest.mark.slow
def test_waiting_host_takes_a_run_that_sigterm_has_prevented(hosts):
    job = start_stalled(hosts, "late")
    waiting = hosts.start("echo", "other", options=(*CRON, "--wait", "60"), **PIPES)
    until(lambda: candidates(hosts) == 2, "it waits")
    job.terminate()
    assert (result(job), result(waiting)) == ((143, ""), (0, "other\n"))


@pytest.mark.slow
def test_run_is_due_after_sigterm_between_the_record_and_the_start(hosts):
    job = start_stalled(hosts, "applied")
    job.terminate()
    assert result(job) == (143, "")
    assert hosts.run("echo", "later", options=CRON) == (0, "later\n", "")


@pytest.mark.slow
def test_run_is_due_after_a_failed_start(hosts):
    assert hosts.run(script(hosts.path("job"), b"#!/etc/passwd\n"), options=CRON)[0] == 126
    assert hosts.run("echo", "later", options=CRON) == (0, "later\n", "")


@pytest.mark.slow
def test_retry_ends_when_another_host_has_taken_the_run(hosts):
    job = start_stalled(hosts, "applied", "--candidate", "a")
    operate(hosts, "drain", "a")
    until(lambda: hosts.run("echo", "other", options=CRON)[:2] == (0, "other\n"), "another host runs it")
    assert result(job) == (75, "")


@pytest.mark.slow
def test_retries_have_a_bound_and_leave_the_run_due(hosts):
    job = start_stalled(hosts, "applied", "--candidate", "a", env=environment(RETRY_S_MAX="2"))
    operate(hosts, "drain", "a")
    code, errors = finish(job)
    assert code == 125
    assert "could not be started within 2 s" in errors
    assert hosts.run("echo", "later", options=CRON)[:2] == (0, "later\n")


@pytest.mark.slow
@pytest.mark.long
def test_record_that_cannot_be_withdrawn_is_an_error(hosts):
    code, errors = finish(start_stalled(hosts, "outage", env=environment(RETRY_S_MAX="1")))
    assert code == 125
    assert "COMMAND never began, but its run may stay recorded" in errors


@pytest.mark.slow
@pytest.mark.long
def test_run_survives_a_synchronous_standby_that_is_away_for_longer_than_the_term(hosts):
    """Only the write of the record waits for the standby, and its commit becomes visible when that returns."""
    wrapper = (
        "import sys, asyncio, pathlib\n"
        "from incumbent.cli import main\n"
        "from incumbent.run.once_per import OncePer\n"
        "write = OncePer._write\n"
        "async def after_signal(*arguments):\n"
        "    pathlib.Path('writes').write_text('yes\\n')\n"
        "    while not pathlib.Path('away').exists():\n"
        "        await asyncio.sleep(0.01)\n"
        "    await write(*arguments)\n"
        "OncePer._write = after_signal\n"
        "sys.exit(main(sys.argv[1:]))"
    )

    def require_standby(server, name):
        server.ask(f"ALTER SYSTEM SET synchronous_standby_names = '{name}'")
        server.ask("SELECT pg_reload_conf()")
        until(lambda: name in str(server.ask("SHOW synchronous_standby_names")), "it is reloaded")

    with postgres() as server, hosts.path("log").open("w") as log:
        hosts.url = server.url()
        words = ["run", "--once-per", "1d", "--ttl", "3", hosts.url, "e", "--", "echo", "ran"]
        call = [sys.executable, "-c", wrapper, *words]
        job = subprocess.Popen(call, cwd=hosts.directory, stdout=subprocess.PIPE, stderr=log, text=True)
        hosts.started.append(job)
        until_written(hosts.path("writes"))
        require_standby(server, "away")
        hosts.path("away").touch()
        until(lambda: "is over" in hosts.path("log").read_text(), "the term has ended")
        require_standby(server, "")
        assert result(job) == (0, "ran\n"), hosts.path("log").read_text()
        assert hosts.run("echo", "again", options=CRON) == (75, "", "")


@pytest.mark.slow
def test_run_that_has_begun_is_logged_and_not_repeated(hosts):
    job = start(hosts, "echo on > on; exec sleep 300", *CRON)
    job.kill()
    until(lambda: not candidates(hosts), "the election is free")
    code, out, errors = hosts.run("echo", "again", options=("--once-per", "1d"))
    assert (code, out) == (75, "")
    assert "may be incomplete" in errors
    code, out, errors = hosts.run("echo", "next", options=("--once-per", "1ms", "--quiet"))
    assert (code, out) == (0, "next\n")
    assert "may be incomplete" in errors
    assert hosts.run("true", options=("--once-per", "1ms", "--quiet")) == (0, "", "")
