"""The parts of `bench.locks.suite` that measure what a lock costs among many workers. They need Linux.

*fleets*: every worker is a `Client` with the default timers, and a candidate for one schedule. It holds a lock with a new
name, pauses, and repeats. A baseline's workers only lock. The first rows are those of a lone worker with an empty block.
*listeners*: the server's CPU for a lone worker's lock, and for the application's own NOTIFY, beside bare connections that
listen as idle workers do.

CPU times are for each lock, and include all routine traffic. Every measurement has a new server.
"""

import math
import resource
import socket
import time
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, NamedTuple
from urllib.parse import urlsplit

from tests.releases.trees import ROOT, released_tree

from bench.locks.support.client import Client, ClientFailed, clients
from bench.locks.support.servers import Server, cpu_ms, default_server
from bench.locks.support.workers import Load, Workers
from bench.support.rivals.locks import BASELINES, OURS

TABLES: Final = {
    "fleets": (
        *("Engine", "Workers", "Lock", "Locks/s", "Clients' CPU (ms)", "Server's CPU (ms)"),
        *("CPU / a lone worker's", "Our rate / this", "Our CPU / this", "Problem"),
    ),
    "listeners": (
        "Engine",
        "Operation",
        "Listeners",
        "Server's CPU (ms)",
        "Without listeners",
        "Ratio",
        "Problem",
    ),
}
CONNECTIONS: Final = 2000
WARM_S: Final = 1.0
EMPTY_BLOCK: Final = Load(0, 0)
OCCASIONAL: Final = Load(0.01, 0.05)
"""The pause lets every listener fall asleep again, so that no wake-up serves two locks."""
REDIS_CHANNEL: Final = b"{incumbent}wake"
PROBLEM_CHARS_MAX: Final = 200


@dataclass(frozen=True)
class FleetPlan:
    sizes: tuple[int, ...] = (10, 60, 100, 300)
    processes: int = 4
    load: Load = field(default_factory=Load)
    seconds: float = 3.0
    listeners: int = 300


class Contender(NamedTuple):
    label: str
    kind: str
    tree: Path


class Cost(NamedTuple):
    """A figure that couldn't be measured is NaN, and so is each ratio with it."""

    per_s: float = math.nan
    clients_ms: float = math.nan
    server_ms: float = math.nan
    problem: str = ""

    @property
    def total_ms(self) -> float:
        return self.clients_ms + self.server_ms


def fleets(engine: str, plan: FleetPlan, release: str | None) -> Iterator[list[str]]:
    everyone = contenders(engine, release)
    lone = [on_new_server(engine, each, 1, EMPTY_BLOCK, plan) for each in everyone]
    yield from compared("1, empty block", everyone, lone, lone)
    for size in plan.sizes:
        costs = [on_new_server(engine, each, size, plan.load, plan) for each in everyone]
        yield from compared(str(size), everyone, costs, lone)


def compared(
    workers: str, everyone: list[Contender], costs: list[Cost], lone: list[Cost]
) -> Iterator[list[str]]:
    ours = costs[0]
    for contender, cost, alone in zip(everyone, costs, lone, strict=True):
        ratios = (cost.total_ms / alone.total_ms, ours.per_s / cost.per_s, ours.total_ms / cost.total_ms)
        figures = (cost.per_s, cost.clients_ms, cost.server_ms, *ratios)
        yield [workers, contender.label, *map(cell, figures), cost.problem]


def listeners(engine: str, plan: FleetPlan, release: str | None) -> Iterator[list[str]]:
    def row(operation: str, without: Cost, beside: Cost) -> list[str]:
        figures = (beside.server_ms, without.server_ms, beside.server_ms / without.server_ms)
        return [operation, str(plan.listeners), *map(cell, figures), beside.problem or without.problem]

    for contender in contenders(engine, release):
        with default_server(engine, CONNECTIONS, contender.tree) as server, ExitStack() as stack:
            without = measure(server, contender, 1, OCCASIONAL, plan)
            if problem := add_listeners(engine, server.url, plan.listeners, stack):
                yield row(contender.label, without, Cost(problem=problem))
                return
            beside = measure(server, contender, 1, OCCASIONAL, plan)
        yield row(contender.label, without, beside)
    if engine == "postgresql":
        with default_server(engine, CONNECTIONS) as server, ExitStack() as stack:
            without = notifications(server, plan.seconds)
            problem = add_listeners(engine, server.url, plan.listeners, stack)
            beside = Cost(problem=problem) if problem else notifications(server, plan.seconds)
        yield row("The application's `NOTIFY`", without, beside)


