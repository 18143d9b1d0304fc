"""A worker's requests to the engine, apart from its campaigns. They run on the cluster's event loop."""

import asyncio
from collections.abc import Sequence
from contextlib import aclosing, suppress
from functools import partial
from typing import Final

from incumbent.engines.api import Member, Roster
from incumbent.errors import MemberGone
from incumbent.leadership.context import ClientContext
from incumbent.leadership.core.lease import RELEASE_DELAY_S
from incumbent.leadership.election import Election
from incumbent.leadership.state.election_state import ElectionState
from incumbent.leadership.state.member_value import member_value
from incumbent.leadership.state.shares import WorkerReport, encode_report, key_group
from incumbent.leadership.support.turns import Lane
from incumbent.leadership.watch import follow_group, read_or_give_up
from incumbent.recipes.lasting_member import LastingMember
from incumbent.system.unmocked import sleep

CONFIRM_EVERY_S: Final = 5.0
"""How often a worker confirms that it still holds one of its keys. Its renewals already cover all of them."""
POLL_S_MIN: Final = 0.5
POLLS_PER_S: Final = 10
"""Of all workers together. On Redis, PostgreSQL and Kubernetes, only a read shows that a worker has stopped renewing."""


class ShareMember:
    """`election` has the share's group, and the options with which its keys campaign."""

    def __init__(self, context: ClientContext, election: Election, ttl: float) -> None:
        self._context = context
        self._election = election
        self._ttl = ttl
        self._lasting: LastingMember | None = None
        self._states = follow_group(
            context, election.name, self._read, lambda state: state.roster.cursor, _poll_s
        )
        self._reading = asyncio.Lock()
        self._confirming = asyncio.Lock()
        self._offers = Lane(context.lock_turns)  # a worker can offer nearly all keys at once

    @property
    def id(self) -> str:
        """See `LastingMember.id`. Any thread can read it."""
        return "" if self._lasting is None else self._lasting.id

    async def join(self, report: WorkerReport) -> None:
        """Call `leave` afterwards, also if this raises."""
        self._context.check_open()
        group = self._election.name
        # The same delay as the keys' campaigns have, so that they share the session.
        release_delay = 0.0 if self._election.fenced else RELEASE_DELAY_S
        self._lasting = LastingMember(
            self._context, group, self._value(report), ttl=self._ttl, release_delay=release_delay
        )
        with self._context.engine_status.waiting(group):
            await self._lasting.begin()

    async def publish(self, report: WorkerReport) -> None:
        assert self._lasting is not None
        with suppress(MemberGone):  # it has left meanwhile
            await self._lasting.say(self._value(report))

    async def next_state(self) -> ElectionState | None:
        """Return the share's group once it may have changed, or None during an outage."""
        async with self._reading:
            return await anext(self._states)

    async def leave(self) -> None:
        if self._lasting is not None:
            await self._lasting.end()
        async with self._reading:  # another event loop's cancellation may still be on its way
            await self._states.aclose()

    async def next_confirmation(self) -> None:
        """The keys take turns, so that an idle worker's requests don't grow with them."""
        async with self._confirming:
            await sleep(CONFIRM_EVERY_S)

    async def wait_for_successor(self, holder: Member) -> bool:
        """Wait until another worker queues behind the key's holder. Returns False if the holder has been removed."""

        async def read() -> Roster:
            return await self._context.engine.roster(holder.group)

        rosters = follow_group(self._context, holder.group, read, _cursor_of, lane=self._offers)
        async with aclosing(rosters):
            while True:
                roster = await anext(rosters)
                if roster is None:
                    continue
                members = [(entry.id, entry.order) for entry in roster.members]
                if members[:1] != [(holder.id, holder.revision)]:
                    return False
                if len(members) > 1:
                    return True

    async def find_free(self, keys: Sequence[str]) -> set[str]:
        """Return the keys that nobody holds or waits for. It stops at the first error."""
        free = set[str]()
        for key in keys:
            group = key_group(self._election.name, key)
            roster = await read_or_give_up(self._context, group, partial(self._context.engine.roster, group))
            if roster is None:
                break
            if not roster.members:
                free.add(key)
        return free

    async def _read(self) -> ElectionState:
        return await self._context.read_election(self._election.name)

    def _value(self, report: WorkerReport) -> bytes:
        return member_value(self._election.candidate, encode_report(report))


def _poll_s(state: ElectionState) -> float:
    return max(POLL_S_MIN, len(state.queue) / POLLS_PER_S)


def _cursor_of(roster: Roster) -> object:
    return roster.cursor
