"""Follows an election without being a candidate."""

from collections.abc import AsyncGenerator
from contextlib import aclosing
from typing import Final

from incumbent.engines.quiet import may_be_quiet
from incumbent.leadership.context import ClientContext
from incumbent.leadership.core.lease import NS_PER_S
from incumbent.leadership.reports.leader import (
    UNKNOWN,
    Leader,
    Sighting,
    is_unsettled,
    leader_of,
    needs_history,
)
from incumbent.leadership.state.dead_members import before_first_live, read_without_dead
from incumbent.leadership.state.election_state import ElectionState
from incumbent.leadership.support.environment import log
from incumbent.leadership.support.free_locks import UNWATCHED_S
from incumbent.leadership.watch import follow_group, read_or_give_up
from incumbent.system.backoff import Backoff

SETTLE_S: Final = 0.5
"""A first candidate that says nothing within this time does not lead: it died, or its release does not know `waits`."""
SETTLE_PAUSE_S_MIN: Final = 0.01


async def observe(context: ClientContext, election: str) -> AsyncGenerator[Sighting]:
    """Yield who leads: first as of now, then after each change, the latest only.

    A Leader led at the revision that was read, and tokens never fall. UNKNOWN: the engine did not respond for `outage_s`,
    or it shows a lower token than before, as a restored one does. Observing goes on after that.
    """
    last: list[Sighting] = []  # what was yielded last
    token_max = 0
    states = follow_group(
        context, election, lambda: _read_state(context, election), lambda state: state.roster.cursor
    )
    async with aclosing(states):
        async for state in states:
            sighting = _sighting(state)
            if isinstance(sighting, Leader) and sighting.token:
                if sighting.token < token_max:
                    log.error(
                        "%s: the token fell to %d from %d, so the engine was restored or replaced; see `incumbent engine bump URL --above TOKEN`",
                        election,
                        sighting.token,
                        token_max,
                    )
                    sighting = UNKNOWN
                else:
                    token_max = sighting.token
            if last != [sighting]:
                last = [sighting]
                yield sighting


async def read_leader(context: ClientContext, election: str) -> Sighting:
    """Return who leads now, or UNKNOWN if the engine does not respond within `outage_s`."""
    state = await read_without_dead(
        election,
        lambda: read_or_give_up(context, election, lambda: _read_state(context, election)),
        lambda state: () if state is None else before_first_live(state.roster.members),
    )
    return _sighting(state)


def _sighting(state: ElectionState | None) -> Sighting:
    return UNKNOWN if state is None else leader_of(state.roster, state.control, state.records)


async def _read_state(context: ClientContext, election: str) -> ElectionState:
    state = await context.read_election(election)
    return await read_settled(context, election) if needs_history(state.queue, state.control) else state


async def read_settled(context: ClientContext, election: str) -> ElectionState:
    """Read the election with its history. While the first candidate has not written whether it leads, read again, for up to
    SETTLE_S. The holder of a lock may need UNWATCHED_S more to notice the operator's command."""
    backoff = Backoff(context.environment.rng, min_s=SETTLE_PAUSE_S_MIN)
    settle_s = SETTLE_S + (UNWATCHED_S if may_be_quiet(election) else 0)
    until_ns = context.environment.clock.now_ns() + round(settle_s * NS_PER_S)
    while True:
        state = await context.read_election(election, history=True)
        unsettled = is_unsettled(state.roster, state.control, state.records)
        if not unsettled or context.environment.clock.now_ns() >= until_ns:
            return state
        await backoff.pause()
