"""Checks every response for a restore or another server, and begins a new epoch where that is safe.

Each read ends with the meta record, which names the server that owns the data. Each write is bound to the server of a
read that passed these checks.

A client detects a restore if the meta record, one of its sessions or a group that it changed is behind what was
acknowledged. So it can't detect a backup that is newer than all its own writes. At an address of the owner, it begins an
epoch above all that it has seen. Elsewhere it doesn't lead until the incarnation is raised. If the server is still the
owner, the call that reveals the loss also makes all other clients wait for earlier leases.

What a client has only read is no evidence, because InnoDB without a binary log shows a commit just before it is on disk.
One window remains: a crash can undo an expiry that a successor has already acted on, if other clients made both writes
and neither was on disk yet. The former leader then has the lower token.

Another server takes over by raising the epoch. Sessions of earlier epochs can't lead, but keep their places. An idle
primary looks like a dead one, so by default a server only takes over at a recorded address of the owner. The records
must first stay unchanged for the longest session's time. That keeps two servers that share their writes from
alternating, and lets holders notice that the address has moved.
"""

import asyncio
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from random import Random, SystemRandom
from typing import Final, NamedTuple

from msgspec import Struct, msgpack
from msgspec.structs import replace

from incumbent.engines.expiry import Sightings
from incumbent.engines.history import History, Position
from incumbent.engines.known_wait import known_wait
from incumbent.engines.records.model import (
    COUNTER_BITS,
    EPOCH_MAX,
    FORMAT,
    LOSSES,
    META,
    SESSIONS,
    Era,
    LossRecord,
    MetaRecord,
    SessionRecord,
    decoded,
)
from incumbent.engines.records.store import (
    VERSION_BYTES,
    KnownRecords,
    RecordStore,
    StoreResponse,
    VersionedRecord,
)
from incumbent.errors import (
    EngineError,
    EngineUnavailable,
    IncarnationChanged,
    IncumbentError,
    NotAllowed,
    Unsupported,
)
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
LOSSES_SCANNED_MAX: Final = 1000
ADDRESSES_MAX: Final = 16
FORMER_SERVERS_MAX: Final = 4
QUIET_NS_MIN: Final = 3 * 10**9
"""The shortest time for which the records must be unchanged before a takeover that could be a mistake."""
ORIGIN_MS: Final = 1_767_225_600_000
"""Epochs are at least the days since 2026 began, and counters the milliseconds, so that tokens outlive their table."""
DAY_MS: Final = 86_400_000
DAYS_MAX: Final = EPOCH_MAX * 2 // 3
"""A wrong clock must not use up the epochs."""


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
    address: bytes = b""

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
    run: bytes = b""
    server_ms: int = 0


class QuietWatch(NamedTuple):
    place: object = None
    versions: object = None
    until_ns: int = 0
    saw_writes: bool = False


def contended() -> EngineUnavailable:
    return EngineUnavailable(f"other clients changed the same record during each of {ATTEMPTS_MAX} attempts")


