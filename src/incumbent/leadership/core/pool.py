"""The sessions of one cluster object: opened when first needed, shared by its elections, ended when they are unused."""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import suppress
from typing import Final, Protocol

from incumbent.engines.api import Engine, Ref, Session
from incumbent.errors import IncarnationChanged, InvalidInput, NotAllowed, Unsupported
from incumbent.leadership.core.keepalive import SessionKeepalive
from incumbent.leadership.core.lease import NS_PER_S, hold_ns
from incumbent.leadership.core.release import ReleaseReason, release
from incumbent.leadership.core.retention import has_work, retain_for_work, until_work_ends
from incumbent.leadership.core.workers import Workers
from incumbent.leadership.reasons import Reason
from incumbent.leadership.support.engine_status import EngineStatus
from incumbent.leadership.support.environment import Environment, Tasks, after_known_wait, log, until_answered
from incumbent.system.backoff import Backoff
from incumbent.system.tasks import gather

TTLS_MAX: Final = 16
"""Different TTLs in one cluster object. Each has sessions of its own."""
UNUSED_S_MAX: Final = 30.0
"""A session without members is kept this long for the next lock."""
UNUSED_CHECKS: Final = 6
RESET_PAUSE_S_MIN: Final = 0.25
RESET_PAUSE_S_MAX: Final = 10.0
"""The pause between sessions that a restored engine rejects until its incarnation is raised. It doubles each time."""


class DeathWatch(Protocol):
    """Has a session ended once this process is dead: a guardian at once, a session file when the process is started again.

    It never raises. Where it cannot work it logs that, and the TTL alone protects.
    """

    async def watch(self, ref: Ref, release_delay: float, ttl: float, /) -> None: ...

    async def forget(self, ref: Ref) -> None: ...


