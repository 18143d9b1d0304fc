"""The harness that connects the suite to an engine, and the helpers of the checks.

A harness starts *services*. All checks may share one service, because each check uses names of its own.
"""

import asyncio
import math
import secrets
from collections.abc import AsyncIterator, Iterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager, contextmanager, suppress
from typing import Protocol

from incumbent.engines.api import Claimed, Engine, Member, Roster, Session, SucceedingEngine, Waiting
from incumbent.errors import IncumbentError, MemberGone, WatchLost


class Service(Protocol):
    """One running service of the engine under test.

    It may also have `groups_per_page`, the size of the engine's pages. The suite then lists more than two pages.
    """

    @property
    def ttl_s(self) -> float:
        """A short TTL that the engine accepts. Checks of expiry wait a few times as long."""
        ...

    @property
    def ttl_long_s(self) -> float:
        """A TTL longer than any check (a minute in real time), for sessions that must not expire."""
        ...

    @property
    def expiry_late_max_s(self) -> float:
        """How many seconds after ``ttl + release_delay`` an unrenewed session must have ended."""
        ...

    @property
    def patience_s(self) -> float:
        """How many real seconds to wait for a wake-up before it is considered lost."""
        ...

    async def client(self) -> Engine:
        """Connect another client, as another process would. The suite closes it."""
        ...

    def now_s(self) -> float:
        """Return the time in seconds on the service's clock, which is real or injected."""
        ...

    async def pass_time(self, seconds: float) -> None:
        """Let time pass: sleep, or advance the injected clock and tell the engine."""
        ...

    async def restart(self) -> bool:
        """Stop the service and start it again with its stored data. The suite closes all clients first.

        Returns:
            False if this engine has nothing to restart.
        """
        ...

    async def kill(self, client: Engine) -> bool:
        """Remove a client as SIGKILL would, without closing its session.

        Returns:
            False if this harness can't do that.
        """
        ...


class EngineHarness(Protocol):
    """Connects the conformance suite to your engine."""

    def service(self) -> AbstractAsyncContextManager[Service]:
        """Return a context manager that provides a running `Service` for one check."""
        ...


class NotConforming(AssertionError):
    """The engine violates the protocol in `incumbent.engines.api`."""


class NotApplicable(Exception):
    """The engine does not promise this, or the harness cannot test it."""


class Inconclusive(Exception):
    """The machine was too slow for a timed check. The suite runs it again."""


def expect(condition: object, sentence: str) -> None:
    """Raises NotConforming with `sentence`, the promise, if `condition` is false."""
    if not condition:
        raise NotConforming(sentence)


@asynccontextmanager
async def expect_raises(error: type[IncumbentError], sentence: str) -> AsyncIterator[None]:
    """The block must raise `error`. Another error of this package, or none, breaks the promise `sentence`."""
    try:
        yield
    except error:
        return
    except IncumbentError as other:
        raise NotConforming(f"{sentence}; got {type(other).__name__}: {other}") from other
    raise NotConforming(f"{sentence}; nothing was raised")


@contextmanager
def before_expiry(lab: Lab, since_s: float, lag_s: float = 0.0) -> Iterator[None]:
    """Mark a block that needs a session with the short TTL to be alive.

    The process can pause at any point, so a failure in the block counts only if the session can't have
    expired yet. That is decided by the time after the failure.

    Args:
        lab: The check's lab.
        since_s: The time just before the call that opened or last renewed the session.
        lag_s: The session's `lag`, if the session is already open.

    Raises:
        Inconclusive: The block failed, and the session may have expired by then.
    """
    try:
        yield
    except (IncumbentError, NotConforming) as error:
        if lab.now_s() - since_s > lab.ttl_s * 0.9 - lag_s:
            raise Inconclusive(f"{type(error).__name__}: {error}") from error
        raise


async def join_briefly(
    lab: Lab, engine: Engine, group: str, release_delay: float = 0.0
) -> tuple[Session, Member, float]:
    """Join with a new session that has the short TTL. Also returns the time from which the TTL counts."""
    opened_s = lab.now_s()
    with before_expiry(lab, opened_s):
        session = await lab.session(engine, lab.ttl_s, release_delay=release_delay)
    with before_expiry(lab, opened_s, session.lag):
        return session, await engine.join(session, group, request_id(), b""), opened_s


