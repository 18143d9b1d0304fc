"""The guides' worker and FastAPI application, in two copies each, through deployments and hangs."""

import os
import re
import signal
from collections import defaultdict
from contextlib import ExitStack
from itertools import pairwise
from typing import NamedTuple
from urllib.request import urlopen

import pytest

import incumbent
from tests.contrib.other_packages import UVICORN_STANDARD
from tests.contrib.server import PATIENCE_S, SRC, Server
from tests.examples import ROOT, blocks, programs
from tests.guardian.harness import wait_until
from tests.servers.postgres import postgres
from tests.surroundings.programs import installed

pytestmark = [pytest.mark.slow, pytest.mark.linux]

TTL_S = 6
PROGRESS_S = 3
JOB = """
    import asyncio, time
    def report(event):
        os.write(1, f"RUN {term.election} {tick.at} {event} {os.getpid()} {time.time()}\\n".encode())
    report("started")
    if os.path.exists(f"hang-{os.getpid()}"):
        time.sleep(999)
    await asyncio.sleep(0.7)
    report("finished")
"""
DEADLOCK = """
@app.get("/deadlock")
async def deadlock():
    import asyncio, time
    while is_running:
        await asyncio.sleep(0.01)
    time.sleep(999)
"""


def replace(text, pattern, new):
    result, count = re.subn(pattern, lambda _: new, text)
    assert count, pattern
    return result


def with_job(program, options='missed="run_all"'):
    """Every job runs each second for 0.7 s, so most deployments find one running."""
    program = replace(program, r"\n    print\(.*", JOB)
    return replace(program, r'every="\w+"', f'every="1s", {options}')


(JOBS,) = programs(ROOT / "docs/guides/schedules.md")
WORKER = "import os\n" + replace(JOBS.text, r'Path.home\(\) / "election"', 'os.environ["INCUMBENT_URL"]')
SHOP = blocks(ROOT / "docs/frameworks/fastapi.md", "python")[0]
COMMANDS = {"worker": ("main",), "fastapi": ("uvicorn", "--port=0", "main:app")}
PROGRAMS = {"worker": WORKER, "fastapi": SHOP}
EXIT_CODE = -signal.SIGTERM  # both end themselves with the signal
NAMES = {
    "worker": ["schedule/clean-up", "schedule/invoices", "schedule/report"],
    "fastapi": ["schedule/clean-up"],
}


class Event(NamedTuple):
    election: str
    tick: float
    kind: str
    pid: int
    at: float


def events_of(server):
    found = re.findall(r"RUN (\S+) (\S+) (\S+) (\d+) (\S+)\n", server.log)
    return [Event(name, float(tick), kind, int(pid), float(at)) for name, tick, kind, pid, at in found]


@pytest.fixture
def url():
    with postgres(fsync="off") as database:
        yield database.url()


def new_server(directory, program, url):
    (directory / "main.py").write_text(program)
    path = os.pathsep.join(map(str, [installed(UVICORN_STANDARD), SRC]))
    return Server(directory, PYTHONPATH=path, INCUMBENT_URL=url)


def wait_for_candidates(client, names, count):
    wait_until(
        lambda: all(len(client.election(name).candidates()) == count for name in names), "all have joined"
    )


def started_by(server, pid):
    return [event for event in events_of(server) if event.pid == pid and event.kind == "started"]


@pytest.mark.timeout(300)
@pytest.mark.parametrize("form", PROGRAMS)
def test_ten_deployments_interrupt_and_repeat_no_run(form, url, tmp_path):
    server = new_server(tmp_path, with_job(PROGRAMS[form]), url)
    with ExitStack() as stack, incumbent.Client(url) as client:
        copies = []
        for count in (1, 2):
            copies.append(stack.enter_context(server.running(*COMMANDS[form])))
            wait_for_candidates(client, NAMES[form], count)
        for number in range(10):
            leader = copies[0]
            server.wait(lambda _, pid=leader.pid: started_by(server, pid))
            for old in copies.copy() if number % 2 else reversed(copies.copy()):
                old.terminate()
                assert old.wait(PATIENCE_S) == EXIT_CODE
                copies.remove(old)
                copies.append(stack.enter_context(server.running(*COMMANDS[form])))
                wait_for_candidates(client, NAMES[form], 2)
        events = events_of(server)
    assert "Traceback" not in server.log
    by_name = defaultdict(list)
    for event in events:
        by_name[event.election].append(event)
    assert sorted(by_name) == NAMES[form]
    for runs in by_name.values():
        assert len({event.pid for event in runs}) >= 10
        for before, after in pairwise(runs):
            expected = (before.tick, "finished") if before.kind == "started" else (before.tick + 1, "started")
            assert (after.tick, after.kind) == expected


def seconds_until_replaced(server, leader, follower):
    server.wait(lambda _: started_by(server, follower.pid), within_s=60)
    last = [event for event in events_of(server) if event.pid == leader.pid][-1]
    return started_by(server, follower.pid)[0].at - last.at


@pytest.mark.timing
@pytest.mark.parametrize("form", PROGRAMS)
def test_a_hung_job_is_replaced_within_the_stated_time(form, url, tmp_path):
    program = with_job(PROGRAMS[form], f'ttl={TTL_S}, progress_timeout={PROGRESS_S}, on_stuck="exit"')
    server = new_server(tmp_path, program, url)
    with incumbent.Client(url) as client, server.running(*COMMANDS[form]) as leader:
        wait_for_candidates(client, NAMES[form], 1)
        with server.running(*COMMANDS[form]) as follower:
            wait_for_candidates(client, NAMES[form], 2)
            (tmp_path / f"hang-{leader.pid}").touch()
            assert leader.wait(PATIENCE_S) == 75
            stated_s = PROGRESS_S + TTL_S / 6 + 1
            assert PROGRESS_S <= seconds_until_replaced(server, leader, follower) < stated_s + 2


@pytest.mark.timing
def test_a_worker_whose_loop_deadlocks_between_runs_is_replaced_within_the_stated_time(url, tmp_path):
    program = with_job(SHOP, f"ttl={TTL_S}") + DEADLOCK
    program = replace(program, r"\n    report\(.started.\)", '\n    is_running.append(1); report("started")')
    program = replace(program, r"\n    report\(.finished.\)", '\n    is_running.clear(); report("finished")')
    server = new_server(tmp_path, "is_running = []\n" + program, url)
    with incumbent.Client(url) as client, server.running(*COMMANDS["fastapi"]) as leader:
        server.wait(lambda _: "Uvicorn running" in server.log and started_by(server, leader.pid))
        address = re.search(r"running on (\S+)", server.log)[1]
        with server.running(*COMMANDS["fastapi"]) as follower:
            wait_for_candidates(client, NAMES["fastapi"], 2)
            with pytest.raises(TimeoutError):
                urlopen(f"{address}/deadlock", timeout=1)
            assert TTL_S <= seconds_until_replaced(server, leader, follower) < TTL_S + 1 + 2
            assert leader.poll() is None
    assert re.search(r"loop_stall: the event loop of thread 'MainThread' .* task .*run_asgi", server.log)
