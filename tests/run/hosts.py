"""Starts `incumbent run` as users do, on one engine for all "hosts" of a test, and looks at what its process tree does."""

import asyncio
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from itertools import pairwise
from pathlib import Path
from typing import Any

from incumbent.engines import registry
from incumbent.run.tree import children, descendants
from incumbent.system.cgroup import own_cgroup
from incumbent.system.process import process_start_ticks
from tests.lines import complete_lines

PATIENCE_S = 30.0
BEAT = (
    "import os, sys, time\n"
    "path, token = sys.argv[1], os.environ['INCUMBENT_TOKEN']\n"
    "while True:\n"
    "    line = f'{token} {os.getpid()} {time.monotonic_ns()}\\n'\n"
    "    fd = os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT)\n"
    "    os.write(fd, line.encode())\n"
    "    os.close(fd)\n"
    "    time.sleep(0.005)\n"
)
"""A program that writes its token every 5 ms."""


def beat(path: Path) -> tuple[str, ...]:
    return sys.executable, "-S", "-c", BEAT, str(path)


NO_CGROUP = ("unshare", "--mount", "sh", "-c", 'mount -o remount,bind,ro "$0" && exec "$@"')
"""Before a command: it cannot write to the cgroups, as in most containers. Needs root."""


def without_cgroup() -> tuple[str, ...]:
    above = own_cgroup()
    assert above is not None
    mounts = [line.split()[4] for line in Path("/proc/self/mountinfo").read_text().splitlines()]
    return *NO_CGROUP, next(str(path) for path in (above, *above.parents) if str(path) in mounts)


class Hosts:
    def __init__(self, directory: Path, before: tuple[str, ...] = ()) -> None:
        self.directory = directory
        self.before = before  # `incumbent run` on each host
        self.kind = ""
        self.python = sys.executable
        self.url = f"local://{directory}/elections"
        self.started: list[subprocess.Popen[bytes]] = []

    def start(
        self, *command: str, options: tuple[str, ...] = (), election: str = "e", **more: Any
    ) -> subprocess.Popen[bytes]:
        """One more host that runs `command` when it leads."""
        call = [
            *self.before,
            self.python,
            "-m",
            "incumbent",
            "run",
            "--fenced",
            *options,
            self.url,
            election,
            "--",
            *command,
        ]
        process = subprocess.Popen(call, **more)
        self.started.append(process)
        return process

    def run(self, *command: str, options: tuple[str, ...] = (), **more: Any) -> tuple[int, str, str]:
        """To its end: the exit code, standard output and standard error."""
        process = self.start(
            *command, options=options, stdout=subprocess.PIPE, stderr=subprocess.PIPE, **more
        )
        out, err = process.communicate(timeout=PATIENCE_S)
        return process.returncode, out.decode(), err.decode()

    def path(self, name: str) -> Path:
        return self.directory / name

    def close(self) -> None:
        for process in self.started:
            below = list(descendants(process.pid)) if process.poll() is None else []
            process.kill()
            process.wait()
            for pipe in (process.stdin, process.stdout, process.stderr):
                if pipe is not None:
                    with suppress(BrokenPipeError):
                        pipe.close()
            until(lambda below=below: not any(map(is_alive, below)), "the tree is dead")


@contextmanager
def hosts_in(directory: Path, before: tuple[str, ...] = ()) -> Iterator[Hosts]:
    hosts = Hosts(directory, before)
    try:
        yield hosts
    finally:
        hosts.close()


def until(holds: Callable[[], object], what: str, within_s: float = PATIENCE_S) -> None:
    end_s = time.monotonic() + within_s
    while not holds():
        assert time.monotonic() < end_s, f"not within {within_s} s: {what}"
        time.sleep(0.01)


def until_written(path: Path) -> str:
    """The text of a file, as soon as it has a whole line."""
    until(lambda: path.exists() and path.read_text().endswith("\n"), f"{path.name} is written")
    return path.read_text()


def is_alive(pid: int) -> bool:
    """Zombies are dead."""
    if process_start_ticks(pid) is None:
        return False
    try:
        return Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()[0] not in (b"Z", b"X")
    except OSError:
        return False


def watchdog_of(supervisor: int) -> int:
    """The pid of the watchdog process of that supervisor."""

    for pid in children(supervisor):
        with suppress(OSError):  # an adopted child was reaped meanwhile
            if b"incumbent.run.watchdog" in Path(f"/proc/{pid}/cmdline").read_bytes():
                return pid
    raise AssertionError("no watchdog runs")


def tokens(path: Path) -> list[int]:
    """The tokens in a file of `BEAT`, in the order in which their programs began. Fails if two programs ever ran at once."""
    spans: dict[int, tuple[int, int]] = {}
    for line in complete_lines(path):
        token, _, at_ns = map(int, line.split())
        first, last = spans.get(token, (at_ns, at_ns))
        spans[token] = min(first, at_ns), max(last, at_ns)
    order = sorted(spans, key=lambda token: spans[token])
    for before, after in pairwise(order):
        assert spans[before][1] < spans[after][0], f"{before} and {after} ran at once"
        assert before < after, "a later term has a higher token"
    return order


def candidates(hosts: Hosts) -> int:
    """How many stand in the election."""

    async def ask() -> int:
        engine = await registry.connect(hosts.url)
        try:
            return len((await engine.roster("e")).members)
        finally:
            await engine.close()

    return asyncio.run(ask())


def as_a_service() -> None:
    """A `preexec_fn`: no terminal and no ignored signals, however the tests were started."""
    os.setsid()
    for number in (signal.SIGHUP, signal.SIGINT, signal.SIGQUIT):
        signal.signal(number, signal.SIG_DFL)


def environment(**changed: str) -> dict[str, str]:
    return {**os.environ, **changed}
