"""Measures the README's blocking lock on default servers, with and without contention, beside each engine's usual lock.

It prints the tables of docs/reference/performance.md and RESULTS.md, which explain them. Every client is a process of its own.
Ours and the baseline alternate, so that other load slows both alike. A ratio is our figure divided by the baseline's,
and the median of neighbouring rounds. The run fails if two clients hold a lock at the same time.

Four parts only run if `--part` names them: `fleets` and `listeners`, which `bench.locks.support.fleet_parts` describes, `snapshot` from
`bench.locks.support.snapshot_part`, and `busy`, which compares a contended lock with that of `--release` or `--commit`.
"""

import json
import sys
import time
from argparse import ArgumentParser, ArgumentTypeError, Namespace
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import chain, pairwise
from statistics import mean, median
from typing import Final, NamedTuple

from tests.releases.trees import PREVIOUS, ROOT, extract, released_tree, releases
from tests.servers import family
from tests.servers.packages import FetchFailed, NotAvailable
from tests.servers.postgres import postgres

from bench.locks.support import fleet_parts, snapshot_part
from bench.locks.support.client import Client, Turn, Work, clients, new_name, preload
from bench.locks.support.fleet_parts import FleetPlan
from bench.locks.support.servers import Server, default_server
from bench.locks.support.workers import Load
from bench.support.relay import delay_for, delayed_in_thread, round_trip_s
from bench.support.report import machine, markdown, parser, percentile
from bench.support.rivals.locks import BASELINES, OURS, TTL_S

Row = tuple[str, list[str]]
"""The name of a table, and the cells of one of its rows."""

ENGINES: Final = {
    "local": "`local://`",
    "cluster": "Built-in cluster",
    "etcd": "etcd",
    "zookeeper": "ZooKeeper",
    "postgresql": "PostgreSQL",
    "mysql": "MySQL",
    "redis": "Redis",
    "kubernetes": "Kubernetes (a fake API server)",
}
TABLES: Final = {
    "cycles": ("Engine", "Same name", "New name", "Failed attempt", "Semaphore", "Async"),
    "cycle ratios": ("Engine", "Baseline", "Its cycle (ms)", "Same name", "New name", "Failed attempt"),
    "distant": ("Engine", "Round trip (ms)", "Cycle (ms)", "Baseline (ms)", "Ratio"),
    "contended": ("Engine", "Processes", "Cycles/s", "Baseline", "Ratio"),
    "waits": ("Engine", "Processes", "p99 wait (ms)", "Baseline (ms)", "Fairness", "Baseline"),
    "overload": ("Engine", "Share of the limit", "Baseline", "Ratio"),
    "flushes": ("Lock", "One client (cycles/s)", "Eight clients (cycles/s)", "Ratio"),
    "frozen": ("Engine", "Blocked (s)"),
    "bystanders": ("Engine", "The busy process", "An idle process", "A holder of another lock"),
}
OPTIONAL_TABLES: Final = (
    fleet_parts.TABLES
    | snapshot_part.TABLES
    | {
        "busy": ("Engine", "Processes", "Cycles/s", "Before", "Ratio", "Lowest ratio", "Fairness", "Before"),
        "busy rounds": (
            "Engine",
            "Processes",
            "Slowest (cycles/s)",
            "Before",
            "Server CPU (ms)",
            "Before",
            "Ratio",
        ),
    }
)
WORK_S: Final = 0.001
OVERLOAD_WORK_S: Final = 0.1
OVERLOAD_PAUSE_S_MAX: Final = 0.2
TIMEOUT_S: Final = 2.0
FLUSH_US: Final = 10_000
"""Added to each flush. It is long, so that eight clients are limited by the disk and not by two cores."""
ROUND_TRIP_S: Final = 0.001
START_S: Final = 0.05
"""Time for a command to reach all clients."""
WARM_UP_ROUNDS_MAX: Final = 10
BLOCKED_S_MAX: Final = 2 * TTL_S