class SessionPool:
    """One session for each TTL and release delay. It is opened when first needed, and again when it is over."""

    def __init__(
        self,
        engine: Engine,
        environment: Environment,
        tasks: Tasks,
        engine_status: EngineStatus,
        *,
        ttl: float,
        outage_s: float,
        death_watches: Sequence[DeathWatch],
        start_guardian: Callable[[], Awaitable[None]],
    ) -> None:
        self.start_guardian = start_guardian
        """Await this before using a session for a lasting role, so that even an early crash is reported."""
        self._engine = engine
        self._environment = environment
        self._tasks = tasks
        self._engine_status = engine_status
        self._ttl = ttl
        self._outage_s = outage_s
        self._death_watches = death_watches
        self._openings: dict[tuple[float, float], asyncio.Task[SessionKeepalive]] = {}
        self._endings = dict[SessionKeepalive, asyncio.Task[None]]()  # also of replaced sessions
        self._after_reset = self._new_pauses()

    async def live(self, release_delay: float, ttl: float) -> SessionKeepalive:
        """Return the live session with that release delay and TTL. Waits as long as the engine is unavailable.

        Raises Unsupported if the engine cannot keep such a session, and InvalidInput if it refuses the TTL.
        """
        # Shielded: several campaigns may wait for this session, and one that is cancelled must not stop the others.
        return await asyncio.shield(self.opening(release_delay, ttl))

    def opening(self, release_delay: float, ttl: float) -> asyncio.Task[SessionKeepalive]:
        """The task whose result `live` returns. It is shared, so do not cancel it."""
        opening = self._openings.get((ttl, release_delay))
        if opening is None and len({ttl, *(each for each, _ in self._openings)} - {self._ttl}) >= TTLS_MAX:
            problem = f"is {ttl:g}, but this cluster object already has {TTLS_MAX} different TTLs"
            raise InvalidInput(
                "ttl", problem, "use a few fixed values; a lease is renewed however long the work takes"
            )
        if opening is None or (opening.done() and not _is_live(opening)):
            opening = self._tasks.spawn(self._open(release_delay, ttl, opening), "incumbent-open-session")
            self._openings[ttl, release_delay] = opening
        return opening

    async def _open(
        self, release_delay: float, ttl: float, former: asyncio.Task[SessionKeepalive] | None
    ) -> SessionKeepalive:
        if former is not None and _was_reset(former):
            await self._pause_after(former)
        # The same id for every retry, so that a retry finds the session that an earlier attempt opened.
        request_id = self._environment.rng.randbytes(16).hex()
        sent_ns = 0

        async def ask() -> Session:
            nonlocal sent_ns
            sent_ns = self._environment.clock.now_ns()  # before the request leaves
            return await self._engine.open_session(ttl, request_id, release_delay=release_delay)

        rng, status = self._environment.rng, self._engine_status
        session = await after_known_wait(lambda: until_answered(ask, rng, status), rng, status)
        ttl_ns, lag_ns = round(session.ttl * NS_PER_S), round(session.lag * NS_PER_S)
        if hold_ns(ttl_ns, lag_ns) < ttl_ns // 2:
            await self._release(session.ref, ReleaseReason.NEVER_LED)
            raise Unsupported(
                f"this engine records renewals up to {session.lag} s late, which is too much for a TTL of {session.ttl} s; "
                f"use a longer one"
            )
        keepalive = SessionKeepalive(
            self._engine,
            self._environment,
            self._tasks,
            self._engine_status,
            session,
            sent_ns,
            self._all_live,
        )
        ending = self._end_when_done(keepalive, (ttl, release_delay), asyncio.current_task())
        self._endings[keepalive] = self._tasks.spawn(ending, "incumbent-end-session")
        for watch in self._death_watches:
            await watch.watch(session.ref, release_delay, ttl)
        return keepalive

    async def _end_when_done(
        self, keepalive: SessionKeepalive, key: tuple[float, float], opening: object
    ) -> None:
        """End the session once it is over or unused, and its work has stopped."""
        while keepalive.over is None and keepalive.unused_s() < UNUSED_S_MAX:
            with suppress(TimeoutError):  # one timer would have to move with every lock
                async with asyncio.timeout(UNUSED_S_MAX / UNUSED_CHECKS):
                    await keepalive.changed.wait()
        keepalive.end(Reason.CLOSED)
        await retain_for_work(self._engine, keepalive, self._environment, self._tasks)
        await self._end(keepalive)
        if keepalive.over is Reason.CLOSED and self._openings.get(key) is opening:
            del self._openings[key]

    def _all_live(self) -> list[SessionKeepalive]:
        return [each.result() for each in self._openings.values() if each.done() and _is_live(each)]

    async def give_up(self, keepalive: SessionKeepalive) -> None:
        """End that session and everything that it holds."""
        keepalive.end(Reason.SESSION_GONE)
        await self._release(keepalive.session.ref, ReleaseReason.NO_WORKERS, keepalive.workers)

    def _new_pauses(self) -> Backoff:
        return Backoff(self._environment.rng, min_s=RESET_PAUSE_S_MIN, max_s=RESET_PAUSE_S_MAX)

    async def _pause_after(self, former: asyncio.Task[SessionKeepalive]) -> None:
        if former.exception() is None:
            keepalive = former.result()
            if self._environment.clock.now_ns() - keepalive.opened_ns > 2 * RESET_PAUSE_S_MAX * NS_PER_S:
                self._after_reset = self._new_pauses()  # the session worked for a while
        if not self._engine_status.known_wait_s():  # the callers' own pauses are shorter
            await self._after_reset.pause()

    async def close(self) -> bool:
        """End the sessions without running work. Returns whether any other is still being renewed."""
        for opening in self._openings.values():
            opening.cancel()
        self._openings.clear()
        is_renewing, endings = False, []
        for keepalive, ending in tuple(self._endings.items()):
            if has_work(keepalive):
                # At its end, `asyncio.run` cancels every task. The session then expires after its TTL.
                is_renewing |= keepalive.over is not Reason.CLOSED and not ending.cancelling()
            else:
                keepalive.end(Reason.CLOSED)
                ending.cancel()
                endings.append(self._tasks.spawn(self._end(keepalive), "incumbent-end-session"))
        await gather(*endings)  # together, because each can take `outage_s` during an outage
        return is_renewing

    async def wait_for_work(self) -> None:
        """After `close`, wait until no work is left."""
        for keepalive in tuple(self._endings):
            await until_work_ends(keepalive)

    async def _end(self, keepalive: SessionKeepalive) -> None:
        """End a session that is over in this process, and whose work has stopped."""
        if keepalive.over is not Reason.SESSION_GONE:
            await self._release(keepalive.session.ref, ReleaseReason.NO_WORKERS, keepalive.workers)
        for watch in self._death_watches:
            await watch.forget(keepalive.session.ref)
        self._endings.pop(keepalive, None)

    async def _release(self, ref: Ref, reason: ReleaseReason, workers: Collection[Workers] = ()) -> None:
        rng, status = self._environment.rng, self._engine_status
        try:
            async with asyncio.timeout(self._outage_s):
                await until_answered(lambda: release(self._engine, ref, reason, workers), rng, status)
        except TimeoutError:
            log.warning(
                "the engine did not respond, so the session ends after its TTL%s", self._engine_status.detail
            )
        except IncarnationChanged as error:
            log.info("the session ends after its TTL: %s", error)
        except NotAllowed as error:
            log.warning("the engine did not end the session; it ends after its TTL: %s", error)
        except Exception:
            log.exception("the engine did not end the session; it ends after its TTL")


def _was_reset(opening: asyncio.Task[SessionKeepalive]) -> bool:
    """Return whether the engine refused or ended that session because it was restored."""
    if opening.cancelled():
        return False
    error = opening.exception()
    if error is not None:
        return isinstance(error, IncarnationChanged)
    return opening.result().over is Reason.ENGINE_RESET


def _is_live(opening: asyncio.Task[SessionKeepalive]) -> bool:
    return not opening.cancelled() and opening.exception() is None and opening.result().over is None
