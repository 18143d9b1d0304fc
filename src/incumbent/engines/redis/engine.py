"""The Redis engine: runs each operation as a script, and translates the answer."""

import math
import re
from collections.abc import AsyncGenerator, Collection, Mapping, Sequence
from contextlib import suppress
from functools import lru_cache, partial
from typing import Any, Final, NoReturn

from incumbent.engines.api import (
    GROUPS_PER_PAGE_MAX,
    Cell,
    CellWrite,
    Claimed,
    Entry,
    Guarantees,
    Member,
    Ref,
    Roster,
    Session,
    StoredGroup,
    Waiting,
)
from incumbent.engines.checked import checked
from incumbent.engines.idle import IdleTimer, timing_idleness
from incumbent.engines.known_wait import known_wait
from incumbent.engines.quiet import WATCHED_CELLS, may_be_quiet, queue_of_slot
from incumbent.engines.redis import scripts
from incumbent.engines.redis.guarantees import guarantees
from incumbent.engines.redis.outages import RedisOutages
from incumbent.engines.redis.pool import IN_FLIGHT_MAX, Argument, RedisHeader, RedisPool
from incumbent.engines.redis.recovery import DataLoss, Recovery
from incumbent.engines.redis.replicas import ReplicaCount
from incumbent.engines.redis.rights import IN_SCRIPTS, recommended
from incumbent.engines.redis.scripts import Script
from incumbent.engines.redis.settings import RedisSettings
from incumbent.engines.redis.wakeups import next_change, subscribe_to_all, wakeups
from incumbent.engines.redis.wire import Word
from incumbent.engines.reference import Reference, check_url, session_id
from incumbent.engines.renewal_lanes import RenewalLanes, uses_own_connection
from incumbent.engines.wakeups import BellCursor, PlaceCursor
from incumbent.errors import (
    EngineError,
    EngineUnavailable,
    IncarnationChanged,
    IncumbentError,
    InvalidInput,
    MemberGone,
    NotAllowed,
    NotFirst,
    OutcomeUnknown,
    SessionGone,
    Unsupported,
    VersionConflict,
    WatchLost,
)
from incumbent.ids import make_token, split_token
from incumbent.net.redis_eviction import EVICTION_FIX

SCHEME: Final = "redis"
SESSION_IDS_MAX: Final = 16
"""Sessions whose reference stays parsed."""
JOINS_MAX: Final = 4
"""Attempts of one join, if the session leaves the group at the same time."""
SCAN_COUNT: Final = 1000
"""Keys that the server examines in one step of a listing."""
RECONNECT_PARTS: Final = 6
"""A renewal spends at most this fraction of the TTL on a new connection while the old one works."""
EXPIRED_S: Final = 0.002
"""Wait this much longer than a session's remaining time: the server counts whole milliseconds."""
_ABOUT_A_LOSS: Final = (scripts.SINCE_EVENT, scripts.SHARE_WAIT)


