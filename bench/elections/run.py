"""Measures how soon the next host runs its program when a leader's program, or all of it, is killed.

`incumbent run` stands beside `flock`, `etcdctl lock` and what `consul lock` does. All run in turn, those on etcd with the same server and TTL.

Two "hosts" run the same command, which reports its start. A sample is from right before SIGKILL to the start on the other host, and
includes starting a shell. *command*: the program alone is killed. *all*: the wrapper with its whole process group. *1 s delay*: without
``--fenced``, as `incumbent run` comes.
"""

import os
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from statistics import median
from typing import Any, Final

from tests.servers.etcd import etcd, program

from bench.support.report import case, parser, show

ROOT: Final = Path(__file__).parents[2]
TTL_S: Final = 10
SETTLE_S: Final = 3.0
"""Until the standby has started and waits. A busy machine needs more."""
BEGIN_TIMEOUT_S: Final = 60.0

Wrapper = Callable[[Path], Sequence[str]]
"""The words before the command, for the hosts that share a directory."""


class Relay:
    """The leader and its standby under one wrapper."""

    def __init__(self, wrapper: Wrapper, directory: Path) -> None:
        directory.mkdir()
        self._started = directory / "started"
        self._started.touch()
        script = directory / "program"  # a file: `etcdctl` would take `-c` for its own
        script.write_text(f'echo $$ >> "{self._started}"\nexec sleep 1000\n')
        self._command = [*wrapper(directory), "sh", str(script)]
        self._hosts: list[subprocess.Popen[bytes]] = []

    def pids(self) -> list[int]:
        return [int(line) for line in self._started.read_text().splitlines()]

    def start(self) -> None:
        self._hosts.append(
            subprocess.Popen(
                self._command,
                cwd=ROOT,
                start_new_session=True,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
            )
        )

    def until_started(self, count: int) -> None:
        end_s = time.monotonic() + BEGIN_TIMEOUT_S
        while len(self.pids()) < count:
            if time.monotonic() > end_s:
                raise TimeoutError(f"nothing started: {' '.join(self._command)}")
            time.sleep(0.0005)

    def sample(self, settle_s: float, *, everything: bool) -> float:
        """Milliseconds. The leader is the host whose program started last; afterwards the other one leads."""
        if not self._hosts:
            self.start()
            self.until_started(1)
        self.start()
        time.sleep(settle_s)
        count = len(self.pids())
        leader = self._hosts.pop(0)
        began_s = time.perf_counter()
        if everything:
            os.killpg(leader.pid, signal.SIGKILL)
        else:
            os.kill(self.pids()[-1], signal.SIGKILL)
        self.until_started(count + 1)
        took_ms = 1000 * (time.perf_counter() - began_s)
        leader.wait()
        return took_ms

    def close(self) -> None:
        for host in self._hosts:
            os.killpg(host.pid, signal.SIGKILL)
            host.wait()
        for pid in self.pids():
            try:
                os.kill(pid, signal.SIGKILL)
            except ProcessLookupError:
                continue


def incumbent(url: Callable[[Path], str], *options: str) -> Wrapper:
    call = (sys.executable, "-m", "incumbent", "run", "--quiet", "--ttl", str(TTL_S), *options)
    return lambda directory: (*call, url(directory), directory.name, "--")


def wrappers(endpoint: str) -> Mapping[str, Wrapper]:
    etcd_url, local = (lambda _: f"etcd://{endpoint}"), (lambda directory: f"local://{directory}/elections")
    lock = (str(program("etcdctl")), f"--endpoints={endpoint}", "lock", f"--ttl={TTL_S}", "rival")
    session = (sys.executable, "-m", "bench.support.rivals.session_lock", endpoint, str(TTL_S), "session")
    return {
        "flock": lambda directory: ("flock", str(directory / "lock")),
        "incumbent run, local": incumbent(local, "--fenced"),
        "etcdctl lock": lambda _: lock,
        "session with a TTL, etcd": lambda _: session,
        "incumbent run, etcd": incumbent(etcd_url, "--fenced"),
        "incumbent run, etcd, 1 s delay": incumbent(etcd_url),
    }


def measure(rounds: int, settle_s: float, only: str) -> list[dict[str, Any]]:
    samples: dict[str, list[float]] = {}
    with tempfile.TemporaryDirectory() as name, etcd(Path(name), 1) as server:
        (host, port), *_ = server.clients.values()
        relays = {
            what: Relay(wrapper, Path(name) / f"relay{number}")
            for number, (what, wrapper) in enumerate(wrappers(f"{host}:{port}").items())
            if only in what
        }
        try:
            for _ in range(rounds):
                for everything in (False, True):
                    for what, relay in relays.items():
                        part = "all" if everything else "command"
                        samples.setdefault(f"{part}: {what}", []).append(
                            relay.sample(settle_s, everything=everything)
                        )
        finally:
            for relay in relays.values():
                relay.close()
    return [case(what, found, **against(what, samples)) for what, found in sorted(samples.items())]


def against(what: str, samples: Mapping[str, Sequence[float]]) -> dict[str, float]:
    """The median as a multiple of the rival's on the same ground."""
    part, _, name = what.partition(": ")
    rival = "flock" if name.endswith("local") else "etcdctl lock"
    if not name.startswith("incumbent") or f"{part}: {rival}" not in samples:
        return {}
    return {"of_rival": round(median(samples[what]) / median(samples[f"{part}: {rival}"]), 3)}


def main() -> None:
    options = parser(__doc__)
    options.add_argument("--rounds", type=int, default=10, help="samples of each case (10)")
    options.add_argument("--settle", type=float, default=SETTLE_S, metavar="S", help="wait for a standby (3)")
    options.add_argument("--only", default="", metavar="TEXT", help="rivals with this in their names")
    given = options.parse_args()
    names = list(wrappers(endpoint=""))
    if not any(given.only in name for name in names):
        options.error(f"--only: {given.only!r} is in none of these names: {'; '.join(names)}")
    cases = measure(given.rounds, given.settle, given.only)
    show("run", cases, as_json=given.json)


if __name__ == "__main__":
    main()
