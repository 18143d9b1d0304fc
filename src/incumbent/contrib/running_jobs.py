"""Tells a scheduler's leader which jobs its predecessors are still running.

A process that stops leading while jobs run stays a member of a second group until they have finished. The member's
value is a JSON object with the number of runs for the digest of each job. It ends with the process's session, so a
dead process blocks nothing.

The group is `semaphore/ELECTION/running-jobs`. Releases before 0.5.0 ignore it.
"""

import asyncio
import json
from collections import Counter
from collections.abc import Callable, Collection
from contextlib import aclosing, suppress
from functools import partial
from typing import Final

import msgspec

from incumbent.contrib.tick_record import digest
from incumbent.engines.api import Roster
from incumbent.errors import IncumbentError, NotAllowed
from incumbent.leadership.connect import Cluster, context_of
from incumbent.leadership.state.member_value import member_value, read_member
from incumbent.leadership.support.engine_status import RetryReport
from incumbent.leadership.term import Term
from incumbent.leadership.watch import follow_group
from incumbent.recipes.lasting_member import LastingMember
from incumbent.system.unmocked import sleep

POLL_S: Final = 0.1
"""How often a former leader checks whether its jobs have finished."""
RETRY_S: Final = 2.0
NAME_CHARS_MAX: Final = 250
"""So much of the election's name fits into the group's name, even with four bytes for each character."""


class RunningJobs:
    """The coroutines run on the cluster's event loop. The other members are thread-safe.

    `running` returns the job of each run in this process. `ttl` is the election's, or None if that uses the cluster's.
    """

    def __init__(self, election: str, running: Callable[[], Collection[str]], ttl: float | None) -> None:
        self._election = election
        self._running = running
        self._ttl = ttl
        # Named like a semaphore's slot, because the access rules for the election then cover it.
        self._group = f"semaphore/{election[:NAME_CHARS_MAX]}/running-jobs"
        self._others = Counter[str]()
        self._own = Counter[str]()  # the runs from this process's earlier terms
        self._stored = Counter[str]()
        self._following: asyncio.Task[None] | None = None
        self._publishing: asyncio.Task[None] | None = None

    def elsewhere(self, job: str) -> int:
        """Return how many runs of the job other processes have not finished."""
        return self._others[digest(job)] if self._others else 0

    @property
    def is_published(self) -> bool:
        """Whether the next leader will see all of this process's runs."""
        return self._own <= self._stored

    @property
    def remain(self) -> bool:
        """Whether a run from an earlier term is unfinished, so that the session has to stay open."""
        publishing = self._publishing
        return publishing is not None and not publishing.done() and bool(self._own & self._count())

    async def on_elected(self, cluster: Cluster, term: Term) -> None:
        """Read the other processes' runs, and follow them. Raises TimeoutError if the engine does not respond."""
        context = context_of(cluster)
        read = partial(context.engine.roster, self._group)

        async def follow() -> None:
            rosters = follow_group(context, self._group, read, lambda one: one.cursor)
            async with aclosing(rosters):
                async for roster in rosters:
                    if roster is not None:
                        self._others = _runs_in(roster, term.candidate)

        with suppress(NotAllowed):  # then the predecessor could not publish its runs, and waited for them
            async with asyncio.timeout(term.remaining()):
                self._others = _runs_in(await context.ask(read), term.candidate)
            self._following = context.tasks.spawn(follow(), "incumbent-follow-jobs")

    async def on_term_ended(self, cluster: Cluster, term: Term, release_delay: float) -> None:
        """Publish this process's runs in the background, until they have finished."""
        if self._following is not None:
            self._following.cancel()
        self._own = self._count()
        if self._own and (self._publishing is None or self._publishing.done()):
            publishing = self._publish(cluster, term.candidate, release_delay)
            self._publishing = context_of(cluster).tasks.spawn(publishing, "incumbent-publish-jobs")

    def _count(self) -> Counter[str]:
        return Counter(map(digest, self._running()))

    def _unfinished(self) -> Counter[str]:
        self._own = self._own & self._count()  # a new object, because other threads read it
        return self._own

    async def _publish(self, cluster: Cluster, candidate: str, release_delay: float) -> None:
        context = context_of(cluster)
        ttl = self._ttl or context.lease_ttl
        attempts = RetryReport(context.engine_status)
        while (runs := self._unfinished()) and not context.closed:
            value = _value(candidate, runs)
            member = LastingMember(context, self._group, value, ttl=ttl, release_delay=release_delay)
            try:
                await member.begin()
                attempts.worked()
                self._stored = runs
                while runs := self._unfinished():
                    if runs != self._stored:
                        self._stored = self._stored & runs
                        await member.say(_value(candidate, runs))
                        self._stored = runs
                    await sleep(POLL_S)
            except IncumbentError as error:
                about = f"{self._election}: cannot publish the running jobs, so a handover waits for them: "
                attempts.failed(error, lasting_s=0.0, about=about)
                await sleep(RETRY_S)
            finally:
                self._stored = Counter()
                await member.end()


def _value(candidate: str, runs: Counter[str]) -> bytes:
    return member_value(candidate, json.dumps(runs, separators=(",", ":")).encode())


def _runs_in(roster: Roster, own_name: str) -> Counter[str]:
    runs = Counter[str]()
    for candidate, _, value in map(read_member, roster.members):
        if candidate != own_name:
            runs.update(msgspec.json.decode(value, type=dict[str, int]))
    return runs