@checked
@timing_idleness
class RedisEngine:
    """Bound to the event loop and the process that opened it."""

    renews_independently = True

    def __init__(self, settings: RedisSettings) -> None:
        self._settings = settings
        self._guarantees = guarantees(advisory=settings.advisory, sentinel=settings.sentinel is not None)
        self._calls = RedisPool(settings, IN_FLIGHT_MAX)
        # Renewals have a connection of their own, so no other call delays them.
        self._renewals = RedisPool(settings, 1, self._calls.servers)
        self._renewals.share_with(self._calls)
        self._wakeups = wakeups(self._calls, settings)
        self._replicas = ReplicaCount()
        self._outages = RedisOutages(settings.url)
        self._lanes = RenewalLanes()
        self._recovery = Recovery(settings.shown)
        self._session_id = lru_cache(SESSION_IDS_MAX)(lambda ref: Reference.from_bytes(ref, SCHEME).session)
        self.idle = IdleTimer(self._disconnect)

    @classmethod
    async def open(cls, settings: RedisSettings) -> RedisEngine:
        check_url(settings.url)
        settings.context()  # these raise if a file cannot be read
        settings.login.current()
        engine = cls(settings)
        try:
            head, _ = await engine._run(scripts.HELLO, reads=True)
            if head.format != scripts.FORMAT:
                raise Unsupported(
                    f"url: the namespace {settings.namespace} has format {head.format}, but this version "
                    f"reads format {scripts.FORMAT}; use the same version everywhere"
                )
        except BaseException:
            engine._outages.open_failed()
            await engine.close()
            raise
        engine.idle.start()
        return engine

    @property
    def guarantees(self) -> Guarantees:
        return self._guarantees

    # --- sessions -------------------------------------------------------------------------------------------------

    async def open_session(self, ttl: float, request_id: str, *, release_delay: float = 0.0) -> Session:
        session = session_id(request_id)
        lasts_ms = math.ceil((ttl + release_delay) * 1000)
        accepts_eviction = int(self._settings.advisory)
        said, *rest = await self._extend(
            ttl, scripts.OPEN, session.hex(), repr(ttl), lasts_ms, " ".join(IN_SCRIPTS), accepts_eviction
        )
        if said == b"evicts":
            raise Unsupported(
                f"{self._settings.shown}: with {rest[0].decode()}, a full server can evict a held lock; "
                f"{EVICTION_FIX}. To accept two holders instead, add accept=advisory to the URL"
            )
        if said == b"ttl":
            raise InvalidInput(
                "request_id", "was already used for a session with a different ttl", "use a new request id"
            )
        if said == b"right":
            self._outages.denied()
            raise NotAllowed(
                f"{self._settings.shown}: the user lacks permission for {rest[0].decode()}; grant these "
                f"permissions: {recommended(self._settings)}"
            )
        _check(said)
        self._recovery.saw_session(lasts_ms)
        self._lanes.saw(ttl)
        return Session(Reference(SCHEME, session, self._settings.url).to_bytes(), ttl)

    async def renew(self, session: Session) -> None:
        await self._lanes.run(session.ttl, partial(self._renew, session, to_lead=True))

    async def retain(self, session: Session) -> None:
        try:
            await self._lanes.run(session.ttl, partial(self._renew, session, to_lead=False))
        except IncarnationChanged as error:
            raise SessionGone(str(error)) from error

    async def leave_others(self, session: Session, groups: Collection[str]) -> None:
        own, is_left = self._session_id(session.ref).hex(), True
        while is_left:
            _, (is_left,) = await self._run(scripts.LEAVE_OTHERS, own, *groups)

    async def _renew(self, session: Session, *, to_lead: bool) -> None:
        own, ttl_ms, pool = self._session_id(session.ref), math.ceil(session.ttl * 1000), self._renewals
        if uses_own_connection.get():
            pool = RedisPool(self._settings, 1, self._calls.servers)
        try:
            said, *_ = await self._extend(
                session.ttl, scripts.RENEW, own.hex(), ttl_ms, to_lead=to_lead, pool=pool
            )
        finally:
            if pool is not self._renewals:
                pool.disconnect()
        _check(said)

    async def _extend(
        self,
        ttl: float,
        script: Script,
        *arguments: Argument,
        to_lead: bool = False,
        pool: RedisPool | None = None,
    ) -> list[Any]:
        """Run a script that grants a lease. If the server may have been replaced, run it again on a new connection."""
        _, answer = await self._run(script, *arguments, to_lead=to_lead, pool=pool)
        if (
            answer[0] == b"ok"
            and self._settings.sentinel is None
            and not uses_own_connection.get()
            and self._replicas.needs_check(answer[1])
            and await self._renewals.reconnect(ttl / RECONNECT_PARTS)
        ):
            try:
                _, answer = await self._run(script, *arguments, to_lead=to_lead, pool=self._renewals)
            except EngineUnavailable as error:
                raise OutcomeUnknown(str(error)) from error  # the first run had an effect
        return answer

    async def end_session(self, ref: Ref) -> bool:
        own = Reference.from_bytes(ref, SCHEME).session
        _, (ended, *_) = await self._run(scripts.END, own.hex())
        return bool(ended)

    # --- members --------------------------------------------------------------------------------------------------

    async def join(self, session: Session, group: str, request_id: str, value: bytes) -> Member:
        own = self._session_id(session.ref)
        _, (revision, *_) = await self._join(scripts.JOIN, own.hex(), group, value)
        return _member(group, int(revision))

    async def claim(self, member: Member, cell: str | None = None) -> Claimed | Waiting:
        _check_id(member)
        since = self._wakeups.sequence
        head, answer = await self._run(
            scripts.CLAIM, member.group, member.revision, *_cell_arguments(cell), to_lead=True, reads=True
        )
        return self._stands(member, head, answer, since)

    async def stand(
        self, session: Session, group: str, request_id: str, value: bytes, cell: str | None = None
    ) -> tuple[Member, Claimed | Waiting]:
        own, since = self._session_id(session.ref), self._wakeups.sequence
        head, (revision, *answer) = await self._join(
            scripts.STAND, own.hex(), group, value, _quiet_flag(group), *_cell_arguments(cell), to_lead=True
        )
        member = _member(group, int(revision))
        return member, self._stands(member, head, answer, since)

    async def _join(
        self, script: Script, session: str, group: str, value: bytes, *beside: str, to_lead: bool = False
    ) -> tuple[RedisHeader, list[Any]]:
        def since() -> int:
            return self._recovery.revision  # at least that of our last acknowledged leave

        for _ in range(JOINS_MAX):
            head, (said, *rest) = await self._run(
                script, session, group, value, since, *beside, to_lead=to_lead
            )
            if said == b"failover":
                raise self._waits(*rest)
            if said != b"left":
                _check(said)
                return head, rest
        raise EngineUnavailable("the session left the group during each attempt to join")

    async def update(self, member: Member, value: bytes) -> None:
        _check_id(member)
        _, (said, *_) = await self._run(
            scripts.UPDATE, member.group, member.revision, value, _quiet_flag(member.group)
        )
        if said != b"ok":
            _refuse(said, member)
        self._wakeups.updated(member.group)

    async def leave(self, member: Member) -> bool:
        if not may_be_quiet(member.group):
            return await self._remove(scripts.REMOVE, member)
        if (queue := queue_of_slot(member.group)) is None:
            return await self._remove(scripts.LEAVE, member)
        return await self._remove(scripts.LEAVE, member, queue)

    async def remove(self, group: str, id: str, revision: int) -> bool:  # noqa: A002  - the member's id
        return await self._remove(scripts.REMOVE, Member(group, id, revision))

    async def _remove(self, script: Script, member: Member, *arguments: str) -> bool:
        if not _is_named(member):
            return False
        _, (removed, *_) = await self._run(script, member.group, member.revision, *arguments)
        return bool(removed)

    async def skip(self, group: str, id: str, revision: int) -> bool:  # noqa: A002  - the member's id
        if not _is_named(Member(group, id, revision)):
            return False
        self._recovery.check()
        _, (removed, *_) = await self._run(scripts.REMOVE, group, revision, "skippable")
        return bool(removed)

    async def roster(self, group: str) -> Roster:
        head, (changes, may_claim, found, wait_ms) = await self._run(scripts.ROSTER, group, reads=True)
        revisions = [int(text) for text in found[::4]]
        members = tuple(
            Entry(f"{order:x}", order, value, ours=True, expires_in=ms and ms / 1000, is_skippable=bool(mark))
            for order, value, ms, mark in zip(revisions, found[1::4], found[2::4], found[3::4], strict=True)
        )
        token = make_token(head.incarnation, revisions[0]) if may_claim else None
        self._recovery.saw_token(token or 0)
        return Roster(int(changes), members, token, wait_s=max(0, wait_ms) / 1000)

    # --- cells ----------------------------------------------------------------------------------------------------

    async def read_cell(self, group: str, name: str) -> Cell:
        _, beside = await self._run(scripts.READ, group, name, reads=True)
        return _cell(*beside)

    async def write_cells(
        self, group: str, writes: Sequence[CellWrite], claimed: Claimed | None
    ) -> tuple[Cell, ...]:
        words: list[Word] = []
        for write in writes:
            expected = "" if write.expected_version is None else write.expected_version
            words += [write.name, expected, "0" if write.value is None else "1", write.value or b""]
        guard: Word = ""
        if claimed is not None:
            _check_id(claimed.member, NotFirst)
            guard = claimed.member.revision
        flag = "0" if any(write.name in WATCHED_CELLS for write in writes) else _quiet_flag(group)
        _, (said, *rest) = await self._run(
            scripts.WRITE, group, guard, flag, *words, to_lead=claimed is not None
        )
        match said:
            case b"ok":
                return tuple(Cell(write.value, int(rest[0])) for write in writes)
            case b"conflict":
                name, version = (field.decode() for field in rest)
                raise VersionConflict(f"cell {name!r} has version {version}, not the expected one")
            case b"first":
                raise NotFirst("the member is not the first of its group")
        _check(said)
        raise EngineError(f"unexpected response from a script: {said!r}")

    # --- watching -------------------------------------------------------------------------------------------------

    def watch(self, group: str, after: object) -> AsyncGenerator[None]:
        if isinstance(after, BellCursor):
            return self._wakeups.watch_bell(group, after, partial(self._count_in_front, group, after.place))
        if isinstance(after, PlaceCursor):
            return self._wakeups.watch_place(group, partial(self._count_in_front, group, after))
        return self._watch_group(group, after)

    async def _count_in_front(self, group: str, cursor: PlaceCursor) -> int:
        _, (count,) = await self._run(scripts.PLACE, group, *cursor, reads=True)
        return int(count)

    async def _watch_group(self, group: str, after: object) -> AsyncGenerator[None]:
        """Woken by messages. Also looks when the first member's session would end, since Redis does not announce that."""
        if not isinstance(after, int):
            raise InvalidInput("after", "is not a valid cursor", "pass the cursor of a Waiting or a Roster")
        seen, losses = after, self._wakeups.losses
        with self._wakeups.watching():
            await self._wakeups.prepare()
            while True:
                news = self._wakeups.news(group)  # before looking, so that no change is missed
                try:
                    _, (text, left_ms) = await self._run(scripts.PEEK, group, reads=True)
                except IncumbentError as error:
                    raise WatchLost(f"the watch cannot continue: {error}") from error
                # A group that was deleted and created again counts from elsewhere, so any other count is a change.
                if int(text) != seen:
                    seen = int(text)
                    yield
                if not news.is_set():
                    await self._wakeups.wait(
                        news, losses, left_ms / 1000 + EXPIRED_S if left_ms >= 0 else math.inf
                    )
                elif losses != self._wakeups.losses:
                    raise WatchLost("the connection for notifications was lost")

    async def watch_groups(self, prefix: str = "") -> AsyncGenerator[str | None]:
        """Has a connection of its own, so that a slow reader delays no election."""
        link = await subscribe_to_all(self._calls, self._settings)
        try:
            if self._calls.closed:
                raise WatchLost("this engine is closed")
            yield None
            while True:
                if (group := await next_change(link)).startswith(prefix):
                    yield group
        except EngineUnavailable as error:
            raise WatchLost(f"the connection for notifications was lost: {error}") from error
        finally:
            link.close()

    # --- listing --------------------------------------------------------------------------------------------------

    async def list_groups(self, prefix: str = "") -> AsyncGenerator[Sequence[StoredGroup]]:
        pattern = re.sub(r"[\\*?\[\]]", r"\\\g<0>", prefix) + "*"
        cursor, seen = b"0", set[bytes]()  # SCAN may return a key twice
        while True:
            try:
                _, (cursor, found) = await self._run(scripts.LIST, cursor, pattern, SCAN_COUNT, reads=True)
            except NotAllowed as error:
                raise NotAllowed(f"{error}, and +scan to list elections") from error
            groups = []
            for name, *cells in found:
                if name not in seen:
                    seen.add(name)
                    groups.append(StoredGroup(name.decode(), tuple(sorted(map(bytes.decode, cells)))))
            for start in range(0, len(groups), GROUPS_PER_PAGE_MAX):
                yield groups[start : start + GROUPS_PER_PAGE_MAX]
            if cursor == b"0":
                return

    async def prune_group(self, group: str, cells: Mapping[str, int]) -> bool:
        words: list[Word] = []
        for name, version in cells.items():
            words += [name, version]
        _, (pruned, *_) = await self._run(scripts.PRUNE, group, *words)
        return bool(pruned)

    def count_lost_connections(self) -> int:
        return self._calls.count_lost_connections() + self._renewals.count_lost_connections()

    def _disconnect(self) -> None:
        self._wakeups.disconnect()
        self._calls.disconnect()
        self._renewals.disconnect()

    async def close(self) -> None:
        self.idle.close()
        self._lanes.close()
        await self._wakeups.close()
        await self._calls.close()
        await self._renewals.close()

    # --- scripts --------------------------------------------------------------------------------------------------

    async def _run(
        self,
        script: Script,
        *arguments: Argument,
        to_lead: bool = False,
        reads: bool = False,
        pool: RedisPool | None = None,
    ) -> tuple[RedisHeader, list[Any]]:
        """`to_lead`: a leader relies on the answer, so a server that lost data is refused until `Recovery` allows it."""
        recovery, pool = self._recovery, pool or self._calls
        if to_lead and (loss := recovery.loss) is not None and recovery.has_waited:
            highest = split_token(recovery.highest_token)[1]
            await self._run(scripts.RESUME, loss.incarnation, highest, reads=True, pool=pool)
            recovery.resumed(loss)
        guarded_write = to_lead and script is scripts.WRITE
        if guarded_write:
            recovery.check()  # older data may still have the member, and would accept the write
        history, floor = recovery.history, recovery.history.position
        head, answer = await self._outages.run(pool, script, arguments, reads=reads)
        primary = recovery.primary
        recovery.see(history, floor, head)
        if primary not in ("", recovery.primary):  # some connections may still lead to the old primary
            self._calls.disconnect()
            self._renewals.disconnect()
        loss = recovery.loss
        if loss is not None and loss is not recovery.shared_loss and script not in _ABOUT_A_LOSS:
            await self._share_wait(loss, pool)
        if guarded_write and answer[0] == b"ok" and recovery.loss is not None:
            raise OutcomeUnknown(f"the cells were written, but may be lost: {recovery.loss.reason}")
        if to_lead:
            recovery.check()
        return head, answer

    async def _share_wait(self, loss: DataLoss, pool: RedisPool) -> None:
        """Make every process wait as long as this one. After an error, the next call tries again."""
        recovery = self._recovery
        with suppress(IncumbentError):  # the wait then counts from when the loss was noticed
            _, (age_ms,) = await self._run(scripts.SINCE_EVENT, reads=True, pool=pool)
            recovery.count_from_event(loss, age_ms)
        if (counted := recovery.loss) is None:
            return
        with suppress(IncumbentError):
            if (left_ms := recovery.left_ms(counted)) > 0:
                await self._run(scripts.SHARE_WAIT, counted.incarnation, left_ms, reads=True, pool=pool)
            recovery.shared_loss = counted

    def _stands(self, member: Member, head: RedisHeader, answer: list[Any], since: int) -> Claimed | Waiting:
        token = make_token(head.incarnation, member.revision)
        match answer:
            case [b"first", *beside]:
                self._recovery.check_token(token)
                self._recovery.saw_token(token)
                return Claimed(member, token, _cell(*beside) if beside else None)
            case [b"waiting", behind, changes, left_ms, is_distant, bell]:
                self._recovery.saw_token(token)  # it is above the tokens of all members in front
                place = PlaceCursor(int(behind), member.revision)
                cursor: object = place if is_distant else int(changes)
                if bell and not self._wakeups.polls:
                    cursor = BellCursor(place, bool(is_distant), bell.decode(), since)
                in_front = _member(member.group, int(behind)).id
                return Waiting(in_front, cursor, left_ms / 1000 + EXPIRED_S, is_distant=bool(is_distant))
            case [b"failover", left_ms]:
                raise self._waits(left_ms)
            case _:
                _refuse(answer[0], member)

    def _waits(self, left_ms: int) -> EngineUnavailable:
        return known_wait(
            EngineUnavailable(
                f"{self._settings.shown}: Redis has failed over, restarted or lost data, and may have lost leases. "
                f"New terms start in {math.ceil(left_ms / 1000)} s, when those have expired"
            ),
            left_ms / 1000,
        )