@dataclass(frozen=True)
class Sizes:
    rounds: int = 3
    round_s: float = 1.5
    cycle_rounds: int = 5
    cycle_round_s: float = 0.1
    crowds: tuple[int, ...] = (8, 32)
    overload_processes: int = 20
    overload_threads: int = 10
    overload_s: float = 6.0
    fleet: FleetPlan = field(default_factory=FleetPlan)
    release: str | None = None
    snapshot_locks: int = 4000
    commit: str | None = None
    warm_up_cycles: int = 12
    """For each process. A PostgreSQL backend plans a statement again in each of its first five calls."""


TINY: Final = Sizes(
    1,
    0.3,
    1,
    0.02,
    (3,),
    2,
    2,
    1.0,
    FleetPlan((3,), 2, seconds=0.5, listeners=3),
    snapshot_locks=20,
    warm_up_cycles=1,
)


class Contention(NamedTuple):
    per_s: float
    p99_wait_ms: float
    fairness: float
    cycles: int  # including those outside the window


def alternate[K, T](trials: Mapping[K, Callable[[], T]], rounds: int) -> dict[K, list[T]]:
    """Run each trial once in a round, and reverse the order after each round."""
    results: dict[K, list[T]] = {key: [] for key in trials}
    for number in range(rounds):
        for key in reversed(list(trials)) if number % 2 else trials:
            results[key].append(trials[key]())
    return results


def ratio(
    ours: Sequence[float], theirs: Sequence[float], pick: Callable[[Iterable[float]], float] = median
) -> str:
    return f"{pick(a / b if b else float('inf') for a, b in zip(ours, theirs, strict=True)):.2f}"


def summarize(turns: Sequence[Sequence[Turn]], began_s: float, seconds: float) -> Contention:
    """`turns` has a list for each process. Fairness is Jain's index of their numbers of turns in the window."""
    ordered = sorted(chain.from_iterable(turns), key=lambda turn: turn.entered_s)
    for first, second in pairwise(ordered):
        if second.entered_s < first.left_s:
            raise SystemExit(f"two holders: {first} and {second}")
    counts = [sum(began_s <= turn.entered_s < began_s + seconds for turn in own) for own in turns]
    waits_ms = sorted(1e3 * (turn.entered_s - turn.called_s) for turn in ordered)
    fairness = sum(counts) ** 2 / (len(counts) * sum(count**2 for count in counts)) if any(counts) else 0.0
    return Contention(
        sum(counts) / seconds, percentile(waits_ms or [float("inf")], 99), fairness, len(ordered)
    )


def compete(
    crowd: Sequence[Client],
    seconds: float,
    *,
    work_s: float = WORK_S,
    pause_s: tuple[float, float] = (WORK_S, WORK_S),
    timeout_s: float | None = None,
    lead_in_s: float = 0.0,
) -> Contention:
    """The measurement begins `lead_in_s` after the first calls."""
    name, start_s = new_name(), time.monotonic() + START_S
    began_s = start_s + lead_in_s
    for client in crowd:
        client.start(Work.compete, name, (start_s, began_s + seconds), work_s, pause_s, timeout_s)
    return summarize([client.result() for client in crowd], began_s, seconds)


def times_ms[K](
    trials: Mapping[K, Callable[[float], tuple[int, float]]], sizes: Sizes
) -> dict[K, list[float]]:
    """The mean time of an operation in each round, after one round to warm up."""
    timed = {key: partial(trial, sizes.cycle_round_s) for key, trial in trials.items()}
    return {key: [ms for _, ms in each[1:]] for key, each in alternate(timed, 1 + sizes.cycle_rounds).items()}


