"""The same small leader in every surrounding that people use: elected, renewed, lost in time, left, and the process ends."""

import asyncio
import os
import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import pytest

import incumbent
from tests.engines.programs import run
from tests.servers.every import EVERY as ENGINES
from tests.surroundings.leader import TTL_S
from tests.surroundings.programs import (
    CORE,
    EVERY,
    HERE,
    OTHERS,
    PACKAGES,
    SRC,
    Surrounding,
    installed,
    other_python,
)

PATIENCE_S = 60.0
AT_ONCE = 7
pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]


class Program:
    """One process in its surrounding."""

    def __init__(self, surrounding: Surrounding, directory: Path, python: str) -> None:
        self.url = f"local://{directory}/x"
        self._out = directory / "out"
        self._out.touch()
        packages = surrounding.packages + (() if python == sys.executable else CORE)
        path = [HERE, SRC, *([installed(packages, python)] if packages else [])]
        self._log = directory / "log"
        self._directory = directory
        self._environment = os.environ | {
            "PYTHONPATH": os.pathsep.join(map(str, path)), "URL": self.url, "OUT": str(self._out),
        }  # fmt: skip
        self._command = [python, *(surrounding.command or ("-c", surrounding.program))]

    @contextmanager
    def running(self) -> Iterator[subprocess.Popen[bytes]]:
        with (
            self._log.open("wb") as log,
            subprocess.Popen(
                self._command, cwd=self._directory, env=self._environment, stdout=log, stderr=log
            ) as process,
        ):
            try:
                yield process
            finally:
                process.kill()

    def wait(self, *lines: str) -> None:
        """Until it has said just these."""
        end_s = time.monotonic() + PATIENCE_S
        while (said := self._out.read_text().splitlines()) != list(lines):
            assert said == list(lines)[: len(said)], self.log
            assert time.monotonic() < end_s, self.log
            time.sleep(0.01)

    @property
    def log(self) -> str:
        return self._log.read_text()


async def evict(url: str) -> None:
    async with incumbent.connect(url) as cluster:
        assert (await cluster.election("e").operations.evict("here")).ok


def leads_and_leaves(surrounding: Surrounding, directory: Path, python: str) -> None:
    program = Program(surrounding, directory, python)
    with program.running() as process:
        program.wait("elected", "renewed")
        asyncio.run(evict(program.url))
        began_s = time.monotonic()
        program.wait("elected", "renewed", "lost: evicted", "elected", "left")
        assert time.monotonic() - began_s < 3 * TTL_S
        if not surrounding.ends_by_itself:
            process.terminate()
        assert process.wait(PATIENCE_S) == 0, program.log
    assert "Traceback" not in program.log
    with incumbent.blocking.connect(program.url) as cluster:
        assert cluster.election("e").candidates() == ()


@pytest.fixture(scope="module")
def trials(tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[str, Future[None]]]:
    """Each surrounding's trial, several at a time, since a leader mostly waits."""
    programs = {name: (each, sys.executable) for name, each in EVERY.items()}
    programs |= {f"Python {version}": (EVERY["the main thread"], other_python(version)) for version in OTHERS}
    with ThreadPoolExecutor(AT_ONCE) as threads:
        yield {
            name: threads.submit(leads_and_leaves, surrounding, tmp_path_factory.mktemp("program"), python)
            for name, (surrounding, python) in programs.items()
        }


@pytest.mark.parametrize("surrounding", [*EVERY, *(f"Python {version}" for version in OTHERS)])
def test_a_leader_in(surrounding: str, trials: dict[str, Future[None]]) -> None:
    trials[surrounding].result()


def test_eventlet_is_refused_in_plain_words(tmp_path: Path) -> None:
    """It takes away what ends a term in time."""
    program = "import eventlet; eventlet.monkey_patch(); import leader; leader.lead()"
    refused = Program(Surrounding(program, packages=PACKAGES), tmp_path, sys.executable)
    with refused.running() as process:
        assert process.wait(PATIENCE_S) == 1
    assert "Unsupported: select.poll is missing" in refused.log.splitlines()[-1]


OWN_LOOP = """
import asyncio, sys, threading, incumbent
main, connected = threading.main_thread(), threading.Event()
async def lead(url):
    async with incumbent.connect(url, guardian=False):
        connected.set()
    main.join()
    async with incumbent.connect(url, guardian=False) as cluster:
        async with cluster.election("e").campaign() as term:
            print("leads", term.is_valid)
threading.Thread(target=lambda: asyncio.run(lead(sys.argv[1]))).start()
connected.wait()
"""


@pytest.mark.parametrize("engine", ["cluster", "etcd", "postgresql", "mysql", "redis", "zookeeper"])
def test_an_event_loop_finds_hosts_after_the_main_thread_has_ended(engine: str, tmp_path: Path) -> None:
    """asyncio looks names up on Python's own pool of threads, which ends with the main thread."""
    with ENGINES[engine](tmp_path) as url:
        assert run(OWN_LOOP, url.replace("127.0.0.1", "localhost")) == (0, "leads True\n")
