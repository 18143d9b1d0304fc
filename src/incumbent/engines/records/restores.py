"""Checks every response for a restore or another server, and takes over a promoted one.

Each read ends with the meta record, which names the server that owns the data. Each write is bound to the server of a
read that passed these checks.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from random import Random, SystemRandom
from typing import Final, NamedTuple

from msgspec import Struct, msgpack
from msgspec.structs import replace

from incumbent.engines.history import History, Position
from incumbent.engines.known_wait import known_wait
from incumbent.engines.records.model import (
    COUNTER_BITS,
    EPOCH_MAX,
    FORMAT,
    META,
    SESSIONS,
    Era,
    MetaRecord,
    SessionRecord,
    decoded,
)
from incumbent.engines.records.store import VERSION_BYTES, RecordStore, VersionedRecord
from incumbent.errors import EngineError, EngineUnavailable, Unsupported
from incumbent.ids import TOKEN_INCARNATION_MAX
from incumbent.ports import Clock
from incumbent.system.backoff import Backoff
from incumbent.system.clock import BoottimeClock, wall_ms
from incumbent.system.recent import Recent
from incumbent.text import get_logger

logger = get_logger(__name__)

ATTEMPTS_MAX: Final = 64
"""Swaps of one call that may fail because others changed the record."""
CONFLICT_PAUSE_S_MIN: Final = 0.001
CONFLICT_PAUSE_S_MAX: Final = 0.05
COUNTERS_MAX: Final = 4096
"""Groups and sessions whose last acknowledged counter is remembered."""
RUNS_MAX: Final = 64
"""Server runs that are remembered, because the nodes of a cluster can respond in turn."""
SESSIONS_SCANNED_MAX: Final = 10_000
"""How many sessions are read to find the longest one after a promotion."""


@dataclass(frozen=True, slots=True)
class RecordHost:
    """What a simulation replaces. Versions must not repeat after a fork or `random.seed`, hence SystemRandom."""

    clock: Clock = field(default_factory=BoottimeClock)
    rng: Random = field(default_factory=SystemRandom)
    wall_ms: Callable[[], int] = wall_ms


class StoreView(NamedTuple):
    """The meta record as one server returned it."""

    meta: MetaRecord
    version: bytes | None
    server: str
    is_owner: bool  # False: nothing may be written until this server has taken over

    @property
    def place(self) -> tuple[str, str, Era]:
        """What was observed in one place says nothing about another."""
        return self.meta.uuid, self.server, self.meta.era

    @property
    def position(self) -> Position:
        return Position(self.meta.incarnation, (self.meta.epoch, self.meta.changes))


class StoreReading(NamedTuple):
    keys: Collection[bytes]
    records: Mapping[bytes, VersionedRecord]
    view: StoreView
    asked_ns: int
    acknowledgements: int  # how many counters had been acknowledged by then


def contended() -> EngineUnavailable:
    return EngineUnavailable(f"other clients changed the same record during each of {ATTEMPTS_MAX} attempts")


class VerifiedStore:
    """A store whose responses are checked against what this client has seen."""

    def __init__(self, store: RecordStore, host: RecordHost | None = None) -> None:
        self.raw = store
        self.host = host or RecordHost()
        self.latest = StoreView(MetaRecord(), None, "", is_owner=False)  # of the highest era
        self.restarted_ns = 0  # when the newest run of a server first responded
        self._runs = Recent[bytes, None](RUNS_MAX)
        self._latest_since_ns = 0
        self._history = History()
        self._counters = Recent[bytes, tuple[object, int, int]](COUNTERS_MAX)  # place, counter, number
        self._acknowledgements = 0

    def new_version(self) -> bytes:
        """Random, because a counter would repeat after a restore."""
        return self.host.rng.randbytes(VERSION_BYTES)

    def backoff(self) -> Backoff:
        return Backoff(self.host.rng, min_s=CONFLICT_PAUSE_S_MIN, max_s=CONFLICT_PAUSE_S_MAX)

    async def read(
        self,
        keys: Sequence[bytes] = (),
        known: Mapping[bytes, bytes] | None = None,
        *,
        to_write: bool = False,
        urgent: bool = False,
    ) -> StoreReading:
        """With `to_write`, first take over the server if necessary. A mere observer never does."""
        for _ in range(ATTEMPTS_MAX):
            asked_ns, latest, floor = self.host.clock.now_ns(), self.latest, self._history.position
            acknowledgements = self._acknowledgements
            response = await self.raw.read([*keys, META], known or {}, urgent=urgent)
            if response.run not in self._runs:
                self._runs[response.run], self.restarted_ns = None, self.host.clock.now_ns()
            view = self._verify(response.records.get(META), response.server, latest, floor)
            if view.is_owner or not to_write:
                return StoreReading(keys, response.records, view, asked_ns, acknowledgements)
            await self._take_over(view)
        raise contended()

    async def write(
        self,
        view: StoreView,
        key: bytes,
        record: Struct | bytes,
        expected: bytes | None,
        version: bytes | None = None,
        *,
        urgent: bool = False,
    ) -> bool:
        content = record if isinstance(record, bytes) else msgpack.encode(record)
        stored = VersionedRecord(content, version or self.new_version())
        if not await self.raw.write(view.server, key, stored, expected, urgent=urgent):
            return False
        # Not earlier: a server may show a write that a crash then loses, and that is no restore.
        if view.is_owner:
            self._history.learn(view.meta.uuid, view.position)
        return True

    async def swap_meta(self, view: StoreView, meta: MetaRecord) -> bool:
        after = StoreView(replace(meta, changes=meta.changes + 1), self.new_version(), view.server, True)
        return await self.write(after, META, after.meta, view.version, after.version)

    async def raise_floor(self, revision: int) -> StoreView:
        backoff = self.backoff()
        for _ in range(ATTEMPTS_MAX):
            view = (await self.read(to_write=True)).view
            if view.meta.floor >= revision or await self.swap_meta(view, replace(view.meta, floor=revision)):
                return view
            await backoff.pause()
        raise contended()

    async def bump(self) -> int:
        """Raise the incarnation, and make this server the owner. Returns the new incarnation."""
        backoff = self.backoff()
        for _ in range(ATTEMPTS_MAX):
            response = await self.raw.read([META], {})
            view = _view(response.records.get(META), response.server)
            incarnation = view.meta.incarnation + 1
            if incarnation > TOKEN_INCARNATION_MAX:
                raise EngineError(f"the incarnation is at its limit of {TOKEN_INCARNATION_MAX}")
            if await self.swap_meta(view, self._in_era(view, (incarnation, view.meta.epoch + 1))):
                return incarnation
            await backoff.pause()
        raise contended()

    # --- restores -------------------------------------------------------------------------------------------------

    def acknowledged(self, view: StoreView, name: bytes, counter: int) -> None:
        """The store has acknowledged this counter of a group or session."""
        self._counters[name] = (view.place, counter, self._acknowledgements)
        self._acknowledgements += 1

    def compare(self, reading: StoreReading, name: bytes, counter: int) -> None:
        """Detect a restore if the counter is lower than one that was acknowledged before the read."""
        place, acknowledged, number = self._counters.get(name, (None, 0, 0))
        if counter < acknowledged and place == reading.view.place and number < reading.acknowledgements:
            self._history.refuse("the server has lost acknowledged writes: it was restored from a backup")

    def check(self, view: StoreView) -> None:
        """Raise IncarnationChanged from a restore until the incarnation is raised."""
        self._history.check_refusal(view.meta.incarnation)

    def _verify(
        self, found: VersionedRecord | None, server: str, latest: StoreView, floor: Position
    ) -> StoreView:
        """`latest` and `floor` are from before the request, because responses can arrive in any order."""
        view = _view(found, server)
        meta = view.meta
        is_same_data = meta.uuid == latest.meta.uuid
        if view.is_owner and is_same_data and server != latest.server:
            if meta.era < latest.meta.era:
                self.raw.reconnect()
                raise EngineUnavailable(
                    f"the server {server} was replaced by {latest.server}, and has outdated data. Stop it; or if it is "
                    "the primary again, repeat `incumbent engine bump URL` until this error ends"
                )
            if meta.era == latest.meta.era:  # it was promoted without knowing of the previous promotion
                view = view._replace(is_owner=False)
        if meta.uuid and not view.is_owner and not self.raw.follows_promotions:
            self.raw.reconnect()
            raise EngineUnavailable(
                f"the server {server} has a replica or a copy of the elections of {meta.server}. Connect to the primary; "
                "or if this server has replaced it, run `incumbent engine bump URL`. To follow promotions "
                "automatically, add standby=asynchronous to the URL"
            )
        if view.is_owner or not is_same_data:
            self._history.look(floor, meta.uuid, view.position)
        if view.is_owner and (meta.uuid != self.latest.meta.uuid or meta.era > self.latest.meta.era):
            self.latest, self._latest_since_ns = view, self.host.clock.now_ns()
        return view

    # --- promotions -----------------------------------------------------------------------------------------------

    def check_wait(self, view: StoreView, own_ns: int) -> None:
        """Raise EngineUnavailable while a leader that the promoted server doesn't know may still have its lease."""
        if view.meta.wait_ns is None:
            return
        wait_ns = max(view.meta.wait_ns, own_ns)
        has_waited = view.place == self.latest.place and (
            self.host.clock.now_ns() >= self._latest_since_ns + wait_ns
        )
        # Without the wall clock, every new process would have to wait.
        if not has_waited and (self.host.wall_ms() - view.meta.promoted_ms) * 1e6 < 2 * wait_ns:
            raise known_wait(
                EngineUnavailable(
                    f"a replica was promoted, and may lack the last writes. No term starts for {wait_ns / 1e9:g} s, until "
                    "earlier leases have expired"
                )
            )

    async def _take_over(self, view: StoreView) -> None:
        """Create the meta record, or begin a new epoch on a promoted server. The caller reads the result."""
        self.check(view)
        await self.raw.check_primary()
        if not view.meta.uuid:
            await self.swap_meta(view, self._in_era(view, (0, 0)))
            return
        known = self.latest.meta if self.latest.meta.uuid == view.meta.uuid else view.meta
        era = max(view.meta.incarnation, known.incarnation), max(view.meta.epoch, known.epoch) + 1
        sessions = (await self.raw.scan(SESSIONS, b"", SESSIONS_SCANNED_MAX)).records.values()
        longest_ns = max((decoded(each.content, SessionRecord).lasts_ns for each in sessions), default=0)
        meta = replace(self._in_era(view, era), wait_ns=longest_ns, promoted_ms=self.host.wall_ms())
        if await self.swap_meta(view, meta):
            logger.warning(
                "the server %s has taken over from %s; all terms end", view.server, view.meta.server
            )

    def _in_era(self, view: StoreView, era: Era) -> MetaRecord:
        incarnation, epoch = era
        if epoch > EPOCH_MAX:
            raise Unsupported(
                f"tokens have room for {EPOCH_MAX} promotions; use another table, and new fences"
            )
        return MetaRecord(
            uuid=view.meta.uuid or self.host.rng.randbytes(16).hex(),
            server=view.server,
            incarnation=incarnation,
            epoch=epoch,
            floor=max(view.meta.floor, epoch << COUNTER_BITS),
        )


def _view(found: VersionedRecord | None, server: str) -> StoreView:
    if found is None:
        return StoreView(MetaRecord(), None, server, is_owner=False)
    meta = decoded(found.content, MetaRecord)
    if meta.format != FORMAT:
        raise Unsupported(f"the elections are stored in format {meta.format}; upgrade incumbent")
    return StoreView(meta, found.version, server, is_owner=meta.server == server)
