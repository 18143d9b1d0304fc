"""The programs in the framework guides run as pasted."""

import re
import subprocess
import sys
from contextlib import ExitStack

import pytest

from tests.contrib.server import UVICORN, Server
from tests.examples import ROOT, blocks, programs
from tests.servers.redis import redis

GUIDES = ROOT / "docs/frameworks"


def test_the_tests_of_a_leader_pass(tmp_path) -> None:
    for program in programs(GUIDES / "pytest.md"):
        program.save(tmp_path)
    run = [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", str(tmp_path)]
    said = subprocess.run(run, cwd=tmp_path, capture_output=True, text=True, check=False, timeout=50)
    assert said.returncode == 0, said.stdout
    assert "3 passed" in said.stdout


@pytest.mark.slow
def test_one_worker_cleans_up(tmp_path) -> None:
    program = next(programs(GUIDES / "fastapi.md"))
    program.save(tmp_path)
    server = Server(tmp_path)
    with server.running(*UVICORN.split(), "shop:app") as process:
        server.wait(lambda _: server.log.count("cleaning up, with token") > 2)
        serving = server.log
        process.terminate()
        process.wait(20)
    token = re.compile(r"cleaning up, with token (\d+)\n")
    assert len(set(token.findall(serving))) == 1
    # Workers end one after the other, so the last one may take over. The former leader does nothing after that.
    tokens = [int(found) for found in token.findall(server.log)]
    assert tokens == sorted(tokens)


@pytest.mark.slow
def test_one_scheduler_reports(tmp_path) -> None:
    (program,) = programs(GUIDES / "apscheduler.md")
    program.save(tmp_path)
    server = Server(tmp_path)
    with server.running("reports") as one, server.running("reports") as two:
        server.wait(lambda _: server.log.count("sending, with token") > 2)
        assert one.poll() is None
        assert two.poll() is None
        assert len(set(re.findall(r"sending, with token (\d+)\n", server.log))) == 1


@pytest.mark.slow
def test_the_tasks_of_two_beats_are_sent_once(tmp_path) -> None:
    page = GUIDES / "celery.md"
    (program,) = programs(page)
    script = blocks(page, "sh")[0]
    (port,) = re.findall(r"^redis-server .*--port (\d+)", script, flags=re.MULTILINE)
    shown_url = f"redis://127.0.0.1:{port}"
    assert shown_url in program.text
    *beats, worker = re.findall("^(celery .*?)(?: &)?$", script, flags=re.MULTILINE)
    logs = [tmp_path / "one.log", tmp_path / "two.log"]
    server = Server(tmp_path, C_FORCE_ROOT="1")
    with redis(tmp_path, persistent=False) as broker, ExitStack() as stack:
        text = program.text.replace("/tmp/", f"{tmp_path}/")
        (tmp_path / program.name).write_text(text.replace(shown_url, broker.url()))
        for beat, log in zip(beats, logs, strict=True):
            log.touch()
            stack.enter_context(server.running(*beat.split(), "--loglevel=INFO", f"--logfile={log}"))
        stack.enter_context(server.running(*worker.split()))

        def sent() -> list[int]:
            return sorted(log.read_text().count("Sending due task report") for log in logs)

        server.wait(lambda _: all(re.search("on standby|Sending due", log.read_text()) for log in logs))
        before = sum(sent())
        server.wait(lambda _: server.log.count("reporting") > before + 3)
        reported = server.log.count("reporting")
        by_standby, by_leader = sent()
    assert by_standby == 0
    assert reported <= by_leader