def contenders(engine: str, release: str | None) -> list[Contender]:
    """Ours is the first."""
    found = [Contender(OURS, OURS, ROOT)]
    if engine in BASELINES:
        found.append(Contender(BASELINES[engine], BASELINES[engine], ROOT))
    if release:
        found.append(Contender(release, OURS, released_tree(release)))
    return found


def on_new_server(engine: str, contender: Contender, size: int, load: Load, plan: FleetPlan) -> Cost:
    with default_server(engine, CONNECTIONS, contender.tree) as server:
        return measure(server, contender, size, load, plan)


def measure(server: Server, contender: Contender, size: int, load: Load, plan: FleetPlan) -> Cost:
    """A lone worker is no candidate for the schedule."""
    allow_many_files()
    processes = min(size, plan.processes)
    shares = [len(range(first, size, processes)) for first in range(processes)]
    try:
        with clients(
            contender.kind, server.url, processes, shares, work=Workers, tree=contender.tree
        ) as fleet:
            if contender.kind == OURS and size > 1:
                for process in fleet:
                    process.start(Workers.campaign, size)
                for process in fleet:
                    process.result()
            return work(server, fleet, load, plan.seconds)
    except ClientFailed as failure:
        return Cost(problem=cannot_run(failure.reason))


def work(server: Server, fleet: list[Client], load: Load, seconds: float) -> Cost:
    """The window is a whole number of periods, because a few slow workers aren't spread evenly over one."""
    pids = [process.process.pid for process in fleet]
    if load.period_s:
        seconds = load.period_s * math.ceil(seconds / load.period_s)
    for process in fleet:
        process.call(Workers.start, load)
    time.sleep(WARM_S + load.period_s)
    server_ms = -server.cpu_ms()
    clients_ms = -cpu_ms(pids)
    began_s = time.monotonic()
    time.sleep(seconds)
    ended_s = time.monotonic()
    clients_ms += cpu_ms(pids)
    server_ms += server.cpu_ms()
    events = [event for process in fleet for event in process.call(Workers.events)]
    errors = [event.error for event in events if event.error]
    count = sum(began_s <= event.at_s < ended_s for event in events if not event.error)
    if not count:
        return Cost(problem=cannot_run(errors[0] if errors else f"no lock was released in {seconds:g} s"))
    problem = one_line(f"{len(errors)} errors and warnings, such as: {errors[0]}") if errors else ""
    return Cost(count / (ended_s - began_s), clients_ms / count, server_ms / count, problem)


def add_listeners(engine: str, url: str, count: int, stack: ExitStack) -> str:
    """On PostgreSQL each has its own channel, like a candidate. On Redis it has the common one, like a holder.

    Returns the problem, if the server or the machine doesn't allow so many.
    """
    import psycopg

    allow_many_files()
    parts = urlsplit(url)
    try:
        for number in range(count):
            if engine == "postgresql":
                stack.enter_context(psycopg.connect(url, autocommit=True)).execute(f"LISTEN idle_{number}")
            else:
                link = stack.enter_context(socket.create_connection((parts.hostname, parts.port)))
                link.sendall(b"SUBSCRIBE %s\r\n" % REDIS_CHANNEL)
                if (response := link.recv(1024)).startswith(b"-"):
                    return cannot_run(response.decode())
    except (OSError, psycopg.OperationalError) as error:
        return cannot_run(str(error))
    return ""


def notifications(server: Server, seconds: float) -> Cost:
    """The cost of a NOTIFY on a channel to which nobody listens."""
    import psycopg

    count = math.ceil(seconds / OCCASIONAL.period_s)
    with psycopg.connect(server.url, autocommit=True) as connection:
        connection.execute("NOTIFY jobs")
        time.sleep(WARM_S)
        before_ms = server.cpu_ms()
        for _ in range(count):
            connection.execute("NOTIFY jobs")
            time.sleep(OCCASIONAL.period_s)
        return Cost(server_ms=(server.cpu_ms() - before_ms) / count)


def allow_many_files() -> None:
    """The usual limit of 1,024 is too low for a fleet's connections. Child processes inherit the new one."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))


def cannot_run(reason: str) -> str:
    return one_line(f"Can't run here: {reason}")


def one_line(text: str) -> str:
    return " ".join(text.replace("|", " ").split())[:PROBLEM_CHARS_MAX]


def cell(figure: float) -> str:
    return "-" if math.isnan(figure) else f"{figure:,.2f}"