def cycles(engine: str, url: str, sizes: Sizes) -> Iterator[Row]:
    baseline = BASELINES.get(engine)
    shared = (Work.cycle, Work.cycle_new_name, Work.fail)
    trials = {}
    with ExitStack() as stack:
        for kind in filter(None, (OURS, baseline)):
            client, holder = stack.enter_context(clients(kind, url, 2))
            holder.call(Work.acquire, taken := new_name())
            for form in (*shared, Work.cycle_semaphore) if kind == OURS else shared:
                name = taken if form is Work.fail else new_name()
                trials[kind, form] = partial(client.call, Work.repeat, form, name)
        took = times_ms(trials, sizes)
    with clients(OURS, url, 1) as (client,):
        client.call(Work.connect_async)
        took |= times_ms(
            {(OURS, Work.repeat_async): partial(client.call, Work.repeat_async, new_name())}, sizes
        )
    yield (
        "cycles",
        [ENGINES[engine], *(f"{median(ms):.2f}" for (kind, _), ms in took.items() if kind == OURS)],
    )
    if baseline:
        ratios = [ratio(took[OURS, form], took[baseline, form]) for form in shared]
        yield (
            "cycle ratios",
            [ENGINES[engine], baseline, f"{median(took[baseline, Work.cycle]):.2f}", *ratios],
        )


def distant(engine: str, url: str, sizes: Sizes) -> Iterator[Row]:
    delay_s = delay_for(ROUND_TRIP_S)
    with (
        delayed_in_thread(url, delay_s) as far,
        clients(OURS, far, 1) as (client,),
        clients(BASELINES[engine], far, 1) as (baseline,),
    ):
        trials = {
            each: partial(each.call, Work.repeat, Work.cycle, new_name()) for each in (client, baseline)
        }
        ours, theirs = times_ms(trials, sizes).values()
    if min(*ours, *theirs) < 2e3 * delay_s:
        raise SystemExit(f"{engine}: a cycle bypassed the relay")
    figures = (1e3 * round_trip_s(delay_s), median(ours), median(theirs))
    yield "distant", [ENGINES[engine], *(f"{ms:.2f}" for ms in figures), ratio(ours, theirs)]


def warm_up(crowd: Sequence[Client], sizes: Sizes) -> None:
    """By cycles rather than time, because each process of a large crowd gets only a few in a round."""
    missing = sizes.warm_up_cycles * len(crowd)
    for _ in range(WARM_UP_ROUNDS_MAX):
        missing -= compete(crowd, sizes.round_s).cycles
        if missing <= 0:
            return
    print(f"{len(crowd)} processes are still cold after {WARM_UP_ROUNDS_MAX} rounds", file=sys.stderr)


def one_round(crowd: Sequence[Client], sizes: Sizes) -> Contention:
    """It leaves out the start, when all processes join at once."""
    return compete(crowd, sizes.round_s, lead_in_s=sizes.round_s / 5)


def compete_in_turns(
    ours: Sequence[Client], theirs: Sequence[Client], sizes: Sizes
) -> list[list[Contention]]:
    """The rounds of each crowd."""
    for each in (ours, theirs):
        warm_up(each, sizes)
    trials = {0: partial(one_round, ours, sizes), 1: partial(one_round, theirs, sizes)}
    return list(alternate(trials, sizes.rounds).values())


def contended(engine: str, url: str, sizes: Sizes) -> Iterator[Row]:
    for count in sizes.crowds:
        with clients(OURS, url, count) as crowd, clients(BASELINES[engine], url, count) as baseline:
            both = compete_in_turns(crowd, baseline, sizes)
        rates = [[one.per_s for one in rounds] for rounds in both]
        waits = [f"{median(one.p99_wait_ms for one in rounds):,.0f}" for rounds in both]
        fairness = [f"{median(one.fairness for one in rounds):.2f}" for rounds in both]
        label = [ENGINES[engine], str(count)]
        yield "contended", [*label, *(f"{median(each):,.0f}" for each in rates), ratio(*rates)]
        yield "waits", [*label, *waits, *fairness]


