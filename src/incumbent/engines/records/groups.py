"""Reads the records of groups, and changes them by compare-and-swap."""

import asyncio
from collections.abc import Callable, Iterable
from typing import Final, NamedTuple
from weakref import WeakValueDictionary

from msgspec import msgpack

from incumbent.engines.records.model import GroupRecord, decoded, group_key, session_key
from incumbent.engines.records.restores import ATTEMPTS_MAX, StoreReading, StoreView, VerifiedStore, contended
from incumbent.errors import (
    EngineUnavailable,
    IncarnationChanged,
    InvalidInput,
    NotAllowed,
    OutcomeUnknown,
    Overloaded,
)
from incumbent.system.recent import Recent
from incumbent.system.unmocked import sleep

CACHED_MAX: Final = 1024
CACHED_BYTES_MAX: Final = 16 * 1024
"""Larger records are not cached."""
JOIN_PAUSE_S_MAX: Final = 0.5
ATTEMPTS_PER_ARRIVAL: Final = 3
"""For each member by which the queue has grown, a join that conflicts leaves room for up to this many attempts of others."""
type GroupStep = Callable[[GroupRecord], GroupRecord]


class GroupVersion(NamedTuple):
    group: GroupRecord
    version: bytes | None  # None: there is no record
    view: StoreView
    changed: bool | None = False  # whether the `change` that returned this applied its step; None: unknown

    def includes(self, version: bytes) -> bool:
        return version == self.version or self.group.descends_from(version)


class RecordGroups:
    def __init__(self, store: VerifiedStore) -> None:
        self.cache = Recent[str, GroupVersion](CACHED_MAX)  # only a guess, which the store verifies
        self._store = store
        self._locks = WeakValueDictionary[str, asyncio.Lock]()

    async def read(
        self, name: str, sessions: Iterable[bytes] = (), *, to_write: bool = False
    ) -> tuple[GroupVersion, StoreReading]:
        """Read the group, and after it these sessions."""
        key, cached = group_key(name), self.cache.get(name)
        known = {key: cached.version} if cached and cached.version else {}
        reading = await self._store.read([key, *map(session_key, sessions)], known, to_write=to_write)
        return self.found_in(reading, name, cached), reading

    def found_in(self, reading: StoreReading, name: str, cached: GroupVersion | None = None) -> GroupVersion:
        key = group_key(name)
        if (found := reading.records.get(key)) is None:
            self.cache.pop(name, None)
            stored = GroupVersion(GroupRecord(name), None, reading.view)
        else:
            group = cached.group if cached and not found.content else decoded(found.content, GroupRecord)
            stored = self._keep(GroupVersion(group, found.version, reading.view), len(found.content))
        self._store.compare(reading, key, max(stored.group.revision, reading.view.meta.floor))
        return stored

    async def change(
        self, name: str, step: GroupStep, *, is_idempotent: bool = False, run: bytes | None = None
    ) -> GroupVersion:
        """Apply `step` atomically, and return its result. Only an idempotent step may be applied twice, and it can't raise."""
        async with self._locks.setdefault(name, asyncio.Lock()):
            stored = self._usable_cached(name, step) if is_idempotent else None
            stored = stored or (await self.read(name, to_write=True))[0]
            sent: list[GroupVersion] = []
            try:
                return await self._swap(stored, step, sent, run, is_idempotent=is_idempotent)
            except (EngineUnavailable, Overloaded, NotAllowed, IncarnationChanged) as error:
                if sent:
                    raise OutcomeUnknown(f"a write may have succeeded before this error: {error}") from error
                raise

    async def _swap(
        self,
        stored: GroupVersion,
        step: GroupStep,
        sent: list[GroupVersion],
        run: bytes | None,
        *,
        is_idempotent: bool,
    ) -> GroupVersion:
        """Adds to `sent` the writes that reported a conflict. Each may have been repeated, and succeeded the first time."""
        name, backoff = stored.group.name, self._store.backoff()
        now_ns = self._store.host.clock.now_ns
        tried_ns = now_ns()
        changed: bool | None = False
        length = 0
        for attempt in range(ATTEMPTS_MAX):
            # The floor was read after the record, so it covers every earlier deletion of this group.
            before = stored.group.above(stored.view.meta.floor)
            if (after := step(before)) is before:
                return stored._replace(changed=changed)
            if stored.version is None:  # created empty, so that a late copy of this write revives no member
                await self._store.write(stored.view, group_key(name), GroupRecord(name), None)
                stored, _ = await self.read(name, to_write=True)
                continue
            written = GroupVersion(
                after.replacing(stored.version), self._store.new_version(), stored.view, changed=True
            )
            if await self._write(written, stored, run):
                return written
            sent.append(written)
            arrivals = max(0, len(before.places) - length)
            length = len(before.places)
            if attempt:
                pause_s = backoff.next_s()
                if len(after.places) > length:
                    pause_s += self._join_pause_s(arrivals, (now_ns() - tried_ns) / 1e9)
                await sleep(pause_s)
            tried_ns = now_ns()
            expected, (stored, _) = stored.version, await self.read(name, to_write=True)
            is_same_place = stored.view.place == written.view.place
            own = next((each for each in sent if each.version and stored.includes(each.version)), None)
            if own is not None and is_same_place:
                return own
            if not (is_same_place and stored.includes(expected)):
                if not is_idempotent:
                    raise OutcomeUnknown(f"{name!r} changed too much to tell whether the write succeeded")
                changed = None
        raise contended()

    def _join_pause_s(self, arrivals: int, attempt_s: float) -> float:
        """Spreads out a crowd, of which only one can succeed at a time.

        Slow attempts and a growing queue show that the crowd is still there. The time that a join has already spent is no
        such sign, and pausing by it would let those in the queue overtake the join that has waited longest.
        """
        spread_s = attempt_s * (1 + ATTEMPTS_PER_ARRIVAL * arrivals)
        return self._store.host.rng.uniform(0, min(spread_s, JOIN_PAUSE_S_MAX))

    async def _write(self, written: GroupVersion, before: GroupVersion, run: bytes | None) -> bool:
        name, content = written.group.name, msgpack.encode(written.group)
        if len(content) > (limit := self._store.raw.record_bytes_max):
            raise InvalidInput(
                "value",
                f"would bring the members and cells of {name!r} to {len(content)} bytes",
                f"use at most {limit} bytes for them all",
            )
        key = group_key(name)
        self.cache.pop(name, None)  # so that the call after an error starts with a read
        if not await self._store.write(written.view, key, content, before.version, written.version, run=run):
            return False
        self._store.acknowledged(written.view, key, written.group.revision)
        self._keep(written, len(content))
        return True

    def _usable_cached(self, name: str, step: GroupStep) -> GroupVersion | None:
        """Only a write verifies the cached record, so a step that would write nothing needs a read."""
        cached = self.cache.get(name)
        if cached is None or not cached.view.is_owner or cached.view.place != self._store.latest.place:
            return None
        return None if step(cached.group) is cached.group else cached

    def _keep(self, stored: GroupVersion, size: int) -> GroupVersion:
        if size <= CACHED_BYTES_MAX:
            self.cache[stored.group.name] = stored
        else:
            self.cache.pop(stored.group.name, None)
        return stored
