"""``incumbent list`` and ``incumbent prune``: the commands that work on all elections of an engine."""

import argparse
import asyncio
import json
import sys
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import AsyncExitStack, aclosing
from dataclasses import asdict, replace
from typing import Any, Final

import msgspec

from incumbent.cli.elections.command import format_time, job_line, open_engine, recipe_problems
from incumbent.cli.elections.recipes import recipe_status
from incumbent.cli.options import find_url
from incumbent.durations import seconds
from incumbent.errors import InvalidInput
from incumbent.leadership.connect import Cluster, connect
from incumbent.leadership.pruning import KeptFor, PruneOptions, prune
from incumbent.leadership.reports.explanation import StatementCode
from incumbent.leadership.reports.listing import answered
from incumbent.leadership.reports.scheduled import RunOutcome
from incumbent.leadership.reports.summary import ElectionKind, ElectionSummary, is_semaphore_queue
from incumbent.leadership.support.engine_status import in_words
from incumbent.leadership.support.environment import TRANSIENT
from incumbent.system.clock import wall_ms
from incumbent.system.unmocked import sleep
from incumbent.text import one_line

COLUMNS: Final = ("NAME", "KIND", "LEADER", "TOKEN", "SINCE", "CANDIDATES", "STATE")
COLUMN_WIDTH_MAX: Final = 48
"""A longer value is printed in full, but does not widen the other rows."""
CLEAR_SCREEN: Final = "\x1b[H\x1b[2J"
KEPT: Final[Mapping[KeptFor, str]] = {
    KeptFor.IN_USE: "in use",
    KeptFor.RECENT: "used recently, or at an unknown time (see --older-than)",
    KeptFor.SETTINGS: "paused or with drained candidates (see --include-settings)",
    KeptFor.DATA: "with data of a recipe or an application (see --include-data), or a sequence",
}


def list_command(arguments: argparse.Namespace) -> int:
    """Print the elections once, or with `--watch` after each change. Raises IncumbentError."""
    asyncio.run(_list(find_url(arguments.url), arguments))
    return 0


async def _list(url: str, arguments: argparse.Namespace) -> None:
    interval_s = seconds("--interval", arguments.interval)
    engine = await open_engine(url, arguments.timeout, read_only=True)
    async with AsyncExitStack() as stack:
        stack.push_async_callback(engine.close)
        cluster = await stack.enter_async_context(connect(engine=engine))
        shown = None
        while True:
            try:
                summaries = await _summaries(cluster, arguments.prefix)
                text = _rendered(summaries, as_json=arguments.json)
                state = _rendered(list(map(_without_running_times, summaries)), as_json=arguments.json)
            except TRANSIENT as error:
                if not arguments.watch:
                    raise
                # Replaces the table, so that old data does not look current.
                problem = one_line(f"the engine does not respond: {in_words(error)}")
                text = json.dumps({"elections": None, "error": problem}) if arguments.json else problem
                state = text
            if state != shown:
                redraw = arguments.watch and not arguments.json
                before = CLEAR_SCREEN if redraw and sys.stdout.isatty() else "\n" if redraw and shown else ""
                print(before + text, flush=True)
                shown = state
            if not arguments.watch:
                return
            await sleep(interval_s)


async def _summaries(cluster: Cluster, prefix: str) -> list[ElectionSummary]:
    """The summaries, with the problems that only the replicated recipes can detect."""
    summaries = list(await cluster.elections(prefix))
    for index, one in enumerate(summaries):
        if one.kind in (ElectionKind.PARTITIONS, ElectionKind.STANDBY) and one.problem is None:
            status = await answered(recipe_status(cluster.election(one.name)))
            summaries[index] = replace(one, problem=next(iter(recipe_problems(status)), None))
    return summaries


def _without_running_times(summary: ElectionSummary) -> ElectionSummary:
    """That a run has become a little older is no change for `--watch`."""
    jobs = (
        replace(job, duration_ms=None) if job.outcome == RunOutcome.RUNNING else job for job in summary.jobs
    )
    return replace(summary, jobs=tuple(jobs))


