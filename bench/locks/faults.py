"""Shows what happens to a held lock in a server restart, a stall, a crash and the loss of a host.

Each case has a holder process and one waiter, and all cases run at the same time. The holder's work is neither
cancelled nor fenced, so there are two holders if the waiter enters while that process lives. Times count from the
start of the fault. Each is one sample, and depends on how recently the lease was renewed.

Redis writes every change to disk. redis-py's lock is renewed every second, also after errors, which an application
has to add itself. A host is lost by cutting its relay before the holder is killed. The relay still answers TCP
keepalives, so this can't show an advisory lock with shorter `tcp_keepalives_*` than Linux's default of two hours.
"""

import ctypes
import json
import logging
import os
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Mapping
from contextlib import ExitStack, closing, suppress
from functools import partial
from pathlib import Path
from typing import Any, Final

from bench.support.report import machine, parser, show

LEASE_S: Final = 30
"""The default TTL."""
LONG_TIMEOUT_S: Final = 600
RETRY_S: Final = 0.1
START_S_MAX: Final = 120
SETTLE_S: Final = 8
"""For the waiters to join the queue, and the guardians to start."""
FAULTS: Final = ("restart", "GIL held", "killed", "lost host")
RESTART, GIL, KILLED, LOST_HOST = FAULTS

Report = Callable[[str], None]


def hold_ours(url: str, name: str, report: Report, **lease: Any) -> None:
    from incumbent import blocking
    from incumbent.recipes import Lock

    url += "?accept=advisory" if url.startswith("redis") else ""
    lock = Lock(blocking.connect(url), name, **lease)
    report("waiting")
    with lock.hold() as term:
        report("entered")
        while term.is_valid:
            time.sleep(RETRY_S)
        report("lost")
        threading.Event().wait()


def hold_redis_py(url: str, name: str, report: Report, timeout: float) -> None:
    from redis import Redis, exceptions

    lock = Redis.from_url(url).lock(name, timeout=timeout)
    report("waiting")
    while True:
        with suppress(exceptions.ConnectionError, exceptions.TimeoutError):
            lock.acquire()
            break
        time.sleep(RETRY_S)
    report("entered")
    with suppress(exceptions.LockNotOwnedError):
        while True:
            time.sleep(1)
            with suppress(exceptions.ConnectionError, exceptions.TimeoutError):
                lock.reacquire()
    report("lost")


def hold_advisory(url: str, name: str, report: Report) -> None:
    import psycopg

    report("waiting")
    while True:
        with suppress(psycopg.OperationalError):
            connection = psycopg.connect(url, autocommit=True)
            connection.execute("SELECT pg_advisory_lock(hashtext(%s))", [name])
            break
        time.sleep(RETRY_S)
    report("entered")
    with suppress(psycopg.OperationalError):
        while True:
            time.sleep(1)
            connection.execute("SELECT 1")
    report("lost")


LOCKS: Final[Mapping[str, tuple[str, Callable[[str, str, Report], None]]]] = {
    "Redis, ttl=5": ("redis", partial(hold_ours, ttl=5)),
    f"Redis, ttl={LEASE_S}": ("redis", partial(hold_ours, ttl=LEASE_S)),
    f"redis-py, timeout={LEASE_S}": ("redis", partial(hold_redis_py, timeout=LEASE_S)),
    f"redis-py, timeout={LONG_TIMEOUT_S}": ("redis", partial(hold_redis_py, timeout=LONG_TIMEOUT_S)),
    "PostgreSQL, ttl=5": ("postgresql", partial(hold_ours, ttl=5)),
    f"PostgreSQL, ttl={LEASE_S}": ("postgresql", partial(hold_ours, ttl=LEASE_S)),
    "advisory lock": ("postgresql", hold_advisory),
}


def contend(fault: str, urls: Mapping[str, str]) -> None:
    """The child process. It takes each lock in a thread, and holds the GIL for the seconds on its standard input."""

    def report(lock: str, event: str) -> None:
        os.write(1, json.dumps([lock, event, time.monotonic()]).encode() + b"\n")

    def hold(lock: str) -> None:
        name = f"case-{FAULTS.index(fault)}-{list(LOCKS).index(lock)}"
        try:
            LOCKS[lock][1](urls[lock], name, partial(report, lock))
        except Exception as error:
            report(lock, f"failed: {error!r}")

    logging.disable()  # the outages are expected
    for lock in urls:
        threading.Thread(target=hold, args=(lock,), daemon=True).start()
    for line in sys.stdin:
        ctypes.PyDLL(None).sleep(int(line))


class Contender:
    """Runs `contend`, and records the time of each event."""

    def __init__(self, fault: str, urls: Mapping[str, str]) -> None:
        self.events: dict[str, dict[str, float]] = {lock: {} for lock in urls}
        command = [sys.executable, "-m", "bench.locks.faults", "contend", fault, json.dumps(urls)]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        threading.Thread(target=self._read, daemon=True).start()

    def wait_for(self, event: str) -> None:
        end_s = time.monotonic() + START_S_MAX
        while not all(event in events for events in self.events.values()):
            self.check()
            if time.monotonic() > end_s:
                raise SystemExit(f"not {event} after {START_S_MAX} s: {self.events}")
            time.sleep(RETRY_S)

    def check(self) -> None:
        """A waiter that has failed would make any lock look safe."""
        if self.process.poll() is not None or "failed" in str(self.events):
            raise SystemExit(f"a contender has failed: {self.events}")

    def close(self) -> None:
        self.process.kill()
        self.process.wait()

    def _read(self) -> None:
        for lock, event, at_s in map(json.loads, self.process.stdout or ()):
            self.events[lock][event] = at_s


