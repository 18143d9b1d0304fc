"""Kills, stops and ends the leader of a framework again and again, and judges what all leaders did.

python -m tests.contrib.kills jobs --rounds 100
"""

import argparse
import random
import signal
import statistics
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Final

from tests.contrib.judge import Act, acts, faults
from tests.contrib.server import Server, strike

TTL_S: Final = 1.0  # of the programs
BEAT: Final = "celery --app beats beat --loglevel INFO --pidfile= --schedule"
COMMANDS: Final = {
    "web": ["gunicorn --worker-class asgi --workers 3 --bind 127.0.0.1:0 web:app"],
    "jobs": ["jobs"] * 3,
    "beats": [f"{BEAT} one", f"{BEAT} two"],
}
SIGNALS: Final = (signal.SIGKILL, signal.SIGKILL, signal.SIGTERM, signal.SIGSTOP)


class Programs:
    """The programs of one framework. Those that ended are started again at the next call of `keep_running`."""

    def __init__(self, server: Server, commands: list[str], stack: ExitStack) -> None:
        self._server = server
        self._stack = stack
        self._running = dict.fromkeys(range(len(commands)))
        self._commands = commands

    def keep_running(self) -> None:
        for number, process in self._running.items():
            if process is None or process.poll() is not None:
                running = self._server.running(*self._commands[number].split())
                self._running[number] = self._stack.enter_context(running)


def rounds(
    framework: str, count: int, directory: Path, rng: random.Random, *, rest_s: float = 0.5, fenced: str = "1"
) -> Iterator[tuple[str, float]]:
    """Strike the leader `count` times, each at most `rest_s` after it began. Yields each signal, and the seconds until another process acted as the leader."""
    server = Server(directory, FENCED=fenced)
    with ExitStack() as stack:
        programs = Programs(server, COMMANDS[framework], stack)
        programs.keep_running()
        leader: Act = server.next_act()
        for _ in range(count):
            time.sleep(rng.uniform(rest_s / 2, rest_s))
            how = rng.choice(SIGNALS)
            struck_ns = strike(leader.pid, how, 1.5 * TTL_S)
            # A process that was only stopped may lead again, if no other was ready.
            struck = 0 if how is signal.SIGSTOP else leader.pid
            leader = server.next_act(struck_ns, struck, meanwhile=programs.keep_running)
            yield how.name, (leader.at_ns - struck_ns) / 1e9


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("framework", choices=COMMANDS)
    parser.add_argument("--rounds", type=int, default=20)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument(
        "--rest", type=float, default=0.5, help="seconds from a leader's first act to the next strike"
    )
    parser.add_argument("--not-fenced", action="store_true", help="with the release delay")
    parser.add_argument("--log", type=int, default=0, help="show so many characters of the programs' log")
    arguments = parser.parse_args()
    took_s: dict[str, list[float]] = {}
    with tempfile.TemporaryDirectory() as directory:
        struck = rounds(
            arguments.framework,
            arguments.rounds,
            Path(directory),
            random.Random(arguments.seed),
            rest_s=arguments.rest,
            fenced="" if arguments.not_fenced else "1",
        )
        for name, seconds in struck:
            took_s.setdefault(name, []).append(seconds)
        history = acts(Path(directory) / "history")
        log = (Path(directory) / "log").read_text()
    for name, times in sorted(took_s.items()):
        print(f"{name}: {len(times)}, median {statistics.median(times):.3f} s, most {max(times):.3f} s")
    found = faults(history)
    print(f"{len({act.pid for act in history})} leaders, {len(history)} acts, {len(found)} faults")
    print(*found[:20], sep="\n")
    print(log.count("may be lost"), "ticks reported as lost,", log.count("Traceback"), "tracebacks")
    print(log[-arguments.log :] if arguments.log else "")


if __name__ == "__main__":
    main()
