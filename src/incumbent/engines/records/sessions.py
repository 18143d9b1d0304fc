"""Opens, renews and ends sessions. A client ends a session whose version it has seen unchanged for a whole TTL."""

from collections.abc import Collection, Mapping
from typing import Final, NamedTuple

from msgspec.structs import replace

from incumbent.engines.api import Member
from incumbent.engines.expiry import Silence, WallTimes
from incumbent.engines.overdue import NewMark, OverdueMarks
from incumbent.engines.records.model import (
    REQUEST_BYTES,
    SESSIONS,
    ProbedSession,
    SessionRecord,
    StoredMark,
    decoded,
    session_key,
)
from incumbent.engines.records.restores import ATTEMPTS_MAX, StoreReading, StoreView, VerifiedStore, contended
from incumbent.errors import IncarnationChanged, InvalidInput, NotAllowed, SessionGone
from incumbent.system.recent import Recent

OWN_MAX: Final = 1024
ADDRESS_CHECK_SHARE: Final = 2 / 3
"""Of a session's length. With the time to the next renewal, a holder leaves a replaced server within one length."""
FAR_BACK_PATIENCE: Final = 15
"""A session whose members are all far back checks this many times less often. Each check is a login."""
SESSIONS_PER_LOOK: Final = 256


class SessionSighting(NamedTuple):
    record: SessionRecord
    version: bytes
    view: StoreView
    ends_ns: int  # if the version stays
    was_renewed: bool  # this client has seen the version change
    server_ms: int  # of this response