class VerifiedStore:
    """A store whose responses are checked against what this client has seen."""

    def __init__(self, store: RecordStore, host: RecordHost | None = None) -> None:
        self.raw = store
        self.host = host or RecordHost()
        self.latest = StoreView(MetaRecord(), None, "", is_owner=False)  # of the highest era
        self.sightings = Sightings[
            bytes, tuple[bytes, SessionRecord], object
        ]()  # of sessions and their versions
        self.run = b""  # of the latest response
        self._runs = Recent[bytes, None](RUNS_MAX)
        self._latest_since_ns = 0
        self._history = History()
        self._intact = self.latest.meta  # the latest before a loss of data
        self._reached = Recent[tuple[str, bytes], None](ADDRESSES_MAX)  # owners and their addresses
        self._recovered: Era = (0, 0)
        self._reported_loss: Position | None = None  # what this client knew when it wrote a LossRecord
        self._watch = QuietWatch()
        self.longest_ns = 0  # of all sessions that this client has seen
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
        known: KnownRecords | None = None,
        *,
        to_write: bool = False,
        urgent: bool = False,
    ) -> StoreReading:
        """With `to_write`, first take over the server if necessary. A mere observer never does."""
        for _ in range(ATTEMPTS_MAX):
            asked_ns, latest, history = self.host.clock.now_ns(), self.latest, self._history
            floor, was_lost, acknowledgements = history.position, history.refused, self._acknowledgements
            self.sightings.asking(asked_ns)
            try:
                response = await self.raw.read([*keys, META], known or {}, urgent=urgent)
            except IncumbentError:
                self.sightings.failed()
                raise
            self.sightings.responded(self.host.clock.now_ns())
            self.run = response.run
            if response.run not in self._runs:
                self._runs[response.run] = None
                self.sightings.restarted(self.host.clock.now_ns())
            if history is not self._history:
                continue  # the response may be from before the recovery
            view = self._verify(_view(response), latest, floor)
            # The call that reveals a loss gets this outdated view, so that it reports the loss.
            if not to_write or (view.is_owner and not (was_lost and self._can_recover(view))):
                await self.share_loss(view)
                run, server_ms = response.run, response.server_ms
                return StoreReading(keys, response.records, view, asked_ns, acknowledgements, run, server_ms)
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
        run: bytes | None = None,
        renews: bool = False,
    ) -> bool:
        """Pass `renews` for a renewal or a probe: see `engines.expiry`."""
        content = record if isinstance(record, bytes) else msgpack.encode(record)
        stored = VersionedRecord(content, version or self.new_version(), run)
        now_ns = self.host.clock.now_ns
        asked_ns = now_ns()
        self.sightings.asking(asked_ns)
        try:
            is_written = await self.raw.write(view.server, key, stored, expected, urgent=urgent)
        except asyncio.CancelledError:
            if renews:
                self.sightings.write_failed(now_ns())
            raise
        except NotAllowed:
            self.sightings.write_denied(now_ns())
            raise
        except IncumbentError:
            self.sightings.write_failed(now_ns())
            raise
        if is_written and renews:
            self.sightings.renewed(asked_ns, now_ns())
        else:
            self.sightings.responded(now_ns())
        # Not earlier: a server may show a write that a crash then loses, and that is no restore.
        if is_written and view.is_owner:
            self._history.learn(view.meta.uuid, view.position)
        return is_written

    async def swap_meta(self, view: StoreView, meta: MetaRecord) -> bool:
        addresses = tuple(dict.fromkeys(filter(None, (view.address, *meta.addresses))))[:ADDRESSES_MAX]
        meta = replace(meta, changes=meta.changes + 1, addresses=addresses)
        if meta.epoch and not self.raw.guarantees.linearizable:  # for a loss that no running client notices
            meta = replace(meta, floor=max(meta.floor, (meta.epoch << COUNTER_BITS) + self._elapsed_ms()))
        after = view._replace(meta=meta, version=self.new_version(), is_owner=True)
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
            view = _view(await self.raw.read([META], {}))
            incarnation = view.meta.incarnation + 1
            if incarnation > TOKEN_INCARNATION_MAX:
                raise EngineError(f"the incarnation is at its limit of {TOKEN_INCARNATION_MAX}")
            if await self.swap_meta(view, self._in_era(view, (incarnation, view.meta.epoch + 1))):
                await self._delete_losses(view)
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
            self._history.refuse("the server has lost acknowledged writes in a crash or a restore")

    def check(self, view: StoreView) -> None:
        """Raise IncarnationChanged from a loss of data until a new era has begun."""
        if self._can_recover(view):
            raise known_wait(IncarnationChanged(f"{self._history.reason}; waiting for earlier leases"))
        if view.address and self._is_lost(view):
            self.raw.reconnect()  # another address may have the data, or allow a recovery
        self._history.check_refusal(view.meta.incarnation)
        if view.is_owner and view.meta.era < self._recovered:
            raise IncarnationChanged("the server had lost data when it responded")

    async def share_loss(self, view: StoreView) -> None:
        """If this client has noticed a loss of data, make all others wait too. After an error, the next call tries again."""
        if not self._is_lost(view) or not (view.server == self._intact.server or self._can_recover(view)):
            return
        with suppress(IncumbentError):
            if not view.meta.uuid:
                await self._write_loss(view)
            elif view.is_owner and not self._waits_for_loss(view.meta):
                await self._begin_epoch(view, self._intact, self.longest_ns, await self._read_sessions())

    async def _write_loss(self, view: StoreView) -> None:
        if self._reported_loss != (position := self._history.position):
            loss = LossRecord(self.longest_ns, self.host.wall_ms())
            await self.write(view, LOSSES + self.new_version().hex().encode(), loss, None)
            self._reported_loss = position

    async def _read_losses(self) -> list[LossRecord]:
        records = (await self.raw.scan(LOSSES, b"", LOSSES_SCANNED_MAX)).records
        return [decoded(found.content, LossRecord) for found in records.values()]

    async def _delete_losses(self, view: StoreView) -> None:
        """Call this once the meta record exists. One that stays behind is harmless."""
        with suppress(IncumbentError):
            if losses := (await self.raw.scan(LOSSES, b"", LOSSES_SCANNED_MAX)).records:
                await self.raw.delete(view.server, {key: found.version for key, found in losses.items()})

    def _waits_for_loss(self, meta: MetaRecord) -> bool:
        """Whether a client has begun an epoch with a wait since this one last saw the data intact."""
        return meta.era > self._intact.era and meta.wait_ns is not None

    def _is_lost(self, view: StoreView) -> bool:
        return self._history.refused and view.meta.incarnation <= self._history.position.incarnation

    def _can_recover(self, view: StoreView) -> bool:
        """At another address, or on a former owner, the data may only be missing because it is elsewhere."""
        return (
            self._is_lost(view)
            and (self._intact.server, view.address) in self._reached
            and view.server not in self._intact.former_servers
        )

    def _has_replaced(self, view: StoreView) -> bool:
        """Whether the server is at an address of the last known owner."""
        meta, known = view.meta, self._intact
        if meta.uuid == known.uuid and meta.era <= known.era:
            if (known.server, view.address) in self._reached:
                return True
            if known.server != meta.server:
                return False
        return view.address in meta.addresses

    def _other_server(self, view: StoreView) -> EngineUnavailable:
        self.raw.reconnect()
        fix = "use an address that moves with the primary, or add standby=asynchronous to the URL"
        return EngineUnavailable(
            f"the server {view.server} has a replica or a copy of the elections of {view.meta.server}, and only one "
            "server can run them. Connect to that one; or if this server has replaced it, run `incumbent engine bump URL`"
            + ("" if self.raw.follows_promotions else f". To follow promotions automatically, {fix}")
        )

    def _verify(self, view: StoreView, latest: StoreView, floor: Position) -> StoreView:
        """`latest` and `floor` are from before the request, because responses can arrive in any order."""
        meta, server = view.meta, view.server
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
        if meta.uuid and not (view.is_owner or self.raw.follows_promotions or self._has_replaced(view)):
            raise self._other_server(view)
        if view.is_owner or not is_same_data:
            self._history.look(floor, meta.uuid, view.position)
        if not view.is_owner:
            return view
        self._watch = QuietWatch()
        if meta.uuid != self.latest.meta.uuid or meta.era > self.latest.meta.era:
            self.latest, self._latest_since_ns = view, self.host.clock.now_ns()
        if self._can_recover(view) and self._waits_for_loss(meta):
            self._history, self._recovered = History(), meta.era
            self._history.learn(meta.uuid, view.position)
            self._counters.clear()
        if not self._is_lost(view):
            self._intact = self.latest.meta
            if view.address:
                self._reached[server, view.address] = None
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
        left_ns = self._surely_over_in_ns(wait_ns, view.meta.promoted_ms)
        if not has_waited and left_ns > 0:
            since_ns = (
                self.host.clock.now_ns() - self._latest_since_ns if view.place == self.latest.place else 0
            )
            raise known_wait(
                EngineUnavailable(
                    f"a replica was promoted, or the server has lost writes. No term starts for {wait_ns / 1e9:g} s, until "
                    "earlier leases have expired"
                ),
                min(left_ns, wait_ns - since_ns) / 1e9,
            )

    def _surely_over_in_ns(self, wait_ns: int, since_ms: int) -> float:
        """Without the wall clock, every new process would have to wait. Twice the time allows for its errors."""
        return 2 * wait_ns - (self.host.wall_ms() - since_ms) * 1e6

    def wait_left_s(self, view: StoreView) -> float:
        """An estimate by the wall clock, for people."""
        wait_s = (view.meta.wait_ns or 0) / 1e9
        return max(0.0, wait_s - abs(self.host.wall_ms() - view.meta.promoted_ms) / 1000)

    async def _take_over(self, view: StoreView) -> None:
        """Create the meta record, or begin a new epoch after a promotion or a loss. The caller reads the result."""
        if not view.meta.uuid:
            await self.share_loss(view)
        if not (is_lost := self._can_recover(view)):
            self.check(view)
        known = self._intact if is_lost or self._intact.uuid == view.meta.uuid else view.meta
        has_peers = not view.is_owner and await self.raw.check_primary()
        if not known.uuid:
            await self._create_meta(view)
            return
        if has_peers and not (is_lost or self._has_replaced(view) or self.raw.is_retired(view.meta.server)):
            raise self._other_server(view)
        sessions = await self._read_sessions()
        is_doubtful = is_lost or has_peers or view.server in view.meta.former_servers
        if not view.is_owner and (is_doubtful or not self.raw.follows_promotions):
            self._check_quiet(
                view, {view.version, *(each.version for each in sessions)}, _longest_ns(sessions)
            )
        await self._begin_epoch(view, known, self.longest_ns if is_lost else 0, sessions)

    async def _create_meta(self, view: StoreView) -> None:
        meta = self._in_era(view, (0, 0))
        if losses := await self._read_losses():
            wait_ns = max(loss.wait_ns for loss in losses)
            meta = replace(meta, wait_ns=wait_ns, promoted_ms=max(loss.noticed_ms for loss in losses))
        if await self.swap_meta(view, meta) and losses:
            await self._delete_losses(view)

    async def _read_sessions(self) -> Collection[VersionedRecord]:
        return (await self.raw.scan(SESSIONS, b"", SESSIONS_SCANNED_MAX)).records.values()

    async def _begin_epoch(
        self, view: StoreView, known: MetaRecord, lost_ns: int, sessions: Collection[VersionedRecord]
    ) -> None:
        """End all terms, and delay new ones for the longest of these sessions, or of the lost ones."""
        # Another client may have known of longer leases, so the new wait must outlast the one that it has stored.
        waits = [(loss.wait_ns, loss.noticed_ms) for loss in await self._read_losses()]
        waits.append((view.meta.wait_ns or 0, view.meta.promoted_ms))
        stored_ns = max(
            wait_ns if self._surely_over_in_ns(wait_ns, since_ms) > 0 else 0 for wait_ns, since_ms in waits
        )
        event = "has lost data" if self._is_lost(view) else f"has taken over from {view.meta.server}"
        era = max(view.meta.incarnation, known.incarnation), max(view.meta.epoch, known.epoch) + 1
        owners = dict.fromkeys((view.meta.server, known.server, *view.meta.former_servers))
        meta = replace(
            self._in_era(view, era),
            uuid=view.meta.uuid or known.uuid,
            wait_ns=max(_longest_ns(sessions), lost_ns, stored_ns),
            promoted_ms=self.host.wall_ms(),
            former_servers=tuple(each for each in owners if each not in ("", view.server))[
                :FORMER_SERVERS_MAX
            ],
        )
        if await self.swap_meta(view, meta):
            logger.warning("the server %s %s; all terms end", view.server, event)
            await self._delete_losses(view)

    def _check_quiet(self, view: StoreView, versions: object, longest_ns: int) -> None:
        """Raise unless nothing has changed for the longest session's time, and the owner has not responded either."""
        now_ns, quiet_ns = self.host.clock.now_ns(), max(longest_ns, QUIET_NS_MIN)
        if self._watch[:2] != (view.place, versions):
            if abs(self.host.wall_ms() - view.meta.promoted_ms) * 1e6 < 2 * quiet_ns:
                quiet_ns *= 3  # a new owner is quiet during its own wait
            self._watch = QuietWatch(view.place, versions, now_ns + quiet_ns, self._watch.place == view.place)
        if now_ns >= self._watch.until_ns:
            return
        if self._watch.saw_writes and view.meta.uuid:
            raise self._other_server(view)
        self.raw.reconnect()  # the address may lead to the owner too
        self.check(view)
        raise known_wait(
            EngineUnavailable(f"{view.server} takes over unless {view.meta.server} is still in use"),
            (self._watch.until_ns - now_ns) / 1e9,
        )

    def _elapsed_ms(self) -> int:
        return min(max(0, self.host.wall_ms() - ORIGIN_MS), DAYS_MAX * DAY_MS)

    def _in_era(self, view: StoreView, era: Era) -> MetaRecord:
        incarnation, epoch = era[0], max(era[1], self._elapsed_ms() // DAY_MS)
        if epoch > EPOCH_MAX:
            raise Unsupported(
                f"tokens have room for {EPOCH_MAX} promotions; use another table, and new fences"
            )
        return MetaRecord(
            uuid=view.meta.uuid or self.host.rng.randbytes(16).hex(),
            server=view.server,
            incarnation=incarnation,
            epoch=epoch,
            floor=max(view.meta.floor, (epoch << COUNTER_BITS) + self._elapsed_ms()),
            addresses=view.meta.addresses if view.is_owner else (),
        )


def _longest_ns(sessions: Collection[VersionedRecord]) -> int:
    return max((decoded(each.content, SessionRecord).lasts_ns for each in sessions), default=0)


def _view(response: StoreResponse) -> StoreView:
    found, server = response.records.get(META), response.server
    if found is None:
        return StoreView(MetaRecord(), None, server, False, response.address)
    meta = decoded(found.content, MetaRecord)
    if meta.format != FORMAT:
        raise Unsupported(f"the elections are stored in format {meta.format}; upgrade incumbent")
    return StoreView(meta, found.version, server, meta.server == server, response.address)