async def lead_briefly(lab: Lab, engine: Engine, group: str) -> Claimed:
    """Become the first member of an empty group, with a new session that has the short TTL."""
    session, member, opened_s = await join_briefly(lab, engine, group)
    with before_expiry(lab, opened_s, session.lag):
        return await first(engine, member)


async def pass_expiry(lab: Lab) -> None:
    """Let enough time pass that every unrenewed session with the short TTL must have ended.

    A pause of this process also stops a service that runs in it. The lateness passes in several steps, so
    that one pause can't use up all the time that the service has to end the session.
    """
    await lab.pass_time(lab.ttl_s)
    for _ in range(4):
        await lab.pass_time(lab.late_s / 4)


def expect_not_overdue(lab: Lab, overdue: object, delay_s: float, sentence: str) -> None:
    """Fail if an expiry is overdue, unless a delay of this process may have held up the service too."""
    if overdue and delay_s > lab.late_s / 2 + 0.001:
        raise Inconclusive(sentence)
    expect(not overdue, sentence)


def request_id() -> str:
    return secrets.token_hex(16)


class Lab:
    """The helpers that a check receives. It ends its sessions and closes its clients afterwards."""

    def __init__(self, service: Service) -> None:
        self.service = service
        self.ttl_s = service.ttl_s
        self.late_s = service.expiry_late_max_s
        self._clients: list[Engine] = []
        self._sessions: list[Session] = []

    def name(self, hint: str) -> str:
        """A new name that no other check uses."""
        return f"{hint}-{secrets.token_hex(6)}"

    def now_s(self) -> float:
        """Return the service's time in seconds, which may be simulated."""
        return self.service.now_s()

    async def pass_time(self, seconds: float) -> None:
        """Let this much of the service's time pass."""
        await self.service.pass_time(seconds)

    async def client(self) -> Engine:
        """Connect a new client, which is closed after the check."""
        engine = await self.service.client()
        self._clients.append(engine)
        return engine

    async def disconnect(self, client: Engine) -> None:
        """Close a client before the check ends."""
        self._clients.remove(client)
        await client.close()

    async def session(
        self, engine: Engine, ttl: float | None = None, *, release_delay: float = 0.0
    ) -> Session:
        """Open a session. By default, its TTL is the service's long one."""
        ttl = self.service.ttl_long_s if ttl is None else ttl
        session = await engine.open_session(ttl, request_id(), release_delay=release_delay)
        self._sessions.append(session)
        return session

    async def join(self, engine: Engine, group: str, value: bytes = b"", ttl: float | None = None) -> Member:
        """Join with a new session."""
        return await engine.join(await self.session(engine, ttl), group, request_id(), value)

    async def restart(self) -> None:
        """Close all clients and restart the service. The check is skipped if that isn't possible."""
        await self._close_clients()
        if not await self.service.restart():
            raise NotApplicable("this service cannot be restarted")

    async def kill(self, client: Engine) -> None:
        """End a client as if its process had died. The check is skipped if that isn't possible."""
        if not await self.service.kill(client):
            raise NotApplicable("this harness cannot kill a client")

    async def close(self) -> None:
        """End the sessions and close the clients. Errors are ignored, because the check has its result."""
        with suppress(IncumbentError):
            sweeper = await self.client()
            for session in self._sessions:
                await sweeper.end_session(session.ref)
        await self._close_clients()

    async def _close_clients(self) -> None:
        for client in self._clients:
            with suppress(IncumbentError):
                await client.close()
        self._clients.clear()

    # --- waiting --------------------------------------------------------------------------------------------------

    async def until_first(self, engine: Engine, member: Member) -> Claimed:
        """Claim, wait for a wake-up, and claim again, as `leadership` does. Raises MemberGone."""
        while True:
            answer = await engine.claim(member)
            if isinstance(answer, Claimed):
                return answer
            await self.wake(engine, member.group, answer)
            told = await engine.succeed(member) if isinstance(engine, SucceedingEngine) else None
            if told is not None:
                return told

    async def wake(self, engine: Engine, group: str, waiting: Waiting) -> None:
        """Wait for a wake-up, or until `retry_after`."""
        watch = engine.watch(group, waiting.cursor)
        patience = self.service.patience_s + self.ttl_s + self.late_s
        limit = patience if waiting.retry_after is None else min(waiting.retry_after, patience)
        try:
            async with asyncio.timeout(limit):
                await anext(watch)
        except WatchLost:
            return
        except TimeoutError:
            expect(
                waiting.retry_after is not None,
                "a waiting member without retry_after is woken when its wait ends",
            )
        finally:
            await _close_watch(watch)

    @asynccontextmanager
    async def watching(self, engine: Engine, group: str, cursor: object) -> AsyncIterator[Pump]:
        """A watch that is read in the background, to count its wake-ups."""
        pump = Pump(engine.watch(group, cursor), self.service.patience_s)
        try:
            yield pump
        finally:
            await pump.close()