def overload(engine: str, url: str, sizes: Sizes) -> Iterator[Row]:
    def share(kind: str) -> float:
        with clients(kind, url, sizes.overload_processes, threads=sizes.overload_threads) as crowd:
            pause_s = (0, OVERLOAD_PAUSE_S_MAX)
            found = compete(
                crowd,
                sizes.overload_s,
                work_s=OVERLOAD_WORK_S,
                pause_s=pause_s,
                timeout_s=TIMEOUT_S,
                lead_in_s=TIMEOUT_S,
            )
        return found.per_s * OVERLOAD_WORK_S

    ours, theirs = share(OURS), share(BASELINES[engine])
    yield "overload", [ENGINES[engine], f"{ours:.2f}", f"{theirs:.2f}", ratio([ours], [theirs])]


def flushes(_engine: str, _url: str, sizes: Sizes) -> Iterator[Row]:
    """This part has a server of its own, where `commit_delay` stands in for a slow disk."""

    def per_s(crowd: Sequence[Client]) -> float:
        for client in crowd:
            client.start(Work.repeat, Work.cycle, new_name(), sizes.round_s / 2)
        return sum(1e3 / client.result()[1] for client in crowd)

    kinds = (OURS, "A plain row")
    with postgres(commit_delay=str(FLUSH_US), commit_siblings="0") as server, ExitStack() as stack:
        crowds = {kind: stack.enter_context(clients(kind, server.url(), 8)) for kind in kinds}
        trials = {(kind, count): partial(per_s, crowds[kind][:count]) for kind in kinds for count in (1, 8)}
        rates = alternate(trials, sizes.rounds)
    for kind in kinds:
        one, eight = rates[kind, 1], rates[kind, 8]
        yield "flushes", [kind, f"{median(one):,.0f}", f"{median(eight):,.0f}", ratio(eight, one)]


def frozen(engine: str, url: str, sizes: Sizes) -> Iterator[Row]:
    name = new_name()
    with clients(OURS, url, 3) as (holder, waiter, caller):
        holder.call(Work.acquire, name)
        waiter.start(Work.acquire, name)
        deadline_s = time.monotonic() + BLOCKED_S_MAX
        while holder.call(Work.queue_length, name) < 2:
            if time.monotonic() > deadline_s:
                raise SystemExit(f"{engine}: the waiter did not join the queue")
            time.sleep(0.05)
        time.sleep(sizes.round_s / 3)  # until it has nothing in flight
        family.pause(waiter.process.pid)
        holder.call(Work.release)
        released_s, entered = time.monotonic(), False
        while not entered and time.monotonic() < released_s + BLOCKED_S_MAX:
            entered = caller.call(Work.acquire, name, TIMEOUT_S)
        blocked_s = time.monotonic() - released_s
        family.go_on(waiter.process.pid)
        if entered and waiter.pipe.poll(sizes.round_s / 3):
            waiter.result()  # which reports an error as such
            raise SystemExit(f"{engine}: two holders after the waiter continued")
        caller.call(Work.release)
        waiter.result()
    yield "frozen", [ENGINES[engine], f"{blocked_s:.1f}" if entered else f"Over {BLOCKED_S_MAX}"]


def bystanders(engine: str, url: str, sizes: Sizes) -> Iterator[Row]:
    """What a process uses in an equally long quiet period, such as for renewals, is subtracted."""

    def cpu_ms() -> list[float]:
        return [client.call(Work.cpu_ms) for client in everyone]

    with clients(OURS, url, 5) as everyone:
        busy, name = everyone[0], new_name()
        for holder in everyone[3:]:
            holder.call(Work.acquire, new_name())
        busy.call(Work.repeat, Work.cycle, name, sizes.round_s / 3)
        before = cpu_ms()
        count, cycle_ms = busy.call(Work.repeat, Work.cycle, name, sizes.round_s)
        between = cpu_ms()
        time.sleep(count * cycle_ms / 1e3)
        used = [((b - a) - (c - b)) / count for a, b, c in zip(before, between, cpu_ms(), strict=True)]
    figures = (used[0], mean(used[1:3]), mean(used[3:]))
    yield "bystanders", [ENGINES[engine], *(f"{max(0, ms):.2f}" for ms in figures)]