def _rendered(summaries: Sequence[ElectionSummary], *, as_json: bool) -> str:
    if as_json:
        return json.dumps({"elections": [_as_data(one) for one in summaries]})
    return "\n".join(_table(summaries)) if summaries else "no elections"


def _as_data(one: ElectionSummary) -> dict[str, Any]:
    return asdict(one) | {
        "token_text": None if one.token is None else str(one.token),
        "paused": msgspec.to_builtins(one.paused),
        "problem": None if one.problem is None else one.problem._asdict(),
    }


def _table(summaries: Sequence[ElectionSummary]) -> Iterator[str]:
    rows = [COLUMNS, *(tuple(map(one_line, _row(one))) for one in summaries)]
    widths = [min(COLUMN_WIDTH_MAX, max(map(len, column))) for column in zip(*rows, strict=True)]
    for row, jobs in zip(rows, [(), *(one.jobs for one in summaries)], strict=True):
        yield "  ".join(map(str.ljust, row, widths, strict=True)).rstrip()
        yield from (one_line(f"  {job_line(job)}") for job in jobs)


def _row(one: ElectionSummary) -> tuple[str, ...]:
    if is_semaphore_queue(one.name):
        one = replace(one, leader=None, token=None, since_ms=None)
    return (
        one.name,
        one.kind,
        one.leader or "-",
        str(one.token or "-"),
        "-" if one.since_ms is None else format_time(one.since_ms),
        str(len(one.candidates)),
        _state(one),
    )


def _activity(one: ElectionSummary) -> str:
    if not one.candidates:
        return "idle"
    if any(job.outcome == RunOutcome.RUNNING for job in one.jobs):
        return "running"
    return "waiting for a slot" if is_semaphore_queue(one.name) else "ok"


def _state(one: ElectionSummary) -> str:
    paused = "paused, but the leader still runs jobs" if one.leader and one.jobs else "paused"
    if one.problem is None:
        return paused if one.paused else _activity(one)
    is_also_paused = one.paused and one.problem.code is not StatementCode.PAUSED
    text = f"warning: {one.problem.text}" if one.problem.code is StatementCode.SLOW else one.problem.text
    return f"{paused}; {text}" if is_also_paused else text


def prune_command(arguments: argparse.Namespace) -> int:
    """Remove unused elections, and print their names. Raises IncumbentError."""
    if arguments.include_data and not arguments.prefix:
        raise InvalidInput("--include-data", "needs --prefix", "specify the elections whose data to delete")
    options = PruneOptions(
        older_than_s=seconds("--older-than", arguments.older_than, 0.0),
        prefix=arguments.prefix,
        dry_run=arguments.dry_run,
        include_settings=arguments.include_settings,
        include_data=arguments.include_data,
    )
    asyncio.run(_prune(find_url(arguments.url), options, arguments))
    return 0


async def _prune(url: str, options: PruneOptions, arguments: argparse.Namespace) -> None:
    # Read-only first, so that a mistyped URL creates no directory or table.
    engine = await open_engine(url, arguments.timeout, read_only=True)
    if not options.dry_run:
        await engine.close()
        engine = await open_engine(url, arguments.timeout, read_only=False)
    verb = "would remove" if options.dry_run else "removed"
    removed, kept = list[str](), Counter[KeptFor]()
    try:
        async with aclosing(prune(engine, options, wall_ms)) as results:
            async for name, reason in results:
                if reason is not None:
                    kept[reason] += 1
                    continue
                removed.append(name)
                if not arguments.json:
                    print(one_line(f"{verb} {name}"))
    finally:
        await engine.close()
    if arguments.json:
        counts = {reason: kept[reason] for reason in KeptFor}
        print(json.dumps({"dry_run": options.dry_run, "removed": sorted(removed), "kept": counts}))
        return
    print(f"{verb} {len(removed)} of {len(removed) + kept.total()} elections")
    for reason in sorted(kept):
        print(f"kept {kept[reason]}: {KEPT[reason]}")
