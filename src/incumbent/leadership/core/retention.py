"""Keeps other holders out while work outlasts a session that can no longer have terms, as after a promotion."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial

from incumbent.engines.api import Engine, RetainingEngine
from incumbent.errors import SessionGone
from incumbent.leadership.core.keepalive import SessionKeepalive
from incumbent.leadership.core.lease import FRESH_PARTS, LEADING_PARTS, NS_PER_S, RETRY_NS_MAX
from incumbent.leadership.core.release import release_others
from incumbent.leadership.core.workers import LOOK_S
from incumbent.leadership.support.engine_status import EngineStatus, RetryReport
from incumbent.leadership.support.environment import CALL_S_MAX, TRANSIENT, Environment, Tasks, log
from incumbent.system.backoff import Backoff
from incumbent.system.response_timeout import ResponseTimeout
from incumbent.system.unmocked import sleep


def has_work(keepalive: SessionKeepalive) -> bool:
    return not all(workers.close_if_idle() for workers in keepalive.workers)


async def until_work_ends(keepalive: SessionKeepalive) -> None:
    for workers in tuple(keepalive.workers):
        while workers in keepalive.workers and not await workers.close(LOOK_S):
            pass  # `max_hold` can release a record that never closes


async def retain_for_work(
    engine: Engine, keepalive: SessionKeepalive, environment: Environment, tasks: Tasks
) -> None:
    """Wait for the work of a session that is over in this process. The engine may still have its places."""
    running = []
    is_kept = keepalive.retained_ns > 0 and has_work(keepalive)
    if is_kept and isinstance(engine, RetainingEngine):
        retention = Retention(engine, keepalive, environment)
        steps = (retention.renew(), retention.remove_idle_members())
        running = [tasks.spawn(each, "incumbent-retain-session") for each in steps]
    try:
        await until_work_ends(keepalive)
    finally:
        for task in running:
            task.cancel()


class Retention:
    """The two loops are separate, so that a slow removal delays no renewal."""

    def __init__(
        self, engine: RetainingEngine, keepalive: SessionKeepalive, environment: Environment
    ) -> None:
        self._engine, self._keepalive, self._ttl = engine, keepalive, keepalive.session.ttl
        self._rng = environment.rng
        self._clock = environment.clock
        self._status = EngineStatus(environment.clock)  # no caller waits for these requests

    async def renew(self) -> None:
        try:
            while True:
                await self._until_done(
                    self._retain, self._ttl / FRESH_PARTS, "cannot renew the session of running work: "
                )
                await sleep(self._ttl / LEADING_PARTS)
        except SessionGone as error:
            self._keepalive.retained_ns = 0
            log.warning("work is still running, but others can now take its place: %s", error)

    async def _retain(self) -> None:
        sent_ns = self._clock.now_ns()
        await self._engine.retain(self._keepalive.session)
        self._keepalive.retained_ns = sent_ns + self._keepalive.lease.hold_ns

    async def remove_idle_members(self) -> None:
        """This repeats, because a late join or another failover can bring back a member that has left."""
        keepalive = self._keepalive
        remove = partial(release_others, self._engine, keepalive.session, keepalive.workers)
        while True:
            keepalive.changed.clear()
            await self._until_done(remove, CALL_S_MAX, "cannot release the locks of an ended session: ")
            with suppress(TimeoutError):
                async with asyncio.timeout(self._ttl):
                    await keepalive.changed.wait()

    async def _until_done(self, request: Callable[[], Awaitable[None]], timeout_s: float, about: str) -> None:
        """Retry every error but SessionGone, because an operator may repair it while the work runs."""
        pause_s_max = min(self._ttl / LEADING_PARTS, RETRY_NS_MAX / NS_PER_S)
        attempts, backoff = (
            RetryReport(self._status),
            Backoff(self._rng, min_s=pause_s_max / 4, max_s=pause_s_max),
        )
        while True:
            try:
                async with ResponseTimeout(timeout_s):
                    await request()
            except SessionGone:
                raise
            except TRANSIENT as error:
                attempts.failed(error, about=about)
            except Exception as error:
                attempts.failed(error, lasting_s=0.0, about=about)
            else:
                attempts.worked()
                return
            await backoff.pause()
