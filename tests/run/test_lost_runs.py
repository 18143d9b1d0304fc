"""`incumbent run` reports a run that no host starts, and can limit how long a run takes."""

import asyncio
import subprocess

import pytest

import incumbent
from incumbent.errors import InvalidInput
from incumbent.run.entries import read_entries
from tests.contrib.test_django import SQLITE, exit_code, project
from tests.run.hosts import hosts_in, is_alive, until_written
from tests.run.test_once_per import HOUR, claim, invocation, on_cluster

WITH_LONG_RELEASE_DELAY = """
import runpy
from incumbent.leadership import election
election.RELEASE_DELAY_S = 5.0
runpy.run_module("incumbent", run_name="__main__")
"""
"""The `incumbent` command. The real delay of a second can end before the next process has started."""


def test_host_that_loses_the_race_is_quiet_even_if_the_winner_is_slow(caplog):
    async def scenario(cluster):
        assert await claim(cluster, invocation(cluster, 0))
        async with cluster.election("job", fenced=True).campaign() as term:
            loser = asyncio.create_task(invocation(cluster, HOUR).report_if_lost())
            await asyncio.sleep(3)
            assert await invocation(cluster, HOUR + 1).claim(term)
            assert not await loser

    on_cluster(scenario)
    assert caplog.text == ""


@pytest.mark.parametrize(
    ("holder", "message"),
    [("earlier run", "on a still holds the election"), ("manual run", "no other host has started it")],
)
def test_run_behind_another_holder_is_an_error(holder, message, caplog):
    async def scenario(cluster):
        async with cluster.election("job", candidate="a", fenced=True).campaign() as term:
            if holder == "earlier run":
                assert await invocation(cluster, 0).claim(term)
            assert await invocation(cluster, HOUR).report_if_lost()

    on_cluster(scenario)
    (record,) = caplog.records
    assert record.levelname == "ERROR"
    assert message in record.message


@pytest.mark.slow
@pytest.mark.parametrize("wait", ["0", pytest.param("10", marks=pytest.mark.long)])
def test_quiet_host_reports_a_run_that_is_lost_behind_a_hung_one(wait, tmp_path):
    with hosts_in(tmp_path) as hosts:
        options = ("--once-per", "100ms", "--quiet", "--ttl", "30")
        hosts.start("sh", "-c", f"sleep 0.1; echo >{tmp_path}/started; exec sleep 600", options=options)
        until_written(tmp_path / "started")
        code, out, err = hosts.run("echo", "ran", options=(*options, "--wait", wait))
        assert (code, out, err.count("\n")) == (125, "", 1)
        assert "a run is due but was not started here" in err


@pytest.mark.slow
@pytest.mark.timing  # the election is free five seconds after the kill
def test_run_behind_a_killed_one_does_not_claim_that_it_is_alive(tmp_path):
    with hosts_in(tmp_path) as hosts:
        options = ("--once-per", "100ms", "--quiet")
        unfenced = [hosts.python, "-c", WITH_LONG_RELEASE_DELAY, "run", *options, hosts.url, "e", "--"]
        script = f"sleep 0.1; echo >{tmp_path}/started; exec sleep 600"
        killed = subprocess.Popen([*unfenced, "sh", "-c", script])
        hosts.started.append(killed)
        until_written(tmp_path / "started")
        killed.kill()
        killed.wait()
        code, out, err = hosts.run("echo", "ran", options=options)
        assert (code, out) == (125, "")
        assert "or its process has just died. Use --wait" in err
        assert hosts.run("echo", "ran", options=(*options, "--wait", "20"))[:2] == (0, "ran\n")


@pytest.mark.slow
def test_time_limit_kills_the_tree_and_frees_the_election(tmp_path):
    with hosts_in(tmp_path) as hosts:
        options = ("--quiet", "--stop-grace", "0.1", "--time-limit")
        code, out, err = hosts.run(
            "sh", "-c", "trap '' TERM; sleep 600 & echo $!; wait", options=(*options, "1")
        )
        assert (code, is_alive(int(out))) == (124, False)
        assert "--time-limit of 1 s" in err
        assert hosts.run("sh", "-c", "exit 3", options=(*options, "1h", "--wait", "0")) == (3, "", "")


@pytest.mark.long
def test_time_limit_applies_to_each_restart(tmp_path):
    with hosts_in(tmp_path) as hosts:
        options = ("--quiet", "--restart", "--time-limit", "1")
        host = hosts.start("sh", "-c", "echo $$; exec sleep 600", options=options, stdout=subprocess.PIPE)
        assert len({int(host.stdout.readline()) for _ in range(3)}) == 3


@pytest.mark.long
def test_resignation_logs_its_wait_for_a_hung_command_and_ends_it(tmp_path):
    with hosts_in(tmp_path) as hosts, incumbent.blocking.connect(hosts.url) as cluster:
        script = f"trap '' TERM; echo >{tmp_path}/started; sleep 600"
        options = ("--stop-grace", "0.2", "--ttl", "30")
        host = hosts.start("sh", "-c", script, options=options, stderr=subprocess.PIPE)
        until_written(tmp_path / "started")
        assert cluster.election("e").operations.resign().ok
        assert b"waiting up to 0.2 s for COMMAND to exit" in host.communicate(timeout=30)[1]


def test_time_limit_in_a_configuration_file(tmp_path):
    file = tmp_path / "run.toml"
    file.write_text('[elections.e]\ncommand = ["true"]\ntime_limit = "2h"')
    assert "--time-limit=2h" in read_entries(str(file))["e"].words
    file.write_text('[elections.e]\ncommand = ["true"]\ntime_limit = 0')
    with pytest.raises(InvalidInput, match=r"elections\.e: --time-limit"):
        read_entries(str(file))


@pytest.mark.long
def test_time_limit_of_a_management_command(tmp_path):
    server = project(tmp_path, repr(SQLITE))
    line = "django lead --settings settings --time-limit 100ms --fenced job shell -c"
    assert exit_code(server, *line.split(), "import time; time.sleep(600)") == 124, server.log
