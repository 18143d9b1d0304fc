"""``incumbent simulate``: run seeds, print a summary, and repeat and reduce failing runs."""

import argparse
import json
import sys
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Final

from incumbent.consensus.protocols import PROTOCOLS
from incumbent.errors import InvalidInput
from incumbent.sim.run import run
from incumbent.sim.run_config import EVENTS_DEFAULT, RunConfig
from incumbent.sim.shrink import shrink
from incumbent.sim.survey import Summary, survey
lazy from incumbent.sim.sequence import diagram_of_run, lesson
lazy from incumbent.sim.svg import draw

SMALL_CLUSTER: Final = 7
EVENTS_PER_VOTER: Final = 1_500
"""for clusters above SMALL_CLUSTER"""
TRACE_LINES_SHOWN: Final = 80
EVENTS_DRAWN: Final = 200
"""unless --events says otherwise"""


def simulate(options: argparse.Namespace) -> int:
    """Returns the exit code: 0 if all seeds are clean, 1 if a predicate failed, 3 if `--cover` found a fault or note that never
    occurred."""
    events = options.events or (
        EVENTS_DEFAULT if options.nodes <= SMALL_CLUSTER else EVENTS_PER_VOTER * options.nodes
    )

    def configs() -> Iterator[RunConfig]:
        for seed in range(options.seed, options.seed + options.seeds):
            yield RunConfig(
                seed=seed,
                nodes=options.nodes,
                events=events,
                plan=options.faults,
                topology=options.topology,
                skipped=options.skip,
                gear=options.gear,
                protocol=options.protocol,
            )

    if options.draw or options.compare:
        return _draw(options, next(configs()))
    if options.trace:
        return _replay(next(configs()))
    summary = survey(configs(), jobs=options.jobs, fail_fast=options.fail_fast)
    if options.json:
        sys.stdout.write(json.dumps(summary.as_json(options.faults, options.protocol), indent=2) + "\n")
    else:
        sys.stdout.write(_for_people(summary, options.faults, options.protocol))
    if summary.violations and not options.no_shrink:
        smaller = shrink(summary.violations[0].config)
        sys.stderr.write(f"shortest found: {smaller.command()} --trace\n")
    if summary.broken:
        return 1
    return 3 if options.cover and summary.never(options.faults, options.protocol) else 0


def _draw(options: argparse.Namespace, config: RunConfig) -> int:
    if options.compare:
        _write("--compare", options.compare, draw([lesson(protocol) for protocol in PROTOCOLS]))
    if options.draw:
        shown = config if options.events else replace(config, events=EVENTS_DRAWN)
        _write("--draw", options.draw, draw([diagram_of_run(shown)]))
    return 0


def _write(option: str, path: str, picture: str) -> None:
    try:
        Path(path).write_text(picture, encoding="utf-8")
    except OSError as error:
        raise InvalidInput(option, f"{path}: {error.strerror}", "specify a writable file") from error


def _replay(config: RunConfig) -> int:
    try:
        report = run(config, trace=True)
    except Exception as error:
        trace, *rest = getattr(error, "__notes__", [""])
        lines = trace.splitlines()[-TRACE_LINES_SHOWN:]
        sys.stdout.write("\n".join([*lines, *rest, f"{type(error).__name__}: {error}"]) + "\n")
        return 1
    sys.stdout.write(f"{report}\n")
    return 0


def _for_people(summary: Summary, plan: str, protocol: str) -> str:
    found = summary.as_json(plan, protocol)
    failover = found["failover_ms"]
    lines = [f"{v.what}\n  replay: {v.config.command()}" for v in summary.violations]
    speed = found["events_per_second"]
    lines.append(
        f"{summary.seeds} seeds, {summary.events} events ({speed} a second on one core), {summary.broken} violations"
    )
    lines.append(", ".join(f"{count} {name}" for name, count in sorted(summary.totals.items())))
    lines.append(
        f"failover, simulated ms: p50 {failover['p50']}, p99 {failover['p99']}, max {failover['max']} "
        f"of {failover['count']}"
    )
    lines += [
        f"{what}: " + ", ".join(f"{count} {name}" for name, count in found[what].items())
        for what in ("faults", "notes")
    ]
    lines.append("never: " + (", ".join(found["never"]) or "nothing"))
    return "\n".join(lines) + "\n"
