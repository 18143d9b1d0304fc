"""A candidate as users write it: connect, campaign, check the term, write to a fenced resource, and sometimes resign."""

import asyncio
from collections.abc import Callable
from random import Random
from typing import Final

from incumbent.check.history import HistoryEvent, HistoryEventKind
from incumbent.engines.cluster.engine import ClusterEngine
from incumbent.errors import IncumbentError, LeadershipLost
from incumbent.leadership.campaign.election_wait import BehindAnother
from incumbent.leadership.connect import Cluster, connect
from incumbent.leadership.events import EventKind, TermEvent
from incumbent.leadership.support.environment import Environment
from incumbent.leadership.term import Term
from incumbent.sim.kernel import Kernel
from incumbent.sim.network import MS
from incumbent.sim.whole.process import ProcessDeadlines
from incumbent.sim.whole.voter import WholeVoter

ELECTION: Final = "e"
WRITE_DELAY_MAX_NS: Final = 30 * MS
THINK_MAX_S: Final = 0.08
RESIGNS: Final = 0.03
KINDS: Final = {
    EventKind.ELECTED: HistoryEventKind.ELECTED,
    EventKind.EXTENDED: HistoryEventKind.EXTENDED,
    EventKind.JEOPARDY: HistoryEventKind.JEOPARDY,
    EventKind.LOST: HistoryEventKind.ENDED,
    EventKind.RELEASED: HistoryEventKind.ENDED,
}


class SimResource:
    """Refuses writes with a token below the highest that it has seen. `history` is what the checker reads."""

    def __init__(self, kernel: Kernel) -> None:
        self.history: list[HistoryEvent] = []
        self.accepted = 0
        self.refused = 0
        self._kernel = kernel
        self._highest = 0

    def note(self, kind: HistoryEventKind, **facts: object) -> None:
        self.history.append(HistoryEvent(kind, self._kernel.now_ns, len(self.history) + 1, **facts))  # type: ignore[arg-type]

    def write(self, token: int) -> None:
        if token < self._highest:
            self.refused += 1
            self.note(HistoryEventKind.REFUSED, election=ELECTION, token=token, highest=self._highest)
        else:
            self.accepted += 1
            self._highest = token
            self.note(HistoryEventKind.ACCEPTED, election=ELECTION, token=token)


class WholeCandidate:
    """The campaigns of one process, one after another, until the process ends."""

    def __init__(
        self,
        home: WholeVoter,
        name: str,
        engine: ClusterEngine,
        resource: SimResource,
        kernel: Kernel,
        random: Random,
    ) -> None:
        self._home = home
        self._name = name
        self._engine = engine
        self._resource = resource
        self._kernel = kernel
        self._random = random

    async def run(self, *, ttl_s: float, fenced: bool) -> None:
        world = environment_of(self._home, self._kernel, self._random)
        self._resource.note(HistoryEventKind.AVAILABLE, election=ELECTION, process=self._name)
        async with connect(engine=self._engine, ttl=ttl_s, world=world) as cluster:
            while True:
                await self._stand(cluster, fenced=fenced)
                await asyncio.sleep(self._random.random() * THINK_MAX_S)

    async def run_short_lived(self, *, ttl_s: float, fenced: bool) -> None:
        """Like a cron job: each attempt has a new session, and leaves if another candidate is in front."""
        self._resource.note(HistoryEventKind.AVAILABLE, election=ELECTION, process=self._name)
        while True:
            world = environment_of(self._home, self._kernel, self._random)
            async with connect(engine=self._engine, ttl=ttl_s, world=world) as cluster:
                await self._stand(cluster, fenced=fenced, waits=False)
            await asyncio.sleep(self._random.uniform(ttl_s, 2 * ttl_s))

    async def _stand(self, cluster: Cluster, *, fenced: bool, waits: bool = True) -> None:
        election = cluster.election(ELECTION, candidate=self._name, fenced=fenced, listener=self._listen)
        campaign = election.campaign()
        if not waits:
            campaign.only_as_first()
        # the cluster does not answer: try again
        try:
            async with campaign as term:
                await self._lead(term)
        except LeadershipLost, BehindAnother:
            return
        except IncumbentError:
            await asyncio.sleep(THINK_MAX_S)

    async def _lead(self, term: Term) -> None:
        while self._random.random() > RESIGNS:
            term.check()
            self._resource.note(
                HistoryEventKind.ACTING,
                election=ELECTION,
                candidate=self._name,
                process=self._name,
                token=term.token,
            )
            self._kernel.after(
                int(self._random.random() * WRITE_DELAY_MAX_NS), self._resource.write, term.token
            )
            await asyncio.sleep(self._random.random() * THINK_MAX_S)

    def _listen(self, event: TermEvent) -> None:
        self._resource.note(
            KINDS[event.kind],
            election=ELECTION,
            candidate=self._name,
            process=self._name,
            token=event.token,
            deadline_ns=self._real_ns(event.deadline_ns),
            reason=event.reason.value if event.reason is not None else "",
        )

    def _real_ns(self, host_ns: int) -> int:
        """The real time at which the clock of this host shows `host_ns`."""
        ahead_ns = host_ns - self._home.now_ns()
        return self._kernel.now_ns + self._home.real_delay_ns(ahead_ns)


def environment_of(home: WholeVoter, kernel: Kernel, random: Random) -> Environment:
    """What leadership code in this voter's process needs: the clock of its host, alarms and random numbers."""
    assert home.process is not None
    deadlines = ProcessDeadlines(home.process, kernel, home.now_ns, home.real_delay_ns)
    return Environment(HostClock(home.now_ns), deadlines, Random(random.random()))


class HostClock:
    def __init__(self, now_ns: Callable[[], int]) -> None:
        self.now_ns = now_ns
