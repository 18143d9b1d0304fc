"""Exit code 0 means that the work was done, and 75 that this host had nothing to do."""

import subprocess
import sys

import pytest

from tests.run.hosts import candidates, hosts_in, until, until_written
from tests.run.test_starts import CRON
from tests.run.test_stops import finish, start

pytestmark = pytest.mark.slow

INCUMBENT = (sys.executable, "-m", "incumbent")
FINISHES = "trap 'sleep 1; echo finished >> state; exit 0' TERM; echo on > on; while :; do sleep 0.1; done"
STOPS = {
    "sigterm": None,
    "drain": ("drain", "a", "--wait", "30"),
    "handover": ("handover",),
    "resign": ("resign",),
}


@pytest.fixture
def hosts(tmp_path):
    with hosts_in(tmp_path) as hosts:
        yield hosts


@pytest.mark.parametrize("how", STOPS)
def test_job_is_told_and_gets_its_grace_however_the_stop_arrives(hosts, how):
    """The grace after a loss is too short for it."""
    job = start(hosts, FINISHES, *CRON, "--candidate", "a", "--grace", "0.1")
    if how == "handover":
        hosts.start("sleep", "300")
        until(lambda: candidates(hosts) == 2, "a successor waits")
    if STOPS[how] is None:
        job.terminate()
        job.wait(30)
    else:
        verb, *arguments = STOPS[how]
        subprocess.run([*INCUMBENT, verb, hosts.url, "e", *arguments], check=True)
    assert hosts.path("state").read_text() == "finished\n"
    assert finish(job)[0] == 123
    assert hosts.run("echo", "again", options=CRON) == (75, "", "")


@pytest.mark.parametrize("options", [(), ("--restart",)])
def test_service_keeps_its_code_after_sigterm(hosts, options):
    service = start(hosts, "trap 'exit 0' TERM; sleep 300 & echo on > on; wait", *options)
    service.terminate()
    assert finish(service)[0] == 0


@pytest.mark.parametrize(("options", "own", "code"), [(CRON, 0, 123), ((), 0, 123), (CRON, 3, 3)])
def test_stopped_leftovers_are_no_success(hosts, options, own, code):
    assert (
        hosts.run("sh", "-c", f"sleep 300 & exit {own}", options=(*options, "--stop-grace", "0.1"))[0] == code
    )


def test_job_that_fails_with_75_does_not_look_skipped(hosts):
    code, _, errors = hosts.run("sh", "-c", "exit 75", options=CRON)
    assert code == 123
    assert "failed with exit code 75" in errors


def test_due_run_in_a_paused_election_does_not_look_skipped(hosts):
    assert hosts.run("true")[0] == 0
    subprocess.run([*INCUMBENT, "pause", hosts.url, "e"], check=True)
    code, _, errors = hosts.run("true", options=(*CRON, "--wait", "5", "--ttl", "2"))
    assert code == 125
    assert "a run is due but was not started here" in errors


def start_config(hosts, **jobs):
    tables = [
        f'[elections.{name}]\nonce_per = "1d"\ncommand = ["sh", "-c", "{job}"]' for name, job in jobs.items()
    ]
    hosts.path("run.toml").write_text("\n".join([f'url = "{hosts.url}"', *tables]))
    process = subprocess.Popen([*INCUMBENT, "run", "--fenced", "--config", "run.toml"], cwd=hosts.directory)
    hosts.started.append(process)
    return process


def test_skipped_job_of_a_configuration_hides_no_other_result(hosts):
    assert start_config(hosts, a="true").wait(30) == 0
    assert start_config(hosts, a="true").wait(30) == 75
    assert start_config(hosts, a="true", b="exit 3").wait(30) == 3
    assert start_config(hosts, a="true", c="true").wait(30) == 0


def test_stop_of_a_configuration_reports_a_job_that_it_cuts_off(hosts):
    process = start_config(hosts, a="echo on > on; exec sleep 300")
    until_written(hosts.path("on"))
    process.terminate()
    assert process.wait(30) == 123