def _member(group: str, revision: int) -> Member:
    return Member(group, f"{revision:x}", revision)


def _quiet_flag(group: str) -> str:
    return "1" if may_be_quiet(group) else "0"


def _cell_arguments(cell: str | None) -> tuple[str, ...]:
    return () if cell is None else (cell,)


def _cell(version: bytes, value: bytes | None) -> Cell:
    return Cell(value, int(version))


def _is_named(member: Member) -> bool:
    """Whether the member's id fits its revision."""
    return member.revision > 0 and member.id == f"{member.revision:x}"


def _check_id(member: Member, error: type[MemberGone | NotFirst] = MemberGone) -> None:
    if not _is_named(member):
        raise error(f"member {member.id} does not belong to this engine")


def _check(said: bytes) -> None:
    match said:
        case b"ok":
            return
        case b"session":
            raise SessionGone("the session has ended")
        case b"incarnation":
            raise IncarnationChanged("the incarnation was raised since this session was opened")
        case _:
            raise EngineError(f"unexpected response from a script: {said!r}")


def _refuse(said: bytes, member: Member) -> NoReturn:
    if said == b"member":
        raise MemberGone(f"member {member.id} has left, was removed, or its session ended")
    _check(said)
    raise EngineError(f"unexpected response from a script: {said!r}")
