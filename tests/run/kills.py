"""Kills, stops and evicts leaders of `incumbent run` in random order, and judges what their programs wrote: never two at once.

    python -m tests.run.kills --faults 300 --seed 7

Three hosts share an election. Each program starts a daemon that leaves its session and ignores SIGTERM; both write the token and the time
every few milliseconds. Two tokens whose times overlap are two leaders.
"""

import argparse
import os
import random
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable
from itertools import pairwise
from pathlib import Path
from typing import Final

from incumbent.run.tree import children
from tests.lines import complete_lines
from tests.run.hosts import Hosts, hosts_in, until, watchdog_of, without_cgroup

TTL_S: Final = 3
WRITERS: Final = """
import os, signal, sys, time
path, host, token = sys.argv[1], sys.argv[2], os.environ["INCUMBENT_TOKEN"]
file = os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT)
if os.fork() == 0:
    os.setsid()
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
while True:
    os.write(file, f"{token} {host} {os.getpid()} {time.clock_gettime_ns(time.CLOCK_BOOTTIME)}\\n".encode())
    time.sleep(0.003)
"""


class Relay:
    """Three hosts, of which each is started again when it has ended."""

    def __init__(self, hosts: Hosts, rng: random.Random) -> None:
        self.hosts = hosts
        self.rng = rng
        self.beats = hosts.path("beats")
        self.beats.touch()
        self.processes: list[subprocess.Popen[bytes] | None] = [None] * 3
        self.stopped: list[int] = []

    def keep_running(self) -> None:
        for host, process in enumerate(self.processes):
            if process is None or process.poll() is not None:
                program = (sys.executable, "-S", "-c", WRITERS, str(self.beats), str(host))
                options = ("--quiet", "--ttl", str(TTL_S), "--stop-grace", "0.5")
                self.processes[host] = self.hosts.start(*program, options=options, start_new_session=True)

    def last(self) -> tuple[int, int]:
        """The last writer: its token and host."""
        with self.beats.open("rb") as file:
            file.seek(max(0, self.beats.stat().st_size - 400))
            _, *whole, _ = ("\n" + file.read().decode()).split("\n")  # the last line may still be written
        token, host, *_ = map(int, whole[-1].split()) if len(whole) > 1 else (0, 0)
        return token, host

    def strike(self, fault: Callable[[Relay, int], None]) -> None:
        """Let the leader fail, and wait until another term has begun."""
        token, host = self.last()
        fault(self, host)
        until(lambda: self.keep_running() or self.last()[0] > token, f"a leader after {fault.__name__}", 90)
        for stopped in self.stopped:
            os.kill(stopped, signal.SIGCONT)
        self.stopped.clear()


def send(pid: int, number: int) -> None:
    try:
        os.kill(pid, number)
    except ProcessLookupError:
        return  # it has ended by itself meanwhile


def supervisor_killed(relay: Relay, host: int) -> None:
    relay.processes[host].kill()


def command_killed(relay: Relay, host: int) -> None:
    send(children(watchdog_of(relay.processes[host].pid))[0], signal.SIGKILL)


def group_killed(relay: Relay, host: int) -> None:
    os.killpg(relay.processes[host].pid, signal.SIGKILL)


def supervisor_terminated(relay: Relay, host: int) -> None:
    relay.processes[host].terminate()


def supervisor_stopped(relay: Relay, host: int) -> None:
    """As a host that is cut off or frozen. It continues when another one leads."""
    relay.processes[host].send_signal(signal.SIGSTOP)
    relay.stopped.append(relay.processes[host].pid)


def watchdog_killed(relay: Relay, host: int) -> None:
    send(watchdog_of(relay.processes[host].pid), signal.SIGKILL)


FAULTS: Final = (
    supervisor_killed, command_killed, group_killed, supervisor_terminated, supervisor_stopped, watchdog_killed,
)  # fmt: skip


def verdict(beats: Path) -> tuple[int, list[str]]:
    """How many terms there were, and what is wrong."""
    spans: dict[int, list[int]] = {}
    for line in complete_lines(beats):
        token, _, _, at_ns = map(int, line.split())
        spans.setdefault(token, []).append(at_ns)
    order = sorted(spans, key=lambda token: min(spans[token]))
    found = []
    for former, latter in pairwise(order):
        overlap_ns = max(spans[former]) - min(spans[latter])
        if overlap_ns >= 0:
            found.append(f"{former} and {latter} led at once for {overlap_ns / 1e6:.1f} ms")
        if former >= latter:
            found.append(f"token {latter} came after {former}")
    return len(order), found


def run(
    directory: Path, faults: int, seed: int, before: tuple[str, ...] = ()
) -> tuple[int, list[str], Counter[str]]:
    rng, done = random.Random(seed), Counter[str]()
    with hosts_in(directory, before) as hosts:
        relay = Relay(hosts, rng)
        relay.keep_running()
        until(lambda: relay.last()[0], "a first leader", 90)
        for _ in range(faults):
            fault = rng.choice(FAULTS)
            time.sleep(rng.uniform(0, 0.2))
            relay.strike(fault)
            done[fault.__name__] += 1
        terms, found = verdict(relay.beats)
    return terms, found, done


def main() -> int:
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("--faults", type=int, default=100)
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--subreaper", action="store_true", help="without cgroups; needs root")
    options = parser.parse_args()
    before = without_cgroup() if options.subreaper else ()
    with tempfile.TemporaryDirectory() as directory:
        terms, found, done = run(Path(directory), options.faults, options.seed, before)
    print(f"seed {options.seed}: {sum(done.values())} faults, {terms} terms: {dict(done)}")
    print("\n".join(found) or "never two at once")
    return bool(found)


if __name__ == "__main__":
    sys.exit(main())
