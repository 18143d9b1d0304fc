"""Drains a candidate in one election, or a host in all, and reports what was seen. The dashboard uses this too."""

import asyncio
from collections import defaultdict
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Final, NamedTuple

from incumbent.cli.elections import caveats
from incumbent.cli.elections.caveats import listed
from incumbent.cli.elections.host_drain import HostActivity, HostDrain, RemainingWork
from incumbent.cli.elections.recipes import election_context, read_queue, until_drained
from incumbent.cli.elections.shares import read_share
from incumbent.engines.inputs import check_name
from incumbent.errors import EngineError, IncumbentError
from incumbent.leadership.connect import Cluster, context_of
from incumbent.leadership.election import Election
from incumbent.leadership.operations import NAMES_SHOWN_MAX
from incumbent.leadership.results import Outcome, ResultCode
from incumbent.leadership.state.names import host_of, is_called
from incumbent.leadership.state.queue import possible_holder
from incumbent.leadership.support.engine_status import in_words
from incumbent.leadership.support.environment import TRANSIENT
from incumbent.system.unmocked import sleep

STEPPED_DOWN_POLL_S: Final = 0.1

ACTIVITIES: Final[Mapping[HostActivity, str]] = {
    HostActivity.WORKING: "{host} may still be leading or stopping in: {names}.",
    HostActivity.PAUSED: "{host} keeps leading these paused elections until they are resumed: {names}.",
    HostActivity.STUCK: "Work on {host} is still running although its term has ended, in: {names}.",
    HostActivity.FOREIGN: "Another library's candidate ignores the drain, so stop its process on {host}: {names}.",
    HostActivity.HOLDS_LOCK: "{host} holds these locks or semaphores, which are not drained: {names}.",
    HostActivity.AWAITS_LOCK: "{host} waits for these locks or semaphores, and can still get them: {names}.",
    HostActivity.DATA_NODE: "{host} is a running node of these data systems, which are not drained: {names}.",
    HostActivity.SIMILAR_NAME: "These candidates are working, and their names suggest that they run on {host}. "
    "Drain them by those names: {names}.",
    HostActivity.ENGINE_WAITS: "The engine may have lost leases, so it can't show whether work still runs in: {names}.",
}
ENDS_BY_ITSELF: Final = frozenset(ACTIVITIES) - {
    HostActivity.PAUSED,
    HostActivity.FOREIGN,
    HostActivity.DATA_NODE,
    HostActivity.SIMILAR_NAME,
}


class DrainReport(NamedTuple):
    ok: bool
    """Every change was stored. An undrain also fails if it has probably missed its host."""
    is_stopped: bool
    """The work was seen to stop. Always false after an undrain."""
    lines: list[str]
    """Sentences for a terminal or a web page. The first has the result."""
    code: ResultCode = ResultCode.DONE
    """The result of the change. NOT_YET means that it is unknown, and not that it has failed."""
    stop_code: ResultCode = ResultCode.DONE
    """The result of the wait. It is NOT_YET if the work may yet stop, or couldn't be read."""
    may_stop_soon: bool = False
    """Waiting longer may help."""
    changed: tuple[str, ...] = ()
    """The names in which a host is now drained, or is no longer drained after an undrain."""
    failed: tuple[tuple[str, str], ...] = ()
    """The names that couldn't be read or changed, each with its error."""
    remaining: tuple[RemainingWork, ...] = ()
    """What the host still does."""


# --- one election -----------------------------------------------------------------------------------------------------


async def drain_one(election: Election, name: str, timeout_s: float) -> DrainReport:
    """Drain a candidate or a host in one election. Raises IncumbentError if the drain wasn't seen to be stored."""
    caveat = await caveats.before_drain(election, name)
    outcome = await election.operations.drain(name)
    outcome = await until_drained(election, outcome, name, timeout_s)
    stop = await _until_stepped_down(election, outcome, timeout_s) if outcome.ok else outcome
    may_stop_soon = False
    if stop.code is ResultCode.FOREIGN:
        caveat = "The drain has no effect: another library's candidate is involved, and it ignores commands."
    elif stop.code is ResultCode.NOT_YET and await _leads_in_pause(election, name):
        caveat = f"{name} stays drained, but keeps leading because the election is paused. It steps down when the election is resumed."
    elif stop.code is ResultCode.NOT_YET:
        caveat = f"{name} stays drained, but may still be leading or stopping after {timeout_s:g} s."
        may_stop_soon = True
    return DrainReport(
        ok=True,
        is_stopped=not caveat,
        lines=[
            caveat
            or f"{name} is drained in {election.name}, and doesn't work there. Other names are not affected."
        ],
        code=outcome.code,
        stop_code=stop.code,
        may_stop_soon=may_stop_soon,
    )