def busy(engine: str, sizes: Sizes) -> Iterator[Row]:
    """Each version has its own server, because it may install functions or scripts there."""

    def with_cpu_ms(server: Server, crowd: Sequence[Client]) -> tuple[Contention, float]:
        before_ms = server.cpu_ms()
        found = one_round(crowd, sizes)
        return found, (server.cpu_ms() - before_ms) / found.cycles

    tree = extract(sizes.commit) if sizes.commit else released_tree(sizes.release or PREVIOUS)
    with default_server(engine) as present, default_server(engine, tree=tree) as former:
        for count in sizes.crowds:
            with (
                clients(OURS, present.url, count, tree=ROOT) as ours,
                clients(OURS, former.url, count, tree=tree) as theirs,
            ):
                for crowd in (ours, theirs):
                    warm_up(crowd, sizes)
                trials = {0: partial(with_cpu_ms, present, ours), 1: partial(with_cpu_ms, former, theirs)}
                both = alternate(trials, sizes.rounds).values()
            label = [ENGINES[engine], str(count)]
            rates = [[one.per_s for one, _ in rounds] for rounds in both]
            medians = [f"{median(each):,.0f}" for each in rates]
            fairness = [f"{median(one.fairness for one, _ in rounds):.2f}" for rounds in both]
            yield "busy", [*label, *medians, ratio(*rates), ratio(*rates, pick=min), *fairness]
            slowest = [f"{min(each):,.0f}" for each in rates]
            cpu_ms = [[ms for _, ms in rounds] for rounds in both]
            yield (
                "busy rounds",
                [*label, *slowest, *(f"{median(each):.2f}" for each in cpu_ms), ratio(*cpu_ms)],
            )


def fleets(engine: str, sizes: Sizes) -> Iterator[Row]:
    for cells in fleet_parts.fleets(engine, sizes.fleet, sizes.release):
        yield "fleets", [ENGINES[engine], *cells]


def listeners(engine: str, sizes: Sizes) -> Iterator[Row]:
    for cells in fleet_parts.listeners(engine, sizes.fleet, sizes.release):
        yield "listeners", [ENGINES[engine], *cells]


def snapshot(_: str, sizes: Sizes) -> Iterator[Row]:
    for cells in snapshot_part.old_snapshot(sizes.snapshot_locks):
        yield "snapshot", cells


PARTS: Final[Mapping[str, tuple[Callable[[str, str, Sizes], Iterator[Row]], Sequence[str]]]] = {
    "cycles": (cycles, list(ENGINES)),
    "distant": (distant, ["etcd", "postgresql", "mysql", "redis"]),
    "contended": (contended, list(BASELINES)),
    "overload": (overload, ["postgresql", "mysql", "redis"]),
    "flushes": (flushes, ["postgresql"]),
    "frozen": (frozen, list(ENGINES)),
    "bystanders": (bystanders, list(ENGINES)),
}
"""Each with the engines that it runs on."""
OPTIONAL_PARTS: Final[Mapping[str, tuple[Callable[[str, Sizes], Iterator[Row]], Sequence[str]]]] = {
    "fleets": (fleets, list(ENGINES)),
    "listeners": (listeners, ["postgresql", "redis"]),
    "snapshot": (snapshot, ["postgresql"]),
    "busy": (busy, list(ENGINES)),
}
"""These start their own servers."""


def measure(plan: Mapping[str, Sequence[str]], sizes: Sizes) -> Iterator[Row]:
    """`plan` has the parts of each engine. Progress goes to stderr."""
    preload()
    for engine, parts in plan.items():
        if sharing := [part for part in parts if part in PARTS]:
            with default_server(engine) as server:
                for part in sharing:
                    yield from with_progress(f"{engine} {part}", PARTS[part][0](engine, server.url, sizes))
        try:
            for part in filter(OPTIONAL_PARTS.get, parts):
                yield from with_progress(f"{engine} {part}", OPTIONAL_PARTS[part][0](engine, sizes))
        except (NotAvailable, FetchFailed) as reason:
            print(f"{engine} can't run here: {reason}", file=sys.stderr)


