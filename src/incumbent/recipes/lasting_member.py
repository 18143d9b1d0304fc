"""Keeps one member in a group for as long as a block runs, also when its session is lost and replaced.

One task makes all calls for the member, one after another. So it is always known whether a join has happened before the member
leaves.
"""

import asyncio
from collections.abc import Sequence
from typing import Final

from incumbent.engines.api import Member
from incumbent.errors import (
    EngineUnavailable,
    IncarnationChanged,
    IncumbentError,
    MemberGone,
    SessionGone,
)
from incumbent.leadership.context import ClientContext
from incumbent.leadership.core.keepalive import SessionKeepalive
from incumbent.leadership.core.release import ReleaseReason, release
from incumbent.leadership.reasons import Reason
from incumbent.leadership.support.engine_status import RetryReport
from incumbent.system.backoff import Backoff
from incumbent.system.tasks import start_task
from incumbent.text import get_logger

logger = get_logger(__name__)

LEAVE_WAIT_PARTS: Final = 3
"""At the end of the block the caller waits up to a third of `outage_s` for the engine to confirm. Leaving then continues in the background."""


def membership_id(order: int, member: str) -> str:
    """The session's id alone would be the same when it leaves and joins again."""
    return f"{order}-{member}"


class LastingMember:
    """One member. A cluster object has one at a time in each group; another one waits for it."""

    def __init__(
        self, context: ClientContext, group: str, value: bytes, *, ttl: float, release_delay: float = 0.0
    ) -> None:
        self._context = context
        self._ttl = ttl
        self._release_delay = release_delay
        self._group = group
        self._queue_lock = context.queue_lock(group)
        self._rejections = RetryReport(context.engine_status)
        self._value = value
        self._wanted = 1  # the number of the value that the others should see
        self._told = 0  # the number of the value that the engine has
        self._ended = False
        # Wakes the task: there is a new value, the session is over, or the block has ended.
        self._wake = asyncio.Event()
        self._news = asyncio.Event()  # set and replaced when the engine has a new value
        self._task: asyncio.Task[None] | None = None
        self._member: Member | None = None  # the present one, and the session that it lives on
        self._keepalive: SessionKeepalive | None = None

    @property
    def id(self) -> str:
        """Names this membership to others, as they read it from the group; "" while there is none, or its lease is over."""
        if self._is_over():
            return ""  # the others may learn of the departure before the engine's response arrives here
        member, keepalive = self._member, self._keepalive
        if member is None or keepalive is None or keepalive.over is not None:
            return ""
        if self._context.environment.clock.now_ns() >= keepalive.lease.deadline_ns:
            return ""  # the engine may have ended the session, and let others take its place
        return membership_id(member.revision, member.id)

    async def begin(self) -> None:
        """Wait until it is a member. Call `end` afterwards, also if this raises."""
        await self._queue_lock.acquire()
        self._task = self._context.tasks.spawn(self._run(), f"incumbent-stay-{self._group}")
        await self._until_told()

    async def say(self, value: bytes) -> None:
        """Wait until the others can see `value`. Raises MemberGone if the block ends meanwhile."""
        self._value = value
        self._wanted += 1
        self._wake.set()
        await self._until_told()

    async def end(self) -> None:
        """Leave the group. Waits for at most a third of `outage_s`; the next member of this cluster object waits until it has left."""
        self._ended = True
        self._wake.set()
        if self._task is not None:
            await asyncio.wait({self._task}, timeout=self._context.outage_s / LEAVE_WAIT_PARTS)

    async def end_after(self, tasks: Sequence[asyncio.Task[None]]) -> None:
        """Cancel the tasks that work for this member, then leave, even if the caller is cancelled meanwhile."""
        for task in tasks:
            task.cancel()
        try:
            await asyncio.gather(*tasks, return_exceptions=True)
        finally:
            await self.end()

    async def _until_told(self) -> None:
        assert self._task is not None
        wanted = self._wanted
        while self._told < wanted:
            news = start_task(self._news.wait())
            try:
                await asyncio.wait({news, self._task}, return_when=asyncio.FIRST_COMPLETED)
            finally:
                news.cancel()
            if self._told < wanted and self._task.done():
                if self._task.cancelled() or self._context.closed:
                    raise EngineUnavailable("this cluster object was closed")
                self._task.result()
                raise MemberGone("the `join()` block ended during this call")

    # --- the task -------------------------------------------------------------------------------------------------

    async def _run(self) -> None:
        backoff = Backoff(self._context.environment.rng)
        try:
            await self._context.sessions.start_guardian()
            while not self._is_over():
                keepalive = await self._open_session()
                if keepalive is None:
                    await backoff.pause()
                    continue
                keepalive.attach(self)
                try:
                    await self._stay(keepalive)
                except (SessionGone, IncarnationChanged) as gone:
                    restored = isinstance(gone, IncarnationChanged)
                    keepalive.end(Reason.ENGINE_RESET if restored else Reason.SESSION_GONE)
                except MemberGone:
                    logger.warning("%s: removed from the group; joining again", self._group)
                except IncumbentError:
                    if not self._told:
                        raise  # `begin` reports it
                    logger.exception("%s: joining again failed; trying again", self._group)
                finally:
                    keepalive.detach(self)
                    self._member = None
                if not self._is_over():
                    await backoff.pause()
        finally:
            self._queue_lock.release()

    async def _open_session(self) -> SessionKeepalive | None:
        """Return None if the caller should try again."""
        try:
            keepalive = await self._context.sessions.live(self._release_delay, self._ttl)
        except SessionGone:
            return None  # it expired while a starved process was opening it
        except IncumbentError as error:
            if not self._told:
                raise  # `begin` reports it
            # An operator can repair this while the block runs.
            fix = self._context.fix_of_reset(error) if isinstance(error, IncarnationChanged) else ""
            self._rejections.failed(
                error, lasting_s=0.0, about=f"{self._group}: cannot join again: ", fix=fix
            )
            return None
        if self._rejections.error is not None:
            self._rejections.worked()
        return keepalive

    async def _stay(self, keepalive: SessionKeepalive) -> None:
        """Be a member until the block or the session ends."""
        if self._is_over():
            return
        engine, rng = self._context.engine, self._context.environment.rng
        request_id = rng.randbytes(16).hex()
        said, value = self._wanted, self._value
        member = await self._context.ask(
            lambda: engine.join(keepalive.session, self._group, request_id, value)
        )
        self._member, self._keepalive = member, keepalive
        self._tell(said)
        while not self._is_over():
            if self._told < self._wanted:
                await self._say(member)
                continue
            keepalive.check()
            self._wake.clear()
            try:
                async with asyncio.timeout(self._context.outage_s):
                    await self._wake.wait()
            except TimeoutError:
                # An operator may have removed this member. A claim finds that out and changes nothing.
                await self._context.ask(lambda: engine.claim(member))
        if keepalive.over is None:  # otherwise the member ends with the session
            await self._context.ask(lambda: release(engine, member, ReleaseReason.NEVER_LED))

    async def _say(self, member: Member) -> None:
        said, value = self._wanted, self._value
        await self._context.ask(lambda: self._context.engine.update(member, value))
        self._tell(said)

    def _tell(self, said: int) -> None:
        self._told = said
        self._news.set()
        self._news = asyncio.Event()

    def _is_over(self) -> bool:
        return self._ended or self._context.closed

    # --- what becomes of the session --------------------------------------------------------------------------------

    def on_session_over(self, reason: Reason) -> None:
        logger.info("%s: the session ended (%s)", self._group, reason)
        self._wake.set()

    def on_renewed(self) -> None: ...

    def on_overdue(self) -> None: ...

    def on_deadline(self) -> None: ...
