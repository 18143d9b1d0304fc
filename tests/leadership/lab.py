"""Cluster objects on a simulated engine, in virtual time."""

import asyncio
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from pathlib import Path
from random import Random

from incumbent.errors import EngineUnavailable, IncarnationChanged
from incumbent.leadership.connect import Cluster, connect
from incumbent.leadership.election import Campaign
from incumbent.leadership.events import EventKind, TermEvent
from incumbent.leadership.support.environment import Environment
from incumbent.leadership.term import Term
from tests.engines.stranger import SkippingStranger, StrangerEngine, StrangerStore
from tests.sim.loop import Simulation

TTL_S = 6.0
NS = 1_000_000_000


class Lab:
    """One engine service. Each `host` is one process with its own engine client, clock and cluster object."""

    def __init__(self, sim: Simulation, *, announces_expiry: bool = True) -> None:
        self.sim = sim
        self.store = StrangerStore(sim.clock.now_ns, announces_expiry=announces_expiry)
        self.events: list[TermEvent] = []
        self.details: list[str] = []  # of losses, for people

    def engine(self) -> StrangerEngine:
        return SkippingStranger(self.store)

    def connect(
        self,
        engine: StrangerEngine | None = None,
        *,
        ttl: float = TTL_S,
        ppm: int = 0,
        resume: Path | None = None,
    ) -> AbstractAsyncContextManager[Cluster]:
        clock, deadlines = self.sim.host(ppm=ppm, offset_ns=self.sim.rng.randrange(10**12))
        world = Environment(clock, deadlines, Random(self.sim.rng.random()), wall_ms=self.wall_ms)
        return connect(engine=engine or self.engine(), ttl=ttl, world=world, resume=resume)

    def members(self, election: str = "e") -> list[str]:
        group = self.store.groups.get(election)
        return [] if group is None else [m.value.partition(b"\0")[0].decode() for m in group.members]

    def wall_ms(self) -> int:
        return self.sim.clock.now_ns() // 1_000_000

    def kinds(self, *, candidate: str | None = None) -> list[EventKind]:
        return [e.kind for e in self.events if candidate in (None, e.candidate)]

    @property
    def now_s(self) -> float:
        return self.sim.clock.now_ns() / NS


class PromotableEngine(SkippingStranger):
    """After `promote`, the sessions that it has opened can't lead any more, but the store keeps them."""

    def __init__(self, store: StrangerStore) -> None:
        super().__init__(store)
        self._opened, self._former = set(), set()

    def promote(self) -> None:
        self._former |= self._opened

    async def open_session(self, ttl, request_id, *, release_delay=0.0):
        session = await super().open_session(ttl, request_id, release_delay=release_delay)
        self._opened.add(session.ref)
        return session

    async def renew(self, session) -> None:
        if session.ref in self._former:
            raise IncarnationChanged("a replica was promoted")
        await super().renew(session)

    async def retain(self, session) -> None:
        await self._call("retain", lambda: self.store.renew(session.ref))

    async def leave_others(self, session, groups) -> None:
        def leave() -> None:
            for name in self.store.groups.keys() - groups:
                for member in [
                    each for each in self.store.groups[name].members if each.session == session.ref
                ]:
                    self.store.remove(name, member.id, member.revision)

        await self._call("leave_others", leave)


def cut(engine: StrangerEngine, *methods: str) -> None:
    """From now on these calls (all, if none is named) do not reach the service, until `mend`."""

    async def refuse(method: str) -> None:
        if not methods or method in methods:
            raise EngineUnavailable("cut off")

    engine.on_request = refuse


def mend(engine: StrangerEngine) -> None:
    engine.on_request = None


async def lead_until_lost(campaign: Campaign, terms: list[Term]) -> None:
    """Wait until elected, note the term, and lead until cancelled."""
    async with campaign as term:
        terms.append(term)
        await asyncio.Event().wait()


async def until(condition: Callable[[], object], *, within_s: float = 60.0) -> None:
    """Wait, in small steps of virtual time, until `condition` holds."""
    async with asyncio.timeout(within_s):
        while not condition():
            await asyncio.sleep(0.01)