async def _until_stepped_down(election: Election, outcome: Outcome, timeout_s: float) -> Outcome:
    """Return `outcome` once no drained candidate's work runs, so that the host can be switched off."""
    with suppress(TimeoutError, *TRANSIENT):
        async with asyncio.timeout(timeout_s):
            while share := await read_share(election):
                if not any(one.may_work for one in share.workers if is_called(one.name, outcome.candidate)):
                    return outcome
                await sleep(STEPPED_DOWN_POLL_S)
            while True:
                queue = await read_queue(election)
                drained = [one for one in queue if is_called(one.candidate, outcome.candidate)]
                if any(one.info is None for one in drained):
                    return replace(outcome, code=ResultCode.FOREIGN)
                if possible_holder(queue) not in drained:  # the history may lack a busy holder
                    return outcome
                await sleep(STEPPED_DOWN_POLL_S)
    return replace(outcome, code=ResultCode.NOT_YET)


async def _leads_in_pause(election: Election, name: str) -> bool:
    context = election_context(election)
    with suppress(IncumbentError, TimeoutError):  # this only chooses the explanation
        async with asyncio.timeout(context.outage_s):
            if await read_share(election):  # its workers give up their keys even during a pause
                return False
            state = await context.read_election(election.name)
        holder = possible_holder(state.queue)
        if holder is not None and not holder.ended and is_called(holder.candidate, name):
            return state.control.paused is not None
    return False


# --- a whole host -----------------------------------------------------------------------------------------------------


async def drain_host(cluster: Cluster, host: str, *, prefix: str, timeout_s: float) -> DrainReport:
    """Drain a host in all elections, schedules and shares, and then wait up to `timeout_s` for its work to stop.

    The report includes the engine's errors. Raises InvalidInput, and Unsupported if the engine can't list elections.
    """
    progress = _begin(cluster, host, prefix)
    try:
        await progress.drain(timeout_s)
    except (EngineError, *TRANSIENT) as error:
        done = f"{host} is drained in at least {_count(progress)}, but it is unknown whether its work has stopped."
        return _interrupted(progress, done, error, _not_covered(prefix))
    remaining = tuple(sorted(one for each in progress.remaining.values() for one in each))
    reasons = {one.reason for one in remaining}
    doubt = _doubt_about_name(progress)
    if doubt:
        stop_code = ResultCode.NO_CANDIDATE
    elif progress.failed or reasons - ENDS_BY_ITSELF - {HostActivity.PAUSED}:
        stop_code = ResultCode.UNABLE
    elif remaining:
        stop_code = ResultCode.NOT_YET
    else:
        stop_code = ResultCode.DONE
    is_stopped = stop_code is ResultCode.DONE
    scope = f" in names that start with {prefix}" if prefix else ""
    result = f"and leads nothing{scope}" if is_stopped else "but don't switch it off yet"
    lines = [
        f"{host} is drained in {_count(progress)}, {result}.",
        *([doubt] if doubt else []),
        *_failures(progress),
        *_activities(host, remaining),
        *_to_check(progress),
        _not_covered(prefix),
    ]
    return _report(progress, lines)._replace(
        is_stopped=is_stopped,
        stop_code=stop_code,
        may_stop_soon=bool(reasons & ENDS_BY_ITSELF) and not progress.failed,
        remaining=remaining,
    )


