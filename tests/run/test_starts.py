"""`incumbent run` starts its program if it can, and otherwise reports why not."""

import errno
import os
import socket
import subprocess

import pytest

from incumbent.run.refusal import missing_interpreter, start_failure
from tests.run.hosts import hosts_in
from tests.servers.redis import redis

CRON = ("--once-per", "1d", "--quiet")


@pytest.fixture
def hosts(tmp_path):
    with hosts_in(tmp_path) as hosts:
        yield hosts


def script(path, content):
    path.parent.mkdir(exist_ok=True)
    path.write_bytes(content)
    path.chmod(0o755)
    return str(path)


@pytest.mark.linux
@pytest.mark.parametrize(
    "content", [b"", b"echo\r\n", b"#!\n", b"#! /bin/sh -e\n", b"#!/bin/sh", b"#!/" + b"x" * 300 + b"\n"]
)
def test_script_that_can_start_has_no_missing_interpreter(content, tmp_path):
    assert missing_interpreter(script(tmp_path / "job", content)) is None


@pytest.mark.linux
@pytest.mark.parametrize(
    ("line", "cause"),
    [
        (b"no-such-php\n", "the interpreter no-such-php of"),
        (b"sh\r\n", "Windows line ends"),
        (b"sh \n", None),
        (b"-S no-such-php\n", None),
        (b"A=b\n", None),
    ],
)
def test_interpreter_behind_env_is_looked_up_if_it_is_a_plain_name(line, cause, tmp_path):
    found = missing_interpreter(script(tmp_path / "job", b"#!/usr/bin/env " + line))
    assert found is None if cause is None else cause in found


@pytest.mark.linux
def test_broken_script_does_not_count_if_a_later_one_on_the_path_works(tmp_path, monkeypatch):
    script(tmp_path / "a" / "job", b"#!/no/such/shell\n")
    monkeypatch.setenv("PATH", f"{tmp_path}/a:{tmp_path}/b")
    assert "/no/such/shell" in missing_interpreter("job")
    script(tmp_path / "b" / "job", b"#!/bin/sh\n")
    assert missing_interpreter("job") is None


@pytest.mark.linux
def test_failed_start_distinguishes_a_removed_file_from_its_loader(tmp_path):
    path = str(tmp_path / "job")
    assert start_failure(path, errno.ENOENT) == (127, f"{path} was not found")
    script(tmp_path / "job", b"\x7fELF")
    assert "dynamic loader" in start_failure(path, errno.ENOENT)[1]


@pytest.mark.slow
def test_interpreter_that_cannot_be_executed_is_reported_with_quiet(hosts):
    job = script(hosts.path("job"), b"#!/etc/passwd\n")
    assert hosts.run(job, options=CRON) == (
        126,
        "",
        f"incumbent: {job} cannot be executed: Permission denied\n",
    )


@pytest.mark.slow
def test_host_without_the_interpreter_leaves_the_period_to_another(hosts):
    job = script(hosts.path("job"), b"#!/no/such/shell\n")
    assert hosts.run(job, options=CRON)[0] == 127
    assert hosts.run("echo", "ran", options=CRON) == (0, "ran\n", "")
    assert hosts.run(job, options=CRON) == (75, "", "")


@pytest.mark.slow
def test_job_with_wait_runs_once_its_engine_has_restarted(hosts):
    with redis(hosts.directory) as server:
        hosts.url = server.url()
        server.kill()
        options = ("--once-per", "1d", "--wait", "10m")
        job = hosts.start("echo", "ran", options=options, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
        assert b"trying again" in job.stderr.readline()
        server.start()
        assert job.communicate(timeout=30)[0] == b"ran\n"
        assert job.returncode == 0


@pytest.mark.slow
@pytest.mark.parametrize(("wait", "message"), [("3", "not elected within 3 s: "), ("0", "[Errno 111]")])
def test_engine_that_stays_down_gives_the_same_exit_code_with_any_wait(hosts, wait, message):
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        hosts.url = f"redis://127.0.0.1:{reserved.getsockname()[1]}?accept=advisory&timeout=0.5"
        code, out, err = hosts.run("echo", "ran", options=("--quiet", "--wait", wait))
    assert (code, out) == (125, "")
    assert message in err


@pytest.mark.slow
@pytest.mark.parametrize(
    ("option", "value", "advice"),
    [("--once-per", "1w", "7d"), ("--time-limit", "1h30m", "90m"), ("--ttl", "long", "5s")],
)
def test_error_about_a_duration_speaks_of_the_command_line(hosts, option, value, advice):
    code, _, err = hosts.run("true", options=(option, value))
    assert code == 125
    assert err.startswith(f"incumbent: {option}: ")
    assert advice in err
    assert "timedelta" not in err


@pytest.mark.slow
@pytest.mark.skipif(os.geteuid() != 0, reason="changing the user needs root")
def test_program_that_drops_root_can_read_the_token_whatever_the_umask_is(hosts):
    command = (
        "setpriv",
        "--reuid=65534",
        "--regid=65534",
        "--clear-groups",
        "sh",
        "-c",
        'cat "$INCUMBENT_TOKEN_FILE"',
    )
    code, out, _ = hosts.run(*command, umask=0o077, env={**os.environ, "TMPDIR": "/tmp"})
    assert code == 0
    assert int(out) > 0