class Pump:
    """Counts the wake-ups of one watch."""

    def __init__(self, watch: AsyncIterator[None], patience_s: float) -> None:
        self.wakes = 0
        self._watch = watch
        self._patience_s = patience_s
        self._news = asyncio.Event()
        self._task = asyncio.create_task(self._run())

    async def woken_since(self, wakes: int, what: str) -> None:
        """Wait for more than `wakes` wake-ups. Raises NotConforming if none comes in time."""
        try:
            async with asyncio.timeout(self._patience_s):
                while self.wakes <= wakes and not self._task.done():
                    self._news.clear()
                    await self._news.wait()
        except TimeoutError as error:
            raise NotConforming(f"a watch wakes for {what}") from error
        if self.wakes <= wakes:
            await self._task
            raise NotConforming("a watch never ends without WatchLost")

    async def lost(self) -> None:
        """Wait until the watch raises WatchLost. Raises NotConforming if it does not."""
        try:
            async with asyncio.timeout(self._patience_s):
                await self._task
        except WatchLost:
            return
        except TimeoutError as error:
            raise NotConforming("a watch that cannot continue must raise WatchLost, but it hangs") from error
        raise NotConforming(
            "a watch that cannot continue must raise WatchLost, but it ended without an error"
        )

    async def close(self) -> None:
        self._task.cancel()
        await asyncio.gather(self._task, return_exceptions=True)
        await _close_watch(self._watch)

    async def _run(self) -> None:
        try:
            async for _ in self._watch:
                self.wakes += 1
                self._news.set()
        finally:
            self._news.set()


async def _close_watch(watch: AsyncIterator[None]) -> None:
    """Close the watch if it is a generator, as most are."""
    closer = getattr(watch, "aclose", None)
    if closer is not None:
        await closer()


async def ended_between(lab: Lab, engine: Engine, member: Member, limit_s: float) -> tuple[float, float]:
    """Read the roster, which renews no session, until `member` is gone.

    Returns a time at which the member was still there, and a time at which it was gone.
    """
    alive_s = give_up_s = lab.now_s()
    give_up_s += limit_s
    step_s, delay_s = lab.ttl_s / 16, 0.0
    while True:
        asked_s = lab.now_s()
        there = is_in(member, await engine.roster(member.group))
        if not there:
            return alive_s, lab.now_s()
        delay_s = max(delay_s, asked_s - alive_s - step_s)
        sentence = f"a session that is not renewed ends at most {lab.late_s} s after ttl + release_delay"
        expect_not_overdue(lab, asked_s > give_up_s, delay_s, sentence)
        alive_s = asked_s
        await lab.pass_time(step_s)


def is_in(member: Member, roster: Roster) -> bool:
    return any((e.id, e.order) == (member.id, member.revision) for e in roster.members)


def ids(roster: Roster) -> list[str]:
    return [entry.id for entry in roster.members]


async def first(engine: Engine, member: Member) -> Claimed:
    """Claim for a member that must be first."""
    answer = await engine.claim(member)
    if not isinstance(answer, Claimed):
        raise NotConforming("a live member with nobody ahead of it claims immediately")
    return answer


async def waiting(engine: Engine, member: Member) -> Waiting:
    """Claim for a member that must not be first."""
    answer = await engine.claim(member)
    if isinstance(answer, Claimed):
        raise NotConforming("only the first live member claims")
    expect(
        answer.retry_after is None or (math.isfinite(answer.retry_after) and answer.retry_after > 0),
        "retry_after is a positive number of seconds",
    )
    return answer


async def expect_member_gone(engine: Engine, member: Member, why: str) -> None:
    async with expect_raises(MemberGone, f"claim raises MemberGone after {why}"):
        await engine.claim(member)
    async with expect_raises(MemberGone, f"update raises MemberGone after {why}"):
        await engine.update(member, b"ghost")