async def undrain_host(cluster: Cluster, host: str, *, prefix: str) -> DrainReport:
    """Remove the drains of a host and its candidates from all elections, schedules and shares. Raises as `drain_host`."""
    progress = _begin(cluster, host, prefix)
    try:
        await progress.undrain()
    except (EngineError, *TRANSIENT) as error:
        done = f"{host} was undrained in at least {_count(progress)}, and may still be drained in others."
        return _interrupted(progress, done, error)
    if progress.changed:
        lines = [f"{host} is no longer drained in {_count(progress)}."]
    elif progress.failed or progress.still_drained:
        lines = ["Nothing was changed."]
    else:
        lines = [f"Nothing was changed, because {host} is not drained in any election, schedule or share."]
    lines += _failures(progress)
    if progress.still_drained:
        lines.append(
            f"{host} stays drained in these, which need their own undrain: {listed(progress.still_drained)}."
        )
    if prefix:
        lines.append(f"This doesn't cover names that don't start with {prefix}.")
    report = _report(progress, lines)
    if progress.changed or progress.failed:
        return report
    if progress.others_drained and not (progress.is_known or progress.still_drained):
        doubt = f"No candidate or host is called {host}. Still drained: {listed(progress.others_drained)}."
        return report._replace(ok=False, code=ResultCode.NO_CANDIDATE, lines=[*lines, doubt])
    return report._replace(code=ResultCode.ALREADY)


def _begin(cluster: Cluster, host: str, prefix: str) -> HostDrain:
    context = context_of(cluster)
    context.check_open()
    return HostDrain(context, check_name("host", host), prefix)


def _report(progress: HostDrain, lines: list[str]) -> DrainReport:
    return DrainReport(
        ok=not progress.failed,
        is_stopped=False,
        lines=lines,
        code=ResultCode.UNABLE if progress.failed else ResultCode.DONE,
        changed=tuple(sorted(progress.changed)),
        failed=tuple(sorted(progress.failed.items())),
    )


def _interrupted(progress: HostDrain, done: str, error: Exception, *more: str) -> DrainReport:
    lines = [done, f"It was interrupted, so try again: {in_words(error)}.", *_failures(progress), *more]
    return _report(progress, lines)._replace(ok=False, code=ResultCode.NOT_YET, stop_code=ResultCode.NOT_YET)


def _count(progress: HostDrain) -> str:
    count = len(progress.changed)
    return "1 election, schedule or share" if count == 1 else f"{count} elections, schedules and shares"


def _doubt_about_name(progress: HostDrain) -> str:
    """Return why the absence of work under this name proves nothing about a host, or an empty string."""
    host = progress.host
    if not progress.is_known:
        hosts = listed(set(map(host_of, progress.seen)))
        return (
            f"No candidate or host is called {host}, so no work was seen to stop. "
            f"If the name is wrong, undrain it. Known names: {hosts}."
        )
    if host in progress.seen and host_of(host) != host:
        return f"{host} is only one process, so others on its host {host_of(host)} can still lead."
    return ""


def _failures(progress: HostDrain) -> Iterator[str]:
    names_by_error = defaultdict[str, list[str]](list)
    for name, error in sorted(progress.failed.items()):
        names_by_error[error].append(name)
    errors = list(names_by_error)
    for error in errors[:NAMES_SHOWN_MAX]:
        yield f"It failed for {listed(names_by_error[error])}: {error.removesuffix('.')}."
    if others := [name for error in errors[NAMES_SHOWN_MAX:] for name in names_by_error[error]]:
        yield f"It also failed for {listed(others)}."


def _activities(host: str, remaining: tuple[RemainingWork, ...]) -> Iterator[str]:
    for reason, sentence in ACTIVITIES.items():
        found = [one for one in remaining if one.reason is reason]
        if reason is HostActivity.SIMILAR_NAME:
            names = {f"{one.candidate} in {one.election}" for one in found}
        else:
            names = {one.election for one in found}
        if names:
            yield sentence.format(host=host, names=listed(names))


def _to_check(progress: HostDrain) -> Iterator[str]:
    """What only the operator can know."""
    if standbys := progress.absent_replica - progress.remaining.keys():
        yield f"Check that the replica on {progress.host} has stopped, because it may be catching up in: {listed(standbys)}."
    if names := {name for each in progress.unplaced.values() for name in each}:
        yield (
            f"Check that none of these working candidates runs on {progress.host}, "
            f"because their names don't show their hosts: {listed(names)}."
        )


def _not_covered(prefix: str) -> str:
    outside = f"names that don't start with {prefix}, " if prefix else ""
    return (
        f"The drain doesn't cover {outside}names that are created later or hidden from these credentials, "
        "candidates that set another name, work that was forced out, locks, semaphores, memberships, partitions, standbys, rings or caches."
    )