class RecordSessions:
    def __init__(self, store: VerifiedStore) -> None:
        self.own = Recent[bytes, None](OWN_MAX)
        self.near = Recent[Member, bytes](OWN_MAX)  # own members near the front, and their sessions
        self._was_far_back = False  # at the latest claim
        self._store = store
        self._now_ns = store.host.clock.now_ns
        self._seen = store.sightings
        self.marks = OverdueMarks(self._seen, self._now_ns, store.host.wall_ms)
        self._after = b""  # where the next look for overdue sessions begins

    async def open(self, request: bytes, lasts_ns: int) -> bytes:
        """Return the session's ID. The record is created empty, so that a late copy of that write revives nothing."""
        key, store = session_key(request), self._store
        for _ in range(ATTEMPTS_MAX):
            reading = await store.read([key], to_write=True, urgent=True)
            view, seen = reading.view, self._see(reading, key)
            store.check(view)
            store.check_wait(view, lasts_ns)
            if seen is None:
                await store.write(view, key, SessionRecord(), None, urgent=True)
                continue
            record = seen.record
            if not record.id or record.era != view.meta.era:
                if record.id:  # no caller has received it, or it wouldn't repeat the request
                    await self.end(record.id)
                    continue
                suffix = store.host.rng.randbytes(len(request) - REQUEST_BYTES)
                record = SessionRecord(request[:REQUEST_BYTES] + suffix, lasts_ns, view.meta.era)
            elif record.lasts_ns != lasts_ns:
                raise InvalidInput("request_id", "has opened a session with another TTL", "use a new one")
            if await self._extend(seen._replace(record=record, view=view)):
                # Every backup without this session now has an older meta record. A conflict has the same effect.
                view = (await store.read(to_write=True)).view
                await store.swap_meta(view, view.meta)
                return record.id
        raise contended()

    async def renew(self, session: bytes) -> None:
        for _ in range(ATTEMPTS_MAX):
            reading = await self._store.read([session_key(session)], to_write=True, urgent=True)
            seen = (await self.live([session], reading, to_write=True, urgent=True)).get(session)
            await self._store.share_loss(reading.view)
            self._store.check(reading.view)
            if seen is None:
                raise SessionGone("the session has ended")
            self.check(seen)
            self._check_address(seen)
            if await self._extend(seen):
                return
        raise contended()

    async def retain(self, session: bytes) -> None:
        """Extend a session of an earlier epoch. It keeps that epoch, so it still can't lead."""
        key = session_key(session)
        for _ in range(ATTEMPTS_MAX):
            seen = self._see(await self._store.read([key], to_write=True, urgent=True), key)
            if seen is None or seen.record.id != session or seen.record.era[0] != seen.view.meta.incarnation:
                raise SessionGone("the session has ended, or the incarnation was raised")
            self._check_address(seen)
            if await self._extend(seen):
                return
        raise contended()

    async def end(self, session: bytes) -> bool:
        for _ in range(ATTEMPTS_MAX):
            seen = (await self.live([session])).get(session)
            if seen is None:
                return False
            if not seen.view.is_owner:
                await self._store.read(to_write=True)
            elif await self._store.raw.delete(seen.view.server, {session_key(session): seen.version}):
                self._seen.forget(session_key(session))
                self.own.pop(session, None)
                return True
        raise contended()

    async def live(
        self,
        sessions: Collection[bytes],
        reading: StoreReading | None = None,
        *,
        to_write: bool = False,
        urgent: bool = False,
        is_wanted: bool = False,
    ) -> dict[bytes, SessionSighting]:
        """End those sessions that have expired, and return the live ones. `reading` is used if it covers them all."""
        keys = {session: session_key(session) for session in sessions}
        for _ in range(ATTEMPTS_MAX):
            if reading is None or not {*keys.values()}.issubset(reading.keys):
                reading = await self._store.read([*keys.values()], to_write=to_write, urgent=urgent)
            found = {session: self._see(reading, key) for session, key in keys.items()}
            quiet = [
                keys[each]
                for each, seen in found.items()
                if seen and _is_quiet(seen.record, reading.server_ms)
            ]
            if is_wanted and quiet:
                await self._review(reading, quiet, is_wanted=True)
                found |= {each: self._with_mark(keys[each], seen) for each, seen in found.items() if seen}
            live = {session: seen for session, seen in found.items() if seen and seen.record.id == session}
            expired = {
                keys[session]: seen.version
                for session, seen in live.items()
                if seen.ends_ns <= reading.asked_ns and reading.view.is_owner
            }
            if not expired:
                return live
            try:
                await self._end_expired(reading, expired, urgent=urgent)
            except NotAllowed:
                if to_write:
                    raise
                return {session: seen for session, seen in live.items() if keys[session] not in expired}
            reading = None
        raise contended()

    async def _end_expired(
        self, reading: StoreReading, versions: Mapping[bytes, bytes], *, urgent: bool
    ) -> None:
        """This may end none of them, so the caller reads them again."""
        needs_probe = any(self._seen.needs_probe(key, self._now_ns()) for key in versions)
        if needs_probe and not await self._probe(reading, min(versions), urgent=urgent):
            return
        due = self._seen.due(reading.asked_ns).keys() & versions.keys()
        await self._store.raw.delete(reading.view.server, {key: versions[key] for key in due}, urgent=urgent)

    async def _probe(self, reading: StoreReading, key: bytes, *, urgent: bool) -> bool:
        """See `engines.expiry`. Returns False if the session was renewed or ended."""
        found = reading.records[key]
        record = replace(decoded(found.content, ProbedSession), probe=self._store.new_version())
        return await self._store.write(
            reading.view, key, record, found.version, found.version, urgent=urgent, renews=True
        )

    async def expire_own(self) -> float | None:
        """End this client's sessions that have expired. Returns the seconds until the next one can, or None."""
        if due := [each for each in self.own if not self._own_left_s(each)]:
            for session in {*due} - (await self.live(due)).keys():
                self.own.pop(session, None)
        return min(map(self._own_left_s, self.own), default=None)

    async def look_for_overdue(self) -> tuple[int, bool]:
        """See `OverdueMarks.look_forever`."""
        page = await self._store.raw.scan(SESSIONS, self._after, SESSIONS_PER_LOOK)
        records = {key: decoded(found.content, SessionRecord) for key, found in page.records.items()}
        quiet = [key for key, record in records.items() if _is_quiet(record, page.server_ms)]
        is_watching = bool(quiet) and await self._review(
            await self._store.read(quiet), quiet, is_wanted=False
        )
        if not is_watching:
            self._after = max(records) if len(records) == SESSIONS_PER_LOOK else b""
        return len(records) - len(quiet), is_watching

    async def _review(self, reading: StoreReading, keys: Collection[bytes], *, is_wanted: bool) -> bool:
        """A mark keeps the record's version. So it neither defeats a renewal nor restarts the counts of other clients."""
        view = reading.view
        in_any_run = str(view.place)
        in_this_run = f"{view.place} {reading.run!r}"
        silences = dict[bytes, Silence]()
        records = {
            key: decoded(reading.records[key].content, SessionRecord)
            for key in keys
            if key in reading.records
        }
        for key, record in records.items():
            if record.server_ms and view.is_owner:
                silences[key] = Silence(
                    state=(reading.records[key].version, record.without_marks()),
                    place=view.place,
                    lasts_ns=record.lasts_ns,
                    silent_ms=reading.server_ms - record.server_ms,
                    mark=_valid_mark(record.mark, in_this_run),
                    first_mark=_valid_mark(record.first_mark, in_any_run),
                )

        async def store(marks: Mapping[bytes, NewMark], is_valid: bool) -> None:  # noqa: FBT001
            for key, new in marks.items():
                if is_valid:
                    record = replace(
                        records[key],
                        mark=(in_this_run, *new.counted_from),
                        first_mark=(in_any_run, *new.first),
                    )
                else:
                    record = replace(records[key], mark=("", *new.counted_from))
                version = reading.records[key].version
                await self._store.write(view, key, record, version, version)

        return await self.marks.review(
            silences, reading.server_ms, reading.asked_ns, store, is_wanted=is_wanted
        )

    def _with_mark(self, key: bytes, seen: SessionSighting) -> SessionSighting:
        now = self._seen.get(key)
        return seen._replace(ends_ns=now.ends_ns) if now and now.state[0] == seen.version else seen

    def check(self, seen: SessionSighting) -> None:
        """Raise IncarnationChanged unless this session may lead."""
        self._store.check(seen.view)
        if seen.record.era != seen.view.meta.era:
            raise IncarnationChanged("the incarnation was raised, or another server has taken over")

    def claimed(self, member: Member, seen: SessionSighting, *, is_far_back: bool) -> None:
        was_far_back, self._was_far_back = self._was_far_back, is_far_back
        if not is_far_back:
            self.near[member] = seen.record.id
            if was_far_back:
                self._check_address(seen)

    def _check_address(self, seen: SessionSighting) -> None:
        if not self._store.raw.follows_promotions:
            is_rare = self._was_far_back and seen.record.id not in self.near.values()
            every_s = ADDRESS_CHECK_SHARE * seen.record.lasts_ns / 1e9
            self._store.raw.check_address(every_s * (FAR_BACK_PATIENCE if is_rare else 1))

    def left_s(self, seen: SessionSighting) -> float:
        return max(0, seen.ends_ns - self._now_ns()) / 1e9

    def expires_in(self, seen: SessionSighting) -> float | None:
        """See `Entry.expires_in`."""
        is_recent = abs(self._store.host.wall_ms() - seen.record.renewed_ms) * 1e6 < seen.record.lasts_ns
        return None if seen.was_renewed or is_recent else self.left_s(seen)

    def _own_left_s(self, session: bytes) -> float:
        seen = self._seen.get(session_key(session))
        return max(0, seen.ends_ns - self._now_ns()) / 1e9 if seen and seen.state[1].id == session else 0

    async def _extend(self, seen: SessionSighting) -> bool:
        store, key, version = self._store, session_key(seen.record.id), self._store.new_version()
        record = replace(seen.record, renewals=seen.record.renewals + 1, renewed_ms=store.host.wall_ms())
        record = replace(record, server_ms=seen.server_ms if self.marks.is_enabled else 0)
        if await store.write(seen.view, key, record, seen.version, version, urgent=True, renews=True):
            store.acknowledged(seen.view, record.id, record.renewals)
        else:  # the request may have been repeated
            reading = await store.read([key], urgent=True)
            found = reading.records.get(key)
            if found is None or found.version != version or reading.view.place != seen.view.place:
                return False
        self.own[record.id] = None
        self._seen.see(key, (version, record), seen.view.place, record.lasts_ns, self._now_ns())
        return True

    def _see(self, reading: StoreReading, key: bytes) -> SessionSighting | None:
        """The time counts from after the response, and therefore from after the holder sent that write."""
        before, found, view = self._seen.get(key), reading.records.get(key), reading.view
        if found is None:
            self._seen.forget(key)
            return None
        is_known = before is not None and before.state[0] == found.version
        record = (
            before.state[1] if before and is_known else decoded(found.content, SessionRecord).without_marks()
        )
        seen = self._seen.see(key, (found.version, record), view.place, record.lasts_ns, self._now_ns())
        self._store.longest_ns = max(self._store.longest_ns, record.lasts_ns)
        self._store.compare(reading, record.id, record.renewals)
        return SessionSighting(record, found.version, view, seen.ends_ns, seen.was_renewed, reading.server_ms)


def _valid_mark(stored: StoredMark | None, where: str) -> WallTimes | None:
    return WallTimes(*stored[1:]) if stored and stored[0] == where else None


def _is_quiet(record: SessionRecord, server_ms: int) -> bool:
    return (
        bool(record.server_ms)
        and Silence(None, None, record.lasts_ns, server_ms - record.server_ms, None).is_quiet
    )
