"""Keeps other holders out while work outlasts a session that can no longer have terms, as after a promotion."""

from __future__ import annotations

import asyncio
from contextlib import suppress

from incumbent.engines.api import Engine, RetainingEngine
from incumbent.errors import SessionGone
from incumbent.leadership.core.keepalive import SessionKeepalive
from incumbent.leadership.core.lease import FRESH_PARTS, LEADING_PARTS, NS_PER_S, RETRY_NS_MAX, RETRY_PARTS
from incumbent.leadership.core.release import release_others
from incumbent.leadership.core.workers import LOOK_S
from incumbent.leadership.reasons import Reason
from incumbent.leadership.support.engine_status import EngineStatus, RetryReport
from incumbent.leadership.support.environment import CALL_S_MAX, TRANSIENT, Tasks, log
from incumbent.ports import Clock
from incumbent.system.response_timeout import ResponseTimeout


def has_work(keepalive: SessionKeepalive) -> bool:
    return not all(workers.close_if_idle() for workers in keepalive.workers)


async def until_work_ends(keepalive: SessionKeepalive) -> None:
    for workers in tuple(keepalive.workers):
        while workers in keepalive.workers and not await workers.close(LOOK_S):
            pass  # `max_hold` can release a record that never closes


async def retain_for_work(engine: Engine, keepalive: SessionKeepalive, clock: Clock, tasks: Tasks) -> None:
    """Wait for the work of a session that is over in this process. The engine may still have its places."""
    running = []
    is_kept = keepalive.over in (Reason.ENGINE_RESET, Reason.REFUSED) and has_work(keepalive)
    if is_kept and isinstance(engine, RetainingEngine):
        retention = Retention(engine, keepalive, clock)
        steps = (retention.renew(), retention.remove_idle_members())
        running = [tasks.spawn(each, "incumbent-retain-session") for each in steps]
    try:
        await until_work_ends(keepalive)
    finally:
        for task in running:
            task.cancel()


class Retention:
    """The two loops are separate, so that a slow removal delays no renewal."""

    def __init__(self, engine: RetainingEngine, keepalive: SessionKeepalive, clock: Clock) -> None:
        self._engine, self._keepalive, self._ttl = engine, keepalive, keepalive.session.ttl
        self._retry_s = min(self._ttl / RETRY_PARTS, RETRY_NS_MAX / NS_PER_S)
        self._status = EngineStatus(clock)  # no caller waits for these requests

    async def renew(self) -> None:
        attempts = RetryReport(self._status)
        while True:
            try:
                async with ResponseTimeout(self._ttl / FRESH_PARTS):
                    await self._engine.retain(self._keepalive.session)
            except SessionGone as error:
                log.warning("work is still running, but others can now take its place: %s", error)
                return
            except Exception as error:
                _report(attempts, error, "cannot renew the session of work that is still running: ")
                await asyncio.sleep(self._retry_s)
            else:
                attempts.worked()
                await asyncio.sleep(self._ttl / LEADING_PARTS)

    async def remove_idle_members(self) -> None:
        """This repeats, because a late join or another failover can bring back a member that has left."""
        keepalive, attempts = self._keepalive, RetryReport(self._status)
        while True:
            keepalive.changed.clear()
            try:
                async with ResponseTimeout(CALL_S_MAX):
                    await release_others(self._engine, keepalive.session, keepalive.workers)
            except Exception as error:
                _report(attempts, error, "cannot release the locks of an ended session: ")
                await asyncio.sleep(self._retry_s)
            else:
                attempts.worked()
                with suppress(TimeoutError):
                    async with asyncio.timeout(self._ttl):
                        await keepalive.changed.wait()


def _report(attempts: RetryReport, error: Exception, about: str) -> None:
    if isinstance(error, TRANSIENT):
        attempts.failed(error, about=about)
    else:
        attempts.failed(error, lasting_s=0.0, about=about)
