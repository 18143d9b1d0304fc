"""Send the requests of one session over one connection, those that wait together.

Each renewal attaches over a new connection, to whichever server answers, and so does the first request after a lost answer. Other requests
use the connection that is there. They do not count as renewals, and a renewal goes ahead of those that wait.
"""

import asyncio
from collections import deque
from contextlib import closing
from itertools import islice
from typing import Final, NamedTuple

from incumbent.engines.zookeeper import renewal, session_connection, wire
from incumbent.engines.zookeeper.hosts import ZooKeeperHosts
from incumbent.engines.zookeeper.idle_groups import IdleGroups
from incumbent.engines.zookeeper.limits import SessionNodes
from incumbent.engines.zookeeper.reference import ZooKeeperReference
from incumbent.engines.zookeeper.refusals import refusal
from incumbent.engines.zookeeper.session_connection import SessionConnection
from incumbent.engines.zookeeper.settings import ZooKeeperSettings
from incumbent.errors import EngineUnavailable, IncumbentError, OutcomeUnknown, Overloaded, SessionGone
from incumbent.ports import report_retry
from incumbent.system.portal import Portal
from incumbent.system.response_timeout import ResponseTimeout
from incumbent.system.tasks import start_task
from incumbent.system.unmocked import sleep
from incumbent.text import get_logger

BATCH_MAX: Final = 256
"""Requests that are sent together, about. At most 64 of them carry a member's value, which makes 1 MiB."""
WAITING_MAX: Final = 8192
"""Calls that may wait. Further ones are refused."""
HOST_TIMEOUT_MAX_S: Final = 2.0
HOST_TIMEOUT_PARTS: Final = 8
"""A server may take an eighth of the TTL to answer, so that after three that hang there is time for a fourth."""
SLOW_HOST_PARTS: Final = 4
"""After a round with a slow attempt, each server gets a quarter of the TTL, and keeps it while its responses are slow.
Quick refusals don't count: a starting server may leave the next connection open and never respond (ZOOKEEPER-5051)."""
PAUSE_S: Final = 0.02
IDLE_S_MAX: Final = 60.0
"""A connection that was idle for longer is not used again: load balancers may have dropped it silently."""
ROUNDS: Final = 2
"""How often all servers are tried for one connection."""
THREAD_TIMEOUT_MS_MIN: Final = 20_000
"""A session this long has its connection on a thread. Each renewal connects again, which takes a busy event loop too many turns."""

log: Final = get_logger("incumbent.zookeeper")


class _SessionCall(NamedTuple):
    requests: tuple[wire.Request, ...]
    anew: bool
    done: asyncio.Future[list[wire.WireAnswer]]


