"""What to add to a command's result if that doesn't show the effect which the operator wants.

Each function returns a sentence, or an empty string. The command has its result already, so none of them raises
for an error of the engine.
"""

import asyncio
import shlex
from collections.abc import Awaitable, Collection
from contextlib import suppress
from typing import Final

from incumbent.cli.elections.names import is_known
from incumbent.cli.elections.recipes import election_context, kept_after_drain, node_names
from incumbent.errors import IncumbentError
from incumbent.leadership.election import Election
from incumbent.leadership.operations import NAMES_SHOWN_MAX
from incumbent.leadership.reports.explanation import StatementCode, explain
from incumbent.leadership.reports.summary import is_semaphore_queue
from incumbent.leadership.results import Outcome, ResultCode
from incumbent.leadership.state.control import drained_names
from incumbent.leadership.state.names import host_of, is_called

UNCHECKED: Final = "Its effect could not be checked, because the election could not be read."
_STATES: Final = (
    StatementCode.LEADS,
    StatementCode.STARTING,
    StatementCode.STOPPING,
    StatementCode.STUCK,
    StatementCode.NO_PROOF,
    StatementCode.NOBODY_MAY,
    StatementCode.NO_CANDIDATES,
    StatementCode.PAUSED,
)
"""The statements that say who leads, or why nobody does."""


async def after_pause(election: Election) -> str:
    async def read() -> str:
        if not await election.candidates():  # valid before a deployment, but may be a typo
            return f"{election.name} has no candidates; if the name is wrong, run `incumbent resume` for it"
        if await election.leader() and await election.operations.jobs():
            advice = f"to stop them, run `incumbent resign URL {shlex.quote(election.name)}`"
            return f"the current leader keeps running its jobs; {advice}"
        return ""

    return await _in_time(election, read())


async def unless_known(election: Election) -> str:
    """Why a command that had nothing to change has probably missed its election."""

    async def read() -> str:
        if await is_known(election_context(election).engine, election.name):
            return ""
        return f"{election.name} has no candidates and no history, so check its name."

    return await _in_time(election, read(), UNCHECKED)


async def before_drain(election: Election, name: str) -> str:
    """Why the host's work may continue although no candidate of that name leads.

    It is called first, because a drained process may exit.
    """

    async def read() -> str:
        if kept := await kept_after_drain(election, name):
            return kept
        known = await _known_candidates(election, name)
        if any(is_called(one, name) for one in known):
            return ""
        hosts = listed(set(map(host_of, known)))
        return f"No candidate or host is called {name}, so no work was seen to stop. Known names: {hosts}."

    return await _in_time(election, read(), UNCHECKED)


async def unless_undrainable(election: Election, name: str) -> str:
    """Why an `undrain` that had nothing to change has probably missed its candidate."""

    async def read() -> str:
        drained = drained_names(await election.operations.control())
        if not drained or any(is_called(one, name) for one in await _known_candidates(election, name)):
            return ""
        return f"No candidate or host is called {name}. Still drained: {listed(drained)}."

    return await unless_known(election) or await _in_time(election, read(), UNCHECKED)


async def _known_candidates(election: Election, name: str) -> set[str]:
    state = await election_context(election).read_election(election.name, history=True)
    known = {one.candidate for one in state.queue}
    known.update(record.candidate for record in state.records)
    known.update(await node_names(election))
    # The drain of a host also stores the full names of the candidates that it found.
    known.update(one for one in state.control.drained if one != name and host_of(one) == name)
    return known


async def after_undrain(election: Election, outcome: Outcome) -> str:
    async def read() -> str:
        drained = drained_names(await election.operations.control())
        return f"Still drained: {listed(drained)}." if drained else "No candidate or host is drained."

    return "" if outcome.code is ResultCode.DONE else await _in_time(election, read())


async def after_action(election: Election, outcome: Outcome) -> str:
    """What was seen instead of the result of `anoint`, `evict`, `resign` or `handover`."""

    async def read_state() -> str:
        return next((one.text for one in await election.operations.why() if one.code in _STATES), "")

    async def read_names() -> str:
        names = {one.candidate for one in await election.candidates()}
        return f"The candidates are: {listed(names)}." if names else ""

    if outcome.code in (ResultCode.NOT_YET, ResultCode.GONE):
        return await _in_time(election, read_state())
    if outcome.code is ResultCode.NO_CANDIDATE:
        return await _in_time(election, read_names())
    return ""


async def unless_begun(election: Election) -> str:
    """A dead candidate becomes first too, and looks like the leader until its session ends."""

    if is_semaphore_queue(election.name):
        return "this is the semaphore's first waiter, which holds no slot"

    async def read() -> str:
        state = await election_context(election).read_election(election.name, history=True)
        why = explain(state.queue, state.roster.token, state.control, state.records)
        return next((one.text for one in why if one.code is StatementCode.STARTING), "")

    return await _in_time(election, read())


async def _in_time(election: Election, caveat: Awaitable[str], otherwise: str = "") -> str:
    with suppress(IncumbentError, TimeoutError):
        async with asyncio.timeout(election_context(election).outage_s):
            return await caveat
    return otherwise


def listed(names: Collection[str]) -> str:
    listed = ", ".join(sorted(names)[:NAMES_SHOWN_MAX]) or "none"
    more = len(names) - NAMES_SHOWN_MAX
    return f"{listed} and {more} more" if more > 0 else listed
