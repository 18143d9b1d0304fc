"""P75, P76: a leader that is the first process of a container leaves at once when it gets a SIGTERM."""

import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from incumbent import blocking

ROOT = Path(__file__).parents[3]
BLOCKING = """
import os, sys, time, incumbent
with incumbent.blocking.connect(sys.argv[1], ttl=60) as cluster, cluster.election("e", fenced=True).campaign() as term:
    print(os.getpid(), flush=True)
    while True:
        term.check()
        time.sleep(0.05)
"""
ASYNC = """
import asyncio, os, sys, incumbent
async def main():
    async with incumbent.connect(sys.argv[1], ttl=60) as cluster, cluster.election("e", fenced=True).campaign():
        print(os.getpid(), flush=True)
        await asyncio.sleep(60)
asyncio.run(main())
"""
HANDLED = """
import os, signal, sys, incumbent
signal.signal(signal.SIGTERM, lambda *_: (print("mine", flush=True), os._exit(7)))
with incumbent.blocking.connect(sys.argv[1], ttl=60):
    print(os.getpid(), flush=True)
    signal.pause()
"""


def start(program: str, url: str) -> subprocess.Popen[str]:
    unshare = shutil.which("unshare")
    command = [
        unshare,
        "--pid",
        "--time",
        "--fork",
        "--kill-child",
        "--mount-proc",
        sys.executable,
        "-c",
        program,
        url,
    ]
    return subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)


def child_of(process: subprocess.Popen[str]) -> int:
    return int(Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text().split()[0])


@pytest.fixture(autouse=True)
def namespaces() -> None:
    if subprocess.run(
        ["unshare", "--pid", "--time", "--fork", "--mount-proc", "true"], capture_output=True, check=False
    ).returncode:
        pytest.skip("this user may make no pid namespace")


@pytest.mark.slow
@pytest.mark.timing
@pytest.mark.parametrize("program", [BLOCKING, ASYNC], ids=["blocking", "async"])
def test_a_first_process_that_is_told_to_end_is_succeeded_at_once(tmp_path: Path, program: str) -> None:
    url = f"local://{tmp_path}/x"
    with start(program, url) as process:
        assert process.stdout is not None
        assert process.stdout.readline() == "1\n"
        began_s = time.monotonic()
        subprocess.run(["kill", str(child_of(process))], check=True)
        with (
            blocking.connect(url, ttl=60) as cluster,
            cluster.election("e", fenced=True).try_campaign(20) as term,
        ):
            assert term is not None
            assert time.monotonic() - began_s < 5  # a second on an idle machine, and no TTL of 60 s
        assert process.wait(10) == 128 + signal.SIGTERM


@pytest.mark.slow
def test_a_handler_of_the_programs_own_stays(tmp_path: Path) -> None:
    with start(HANDLED, f"local://{tmp_path}/x") as process:
        assert process.stdout is not None
        assert process.stdout.readline() == "1\n"
        subprocess.run(["kill", str(child_of(process))], check=True)
        assert process.stdout.read() == "mine\n"
        assert process.wait(10) == 7


FORKS = """
import multiprocessing, os, signal, sys, time, warnings, incumbent
warnings.simplefilter("ignore")
client = incumbent.Client(sys.argv[1])
{before}

def ignores_exits():
    while True:
        try:
            time.sleep(999)
        except BaseException:
            pass

for _ in range(5):
    child = multiprocessing.get_context("fork").Process(target=ignores_exits, daemon=True)
    child.start()
    child.terminate()
    child.join(10)
    print(os.getpid(), child.exitcode, flush=True)
    child.kill()
"""


@pytest.mark.slow
@pytest.mark.parametrize("before", ["", "incumbent.stop_on_sigterm(); incumbent.stop_on_sigterm()"])
def test_a_forked_child_of_a_first_process_inherits_none_of_our_handlers(tmp_path: Path, before: str) -> None:
    with start(FORKS.format(before=before), f"local://{tmp_path}/x") as process:
        assert process.communicate()[0] == f"1 {-signal.SIGTERM}\n" * 5