def outcome(fault: str, entered_s: float | None, watch_s: int, *, is_lost: bool) -> str:
    if fault in (KILLED, LOST_HOST):
        return f"more than {watch_s} s" if entered_s is None else f"{entered_s:.2f} s"
    if entered_s is not None:
        return "two holders"
    return "lost, one holder" if is_lost else "kept"


def measure(stack: ExitStack, restart_s: int, gil_s: int, watch_s: int) -> list[dict[str, Any]]:
    from tests.interop.relay import Relay
    from tests.servers.postgres import postgres
    from tests.servers.redis import redis

    from bench.support.relay import LOOPBACK_PORT

    def start_servers() -> dict[str, Any]:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="incumbent-bench-")))
        return {"redis": stack.enter_context(redis(directory)), "postgresql": stack.enter_context(postgres())}

    def start(fault: str, *locks: str, relayed: bool = False) -> Contender:
        urls = {engine: each.url() for engine, each in (restarted if fault == RESTART else steady).items()}
        if relayed:
            for engine, port in zip(steady, relay.ports, strict=True):
                urls[engine] = LOOPBACK_PORT.sub(str(port), urls[engine])
        return stack.enter_context(closing(Contender(fault, {lock: urls[LOCKS[lock][0]] for lock in locks})))

    steady, restarted = start_servers(), start_servers()
    relay = stack.enter_context(closing(Relay(each.addresses["primary"] for each in steady.values())))
    stack.callback(time.sleep, 3)  # the guardians end their sessions and exit while the servers still run
    stack.callback(relay.mend)
    holders, waiters = dict[tuple[str, str], Contender](), dict[str, Contender]()
    for fault in FAULTS:
        holders |= {(lock, fault): start(fault, lock, relayed=fault == LOST_HOST) for lock in LOCKS}
        for lock in LOCKS:
            holders[lock, fault].wait_for("entered")
        waiters[fault] = start(fault, *LOCKS)
        waiters[fault].wait_for("waiting")
    time.sleep(SETTLE_S)

    began_s = dict.fromkeys(FAULTS, time.monotonic())
    for (lock, fault), holder in holders.items():
        holder.check()
        if "lost" in holder.events[lock] or "entered" in waiters[fault].events[lock]:
            raise SystemExit(f"{lock}: lost before the fault; is the machine overloaded?")
    relay.cut()
    time.sleep(1)  # so that no guardian's report gets through
    for fault in (KILLED, LOST_HOST, GIL):
        if fault != LOST_HOST:
            began_s[fault] = time.monotonic()
        for process in (holders[lock, fault].process for lock in LOCKS):
            if fault == GIL:
                print(gil_s, file=process.stdin, flush=True)
            else:
                process.kill()
    time.sleep(2)  # the restart must not slow down the replacement of the killed holders
    began_s[RESTART] = time.monotonic()
    restarted["postgresql"].shut_down()
    restarted["redis"].kill()
    time.sleep(restart_s)
    for server in restarted.values():
        server.start()
    time.sleep(max(0, began_s[RESTART] + watch_s - time.monotonic()))

    rows = []
    for (lock, fault), holder in holders.items():
        waiters[fault].check()
        if fault in (RESTART, GIL):
            holder.check()
        at_s = waiters[fault].events[lock].get("entered")
        entered_s = None if at_s is None else round(at_s - began_s[fault], 3)
        result = outcome(fault, entered_s, watch_s, is_lost="lost" in holder.events[lock])
        rows.append({"name": f"{fault}: {lock}", "outcome": result, "waiter_entered_s": entered_s})
    return rows


def main() -> None:
    arguments = parser(__doc__)
    arguments.add_argument("--restart", type=int, default=20, help="seconds that the server is down (20)")
    arguments.add_argument("--gil", type=int, default=10, help="seconds that the GIL is held (10)")
    arguments.add_argument("--watch", type=int, default=60, help="seconds to watch each case (60)")
    options = arguments.parse_args()
    if not all(0 < seconds < options.watch for seconds in (options.restart, options.gil)):
        arguments.error("--restart and --gil: use at least 1, and less than --watch")
    with ExitStack() as stack:
        rows = measure(stack, options.restart, options.gil, options.watch)
    if options.json:
        show("lock_faults", rows, as_json=True)
        return
    outcomes = {row["name"]: row["outcome"] for row in rows}
    print(f"lock_faults on {', '.join(f'{name} {value}' for name, value in machine().items())}")
    print(f"{'':24}", *(f"{fault:>17}" for fault in FAULTS))
    for lock in LOCKS:
        print(f"{lock:24}", *(f"{outcomes[f'{fault}: {lock}']:>17}" for fault in FAULTS))


if __name__ == "__main__":
    if sys.argv[1:2] == ["contend"]:
        contend(sys.argv[2], json.loads(sys.argv[3]))
    else:
        main()