def with_progress(label: str, rows: Iterator[Row]) -> Iterator[Row]:
    began_s = time.monotonic()
    yield from rows
    print(f"{label}: {time.monotonic() - began_s:.0f} s", file=sys.stderr)


def command_line() -> ArgumentParser:
    arguments = parser(__doc__)
    add = arguments.add_argument
    add("--engine", action="append", choices=ENGINES, help="repeatable; the default is all")
    add("--part", action="append", choices=[*PARTS, *OPTIONAL_PARTS], help="repeatable")
    add("--tiny", action="store_true", help="only check that the benchmark works")
    add("--release", choices=releases("0.6.0"), help="for fleets, listeners and busy: measure it too")
    add("--commit", help="for busy: compare with this commit instead of a release")
    add("--rounds", type=positive, help="of each version or baseline (3)")
    add("--crowds", nargs="+", type=positive, help="for contended and busy: processes (8 32)")
    add = arguments.add_argument_group("fleets and listeners").add_argument
    add("--workers", nargs="+", type=positive, help="the sizes of the fleets (10 60 100 300)")
    add("--processes", type=positive, help="over which a fleet is spread (4)")
    add("--hold", type=float, default=Load.hold_s, help="seconds under each lock (0.2)")
    add("--pause", type=float, default=Load.pause_s, help="seconds between two locks (0.1)")
    add("--slots", type=positive, default=0, help="share one semaphore with this many slots")
    add("--seconds", type=positive, help="of each measurement, rounded up to whole cycles (3)")
    add("--listeners", type=positive, help="idle connections (300)")
    return arguments


def positive(text: str) -> int:
    if int(text) < 1:
        raise ArgumentTypeError("pass 1 or more")
    return int(text)


def sizes_of(options: Namespace) -> Sizes:
    sizes = TINY if options.tiny else Sizes()
    fleet = FleetPlan(
        sizes=tuple(options.workers or sizes.fleet.sizes),
        processes=options.processes or sizes.fleet.processes,
        load=Load(options.hold, options.pause, options.slots),
        seconds=options.seconds or sizes.fleet.seconds,
        listeners=options.listeners or sizes.fleet.listeners,
    )
    return replace(
        sizes,
        crowds=tuple(options.crowds or sizes.crowds),
        fleet=fleet,
        release=options.release,
        commit=options.commit,
        rounds=options.rounds or sizes.rounds,
    )


def main() -> None:
    arguments = command_line()
    options = arguments.parse_args()
    if min(options.hold, options.pause) < 0:
        arguments.error("--hold and --pause: pass 0 or more")
    chosen = options.part or list(PARTS)
    if options.release and not OPTIONAL_PARTS.keys() & chosen:
        arguments.error("--release: add --part fleets, listeners or busy")
    if options.commit and (options.release or "busy" not in chosen):
        arguments.error("--commit: add --part busy, and leave out --release")
    every_part = {**PARTS, **OPTIONAL_PARTS}
    plan = {
        engine: parts
        for engine in options.engine or ENGINES
        if (parts := [part for part in chosen if engine in every_part[part][1]])
    }
    if not plan:
        arguments.error("these parts don't run on these engines")
    facts, rows = machine(), defaultdict[str, list[list[str]]](list)
    try:
        for table, cells in measure(plan, sizes_of(options)):
            rows[table].append(cells)
    finally:  # a failure doesn't discard the earlier results
        if options.json:
            print(json.dumps({"bench": "locks", "machine": facts, "tables": rows}))
        else:
            print(f"locks on {', '.join(f'{name} {value}' for name, value in facts.items())}")
            for table, columns in (TABLES | OPTIONAL_TABLES).items():
                if table in rows:
                    print(f"\n{table}\n\n{markdown(columns, rows[table])}")


if __name__ == "__main__":
    main()