class SessionRequests:
    """For one session. Usable in the event loop that created it."""

    def __init__(
        self, settings: ZooKeeperSettings, hosts: ZooKeeperHosts, reference: ZooKeeperReference
    ) -> None:
        self.reference = reference
        self.unsettled = False
        """An answer was lost. Its request may still be done, until the session has attached again."""
        self.members = SessionNodes()
        self.idle_groups = IdleGroups()
        self._settings = settings
        self._hosts = hosts
        self._host_timeout_s = min(HOST_TIMEOUT_MAX_S, reference.timeout_ms / 1000 / HOST_TIMEOUT_PARTS)
        self._waiting: deque[_SessionCall] = deque()
        self._runner: asyncio.Task[None] | None = None
        self._connection: SessionConnection | None = None
        self._used_s = 0.0  # by the loop's clock
        self._xids = session_connection.fresh_xids()  # over all connections of the session
        self._closed = self._was_slow = False
        needs_thread = reference.timeout_ms >= THREAD_TIMEOUT_MS_MIN and Portal.current() is None
        self._portal = Portal() if needs_thread else None

    async def do(self, *requests: wire.Request, anew: bool = False) -> list[wire.WireAnswer]:
        """Send requests and return their answers. With `anew`, attach over a new connection first. The requests are done even when the
        caller is cancelled. A refusal of the first request is raised; refusals of the others are in their answers.

        Raises SessionGone, NotAllowed, EngineUnavailable, Overloaded, and OutcomeUnknown when an answer was lost.
        """
        answers = await self._enqueue(requests, anew=anew)
        refused = refusal(answers[0].error)
        if refused is not None:
            raise refused
        return answers

    def post(self, request: wire.Request) -> None:
        """Send a request whose outcome doesn't matter, in front of the next `do`. Raises EngineUnavailable, Overloaded."""
        self._enqueue((request,), anew=False)

    def _enqueue(
        self, requests: tuple[wire.Request, ...], *, anew: bool
    ) -> asyncio.Future[list[wire.WireAnswer]]:
        if self._closed:
            raise EngineUnavailable("this engine is closed")
        if len(self._waiting) >= WAITING_MAX and not anew:
            raise Overloaded(f"{WAITING_MAX} calls are already waiting for this session; retry later")
        call = _SessionCall(requests, anew, asyncio.get_running_loop().create_future())
        if anew:
            self._waiting.appendleft(call)
        else:
            self._waiting.append(call)
        if self._runner is None:
            self._runner = start_task(self._run(), name="incumbent-zookeeper-session")
        return call.done

    def keep(self, first: SessionConnection) -> None:
        """Use the connection on which the session was opened."""
        self._connection, self._xids = first, first.xids
        self._used_s = asyncio.get_running_loop().time()
        if self._portal is not None:
            first.close()
            self._connection = None

    async def close(self) -> None:
        self._closed = True
        runner, self._runner = self._runner, None
        if runner is not None:
            runner.cancel()
            await asyncio.gather(runner, return_exceptions=True)
        self._fail(self._waiting, EngineUnavailable("this engine is closed"))
        if self._portal is None:
            await self._disconnect()
        else:
            with closing(self._portal):
                await self._portal.call_async(self._disconnect())

    async def _disconnect(self) -> None:
        if self._connection is not None:
            self._connection.close()

    async def _run(self) -> None:
        try:
            while self._waiting:
                batch = self._next_batch()
                try:
                    await self._ask(batch)
                except asyncio.CancelledError:
                    self._fail(batch, OutcomeUnknown("this engine was closed before the response arrived"))
                    raise
                except IncumbentError as error:
                    self._fail(batch, error)
                except Exception as error:
                    log.exception("a session's requests failed unexpectedly")
                    self._fail(batch, OutcomeUnknown(repr(error)))
        finally:
            self._runner = None

    def _next_batch(self) -> list[_SessionCall]:
        """Renewals have a batch of their own, so that they don't wait for the answers to other requests."""
        batch, size, anew = list[_SessionCall](), 0, self._waiting[0].anew
        while self._waiting and size < BATCH_MAX and self._waiting[0].anew == anew:
            batch.append(self._waiting.popleft())
            size += len(batch[-1].requests)
        return batch

    async def _ask(self, batch: list[_SessionCall]) -> None:
        exchange = self._exchange(batch)
        answers = iter(await (exchange if self._portal is None else self._portal.call_async(exchange)))
        for call in batch:
            given = list[wire.WireAnswer]()
            for answer in islice(answers, len(call.requests)):
                if isinstance(answer, OutcomeUnknown):
                    _set(call.done, answer)
                else:
                    given.append(answer)
            if not call.done.done():
                call.done.set_result(given)

    async def _exchange(self, batch: list[_SessionCall]) -> list[wire.WireAnswer | OutcomeUnknown]:
        former, now_s = self._connection, asyncio.get_running_loop().time()
        if former is not None and now_s - self._used_s > IDLE_S_MAX:
            former.close()
        if former is not None and former.login != self._settings.current_login():
            self.unsettled = True  # attach again, with the new password
        self._used_s = now_s
        if former is None or former.over or self.unsettled or any(call.anew for call in batch):
            self._connection = await self._attach()
            if former is not None:
                former.close()
            self.unsettled = False  # earlier requests are done by now, or never will be
        assert self._connection is not None
        requests = [request for call in batch for request in call.requests]
        asked_s = asyncio.get_running_loop().time()
        try:
            async with ResponseTimeout(self._host_timeout_s * 2):
                answers = await self._connection.ask(*requests)
        except TimeoutError:
            self._hosts.failed(self._connection.address)
            answers = [OutcomeUnknown("the server did not respond in time")] * len(requests)
        if any(isinstance(each, OutcomeUnknown) or each.error == wire.SESSION_MOVED for each in answers):
            self.unsettled = True
            self._connection.close()
        elif asyncio.get_running_loop().time() - asked_s > self._host_timeout_s / 2:
            self._was_slow = True  # attaching needs two responses, and a second attempt needs three
        return answers

    async def _attach(self) -> SessionConnection:
        """Raises SessionGone, EngineUnavailable."""
        trouble: Exception | None = None
        was_slow, self._was_slow, now_s = self._was_slow, False, asyncio.get_running_loop().time
        longest_s = 0.0
        for attempt in range(len(self._hosts) * ROUNDS):
            address, timeout_s, began_s = self._hosts.first, self._host_timeout_s, now_s()
            if attempt == len(self._hosts) and longest_s > timeout_s / 2:
                was_slow = True
            if was_slow and timeout_s == HOST_TIMEOUT_MAX_S:
                timeout_s = self.reference.timeout_ms / 1000 / SLOW_HOST_PARTS
            try:
                async with ResponseTimeout(timeout_s):
                    made = await renewal.attach(
                        self._settings,
                        address,
                        self.reference,
                        self._xids,
                        self._connection,
                        instead=attempt >= len(self._hosts),
                    )
            except SessionGone:
                raise
            except (EngineUnavailable, TimeoutError) as error:
                trouble, longest_s = error, max(longest_s, now_s() - began_s)
                report_retry(error)
            else:
                self._was_slow = now_s() - began_s > self._host_timeout_s
                return made
            self._hosts.failed(address)
            await sleep(PAUSE_S)
        raise EngineUnavailable(f"no server responded: {str(trouble) or 'timed out'}")

    def _fail(self, calls: deque[_SessionCall] | list[_SessionCall], error: IncumbentError) -> None:
        for call in calls:
            _set(call.done, error)
        calls.clear()


def _set(done: asyncio.Future[list[wire.WireAnswer]], error: IncumbentError) -> None:
    if not done.done():
        done.set_exception(error)
        done.exception()  # retrieved, because a cancelled caller does not
