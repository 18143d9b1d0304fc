"""Checks every response for a restore or another server, and begins a new epoch where that is safe.

Each read ends with the meta record, and each write is bound to the server of a read that passed these checks. So copies
of the data, such as a primary and its replica, don't run the same elections side by side.

Terms:

    meta record    The record that identifies the data (`uuid`), and holds its owner, era and floor.
    owner          The only server on which the data may be changed. A copy still names the original as its owner.
    address        How a client reached a server. A server and its replacement have the same one. It is empty with
                   `standby=none`, where only an operator may resolve a replacement or a loss.
    group          An election's queue.
    session        A holder's lease. Each renewal gives its record a new version.
    incarnation    The highest part of a token. Only a bump raises it: an operator's `incumbent engine bump`.
    epoch          The next part. It rises with each takeover, recovery and bump. A group's counter is the lowest part.
    era            The incarnation and the epoch. A session keeps its queue positions in a later era, but can't lead.
    floor          The lowest revision (epoch and counter) from which any group continues. It keeps tokens rising.
    position       The era and the number of changes to the meta record. It only falls if the server has lost data.
    place          The data's identity, the server and the era. Counters and timers are only valid in one place.
    run            The time from a server's start to its stop. A new run reveals an outage, in which nobody could renew.
    loss           The server lacks writes that it has acknowledged, after a crash, a restore or an emptied table.

The state isn't stored. It follows from each response and from what this client has seen. Only a writer, which reads with
`to_write`, creates the meta record or takes over:

    State      Condition                                   What happens                          Next state
    ---------  ------------------------------------------  ------------------------------------  ------------------
    unused     No meta record, and none is known           A writer creates it                   owner, or waiting
    owner      The meta record names this server           Reads and writes proceed              any
    replaced   As owner, but another had a later era       EngineUnavailable                     owner, after bumps
    copy       It names another server, and this one       EngineUnavailable                     owner, after a bump
               may not take over
    successor  It names another server, and this one is    A writer begins an epoch, unless      waiting, or
               at its address or `follows_promotions`      the owner may still be in use         watching
    watching   A takeover could be a mistake               EngineUnavailable until the records   waiting, or owner
                                                           have been quiet for long enough       if that responds
    waiting    A new epoch has a wait (`wait_ns`)          No session opens until earlier        owner
                                                           leases have expired
    lost       A loss, at an address of the owner          IncarnationChanged; a writer begins   waiting, or
                                                           an epoch above all that it has seen   watching
    stranded   A loss elsewhere, or on a former owner      IncarnationChanged                    owner, after a bump

`_verify` classifies a response, and `_take_over` acts on it. `check` and `check_wait` raise in "waiting", "lost" and
"stranded". `follows_promotions` means that the user's `standby` option lets any writable replica take over.

An idle primary looks like a dead one, so by default a server only takes over at a recorded address of the owner. The
records must first stay unchanged for the longest session's time. That keeps two servers that share their writes from
alternating, and lets holders notice that the address has moved.

A client detects a loss if the meta record, one of its sessions or a group that it changed is behind what was
acknowledged. So it can't detect a backup that is newer than all its own writes. If the server is still the owner, the
call that reveals the loss also makes all other clients wait for earlier leases.

What a client has only read is no evidence, because InnoDB without a binary log shows a commit just before it is on disk.
One window remains: a crash can undo an expiry that a successor has already acted on, if other clients made both writes
and neither was on disk yet. The former leader then has the lower token.
"""

import asyncio
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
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
    """A response that has passed the checks."""

    keys: Collection[bytes]
    records: Mapping[bytes, VersionedRecord]
    view: StoreView
    asked_ns: int  # when the request was sent
    acknowledgements: int  # how many counters had been acknowledged by then
    run: bytes = b""
    server_ms: int = 0


class QuietWatch(NamedTuple):
    """The timer of the watching state. It starts again when the place or a version changes."""

    place: object = None
    versions: object = None  # of the meta record and the sessions
    until_ns: int = 0
    saw_writes: bool = False  # the versions have changed in this place


class AcknowledgedCounter(NamedTuple):
    """A group's revision or a session's number of renewals, as this client last wrote it."""

    place: object = None
    counter: int = 0
    number: int = 0  # how many acknowledgements came before this one

    def applies_to(self, reading: StoreReading) -> bool:
        """A read in another place, or one that was sent before the acknowledgement, may rightly lack the write."""
        return self.place == reading.view.place and self.number < reading.acknowledgements


def contended() -> EngineUnavailable:
    return EngineUnavailable(f"other clients changed the same record during each of {ATTEMPTS_MAX} attempts")


class VerifiedStore:
    """A store whose responses are checked against what this client has seen."""

    def __init__(self, store: RecordStore, host: RecordHost | None = None) -> None:
        self.raw = store
        self.host = host or RecordHost()

        # The owner. `latest` is the first view of its highest era, and only goes back if the data's identity changes.
        self.latest = StoreView(MetaRecord(), None, "", is_owner=False)
        self._latest_since_ns = 0  # when that view arrived; this client counts the era's wait from here
        # These two stay as they are during a loss, so that a recovery can rely on them.
        self._intact = self.latest.meta  # otherwise equal to `latest.meta`
        self._reached = Recent[tuple[str, bytes], None](ADDRESSES_MAX)  # owners and their addresses

        # Evidence of a loss. Only acknowledged writes add to it, and a recovery starts it again.
        self._history = History()  # the highest position; `refused` means that a loss was detected
        self._counters = Recent[bytes, AcknowledgedCounter](COUNTERS_MAX)  # by group key or session ID
        self._acknowledgements = 0  # never reset, because it orders acknowledgements and reads

        # Takeovers and recoveries.
        self._watch = QuietWatch()
        self._reported_loss: Position | None = None  # what this client knew when it wrote a LossRecord
        self._recovered: Era = (0, 0)  # the era that ended the last loss
        self.longest_ns = 0  # of all sessions that this client has seen, which a loss may have erased

        # Expiry: since when each session has had its version. An outage or a new run restarts those counts.
        self.sightings = Sightings[bytes, tuple[bytes, SessionRecord], object]()
        self.run = b""  # of the latest response
        self._runs = Recent[bytes, None](RUNS_MAX)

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
            asked_ns = self.host.clock.now_ns()
            # Responses can arrive in any order, so each is compared with what was known before its request.
            latest = self.latest
            history = self._history
            position = history.position
            was_lost = history.refused
            acknowledgements = self._acknowledgements
            self.sightings.asking(asked_ns)
            try:
                response = await self.raw.read([*keys, META], known or {}, urgent=urgent)
            except IncumbentError:
                self.sightings.failed()
                raise
            self.sightings.responded(self.host.clock.now_ns())
            self.run = response.run
            if response.run not in self._runs:  # nobody could renew while the server was down
                self._runs[response.run] = None
                self.sightings.restarted(self.host.clock.now_ns())
            if history is not self._history:
                continue  # the response may be from before the recovery
            view = self._verify(_view(response), latest, position)
            if not to_write or self._needs_no_takeover(view, was_lost=was_lost):
                await self.share_loss(view)
                return StoreReading(
                    keys, response.records, view, asked_ns, acknowledgements, response.run, response.server_ms
                )
            await self._take_over(view)
        raise contended()

    def _needs_no_takeover(self, view: StoreView, *, was_lost: bool) -> bool:
        """The call that reveals a loss gets the outdated view, so that it reports the loss. A later one recovers."""
        return view.is_owner and not (was_lost and self._can_recover(view))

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
        """Replace the meta record of `view`, and add this client's address to it. Returns False after a conflict."""
        addresses = _distinct((view.address, *meta.addresses))[:ADDRESSES_MAX]
        meta = replace(meta, changes=meta.changes + 1, addresses=addresses)
        # Such a server can lose commits while no client runs. A floor that follows the clock keeps tokens rising then.
        if meta.epoch and not self.raw.guarantees.linearizable:
            meta = replace(meta, floor=max(meta.floor, (meta.epoch << COUNTER_BITS) + self._elapsed_ms()))
        after = view._replace(meta=meta, version=self.new_version(), is_owner=True)
        return await self.write(after, META, after.meta, view.version, after.version)

    async def raise_floor(self, revision: int) -> StoreView:
        """Call this before deleting a group with that revision, so that its tokens still rise if it is used again."""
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
            # Not verified, because a bump is the way out of the states that the checks reject.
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
        self._counters[name] = AcknowledgedCounter(view.place, counter, self._acknowledgements)
        self._acknowledgements += 1

    def compare(self, reading: StoreReading, name: bytes, counter: int) -> None:
        """Detect a restore if the counter is lower than one that was acknowledged before the read."""
        acknowledged = self._counters.get(name, AcknowledgedCounter())
        if counter < acknowledged.counter and acknowledged.applies_to(reading):
            self._history.refuse("the server has lost acknowledged writes in a crash or a restore")

    def check(self, view: StoreView) -> None:
        """Raise IncarnationChanged from a loss of data until a new era has begun."""
        if self._can_recover(view):  # this ends without an operator, so callers may wait for it
            raise known_wait(IncarnationChanged(f"{self._history.reason}; waiting for earlier leases"))
        if view.address and self._is_lost(view):
            self.raw.reconnect()  # another address may have the data, or allow a recovery
        self._history.check_refusal(view.meta.incarnation)
        if self._predates_recovery(view):
            raise IncarnationChanged("the server had lost data when it responded")

    def _predates_recovery(self, view: StoreView) -> bool:
        """A caller may still hold a view from the time of the loss, which the new history wouldn't reject."""
        return view.is_owner and view.meta.era < self._recovered

    async def share_loss(self, view: StoreView) -> None:
        """If this client has noticed a loss of data, make all others wait too. After an error, the next call tries again."""
        if not self._is_lost(view) or not self._may_share_loss(view):
            return
        with suppress(IncumbentError):
            if not view.meta.uuid:  # a dump may be about to insert the meta record, so don't create it yet
                await self._write_loss(view)
            elif view.is_owner and not self._waits_for_loss(view.meta):  # one new epoch is enough
                await self._begin_epoch(view, self._intact, self.longest_ns, await self._read_sessions())

    def _may_share_loss(self, view: StoreView) -> bool:
        """Write to no unrelated server. The owner itself qualifies without an address, as with `standby=none`."""
        return view.server == self._intact.server or self._can_recover(view)

    async def _write_loss(self, view: StoreView) -> None:
        """Leave a wait for whoever creates the meta record. Each write adds a record, so do it once per loss."""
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
        """Whether a client has begun an epoch with a wait since this one last saw the data intact.

        A later era isn't enough: a new process that finds the table empty takes its epoch from the clock, without a wait.
        """
        return meta.era > self._intact.era and meta.wait_ns is not None

    def _is_lost(self, view: StoreView) -> bool:
        """Whether this client has detected a loss that no bump has made up for: the lost and stranded states."""
        return self._history.refused and view.meta.incarnation <= self._history.position.incarnation

    def _can_recover(self, view: StoreView) -> bool:
        """Whether the state is lost rather than stranded, so that this client may begin an epoch here."""
        return (
            self._is_lost(view)
            # At another address, the data may only be missing because it is elsewhere.
            and (self._intact.server, view.address) in self._reached
            # Otherwise a client would alternate between two unrelated servers at one address.
            and view.server not in self._intact.former_servers
        )

    # --- other servers --------------------------------------------------------------------------------------------

    def _has_replaced(self, view: StoreView) -> bool:
        """Whether the server is at an address of the last known owner."""
        meta = view.meta
        known = self._intact
        # This client's own knowledge only counts for the same data, and unless a later owner may exist.
        if meta.uuid == known.uuid and meta.era <= known.era:
            # The record may lack this address, because an early release may have written it without the list.
            if (known.server, view.address) in self._reached:
                return True
            if known.server != meta.server:  # an outdated copy, which lists an earlier owner's addresses
                return False
        return view.address in meta.addresses

    def _is_owner_or_successor(self, view: StoreView) -> bool:
        """By default, a replica at its own address is neither, because its primary may only be idle."""
        return view.is_owner or self.raw.follows_promotions or self._has_replaced(view)

    def _other_server(self, view: StoreView) -> EngineUnavailable:
        """Leave this server, so that the next request may reach the owner, and return the error for a copy."""
        self.raw.reconnect()
        fix = "use an address that moves with the primary, or add standby=asynchronous to the URL"
        return EngineUnavailable(
            f"the server {view.server} has a replica or a copy of the elections of {view.meta.server}, and only one "
            "server can run them. Connect to that one; or if this server has replaced it, run `incumbent engine bump URL`"
            + ("" if self.raw.follows_promotions else f". To follow promotions automatically, {fix}")
        )

    def _verify(self, view: StoreView, latest: StoreView, position: Position) -> StoreView:
        """Reject a replaced server or a copy, and detect a loss. `latest` and `position` are from before the request."""
        meta = view.meta
        is_same_data = meta.uuid == latest.meta.uuid
        has_second_owner = view.is_owner and is_same_data and view.server != latest.server
        if has_second_owner:
            view = self._compare_owners(view, latest)
        # A server without a meta record is no copy. It is unused, or has lost the data.
        if meta.uuid and not self._is_owner_or_successor(view):
            raise self._other_server(view)
        # A successor may lag. That is no loss, because its takeover begins a higher epoch and waits for earlier leases.
        if view.is_owner or not is_same_data:
            self._history.look(position, meta.uuid, view.position)
        if view.is_owner:
            self._follow_owner(view)
        return view

    def _compare_owners(self, view: StoreView, latest: StoreView) -> StoreView:
        """Two servers each name themselves as the owner of the same data. Only a later era outranks the known one."""
        if view.meta.era < latest.meta.era:  # a former primary that never received the takeover
            self.raw.reconnect()
            raise EngineUnavailable(
                f"the server {view.server} was replaced by {latest.server}, and has outdated data. Stop it; or if it is "
                "the primary again, repeat `incumbent engine bump URL` until this error ends"
            )
        if view.meta.era == latest.meta.era:
            # It was promoted without knowing of the previous promotion. Tokens only rise if it takes over again.
            return view._replace(is_owner=False)
        return view

    def _follow_owner(self, view: StoreView) -> None:
        """Update what this client knows from an owner's response, and end a loss once it has a new epoch."""
        meta = view.meta
        self._watch = QuietWatch()  # no other server may take over while the owner responds
        # A late response must not lower the era, and another of the same era must not restart the wait.
        if meta.uuid != self.latest.meta.uuid or meta.era > self.latest.meta.era:
            self.latest = view
            self._latest_since_ns = self.host.clock.now_ns()
        if self._can_recover(view) and self._waits_for_loss(meta):
            # This or another client has ended all terms, so the lost writes no longer matter.
            self._history = History()
            self._recovered = meta.era
            self._history.learn(meta.uuid, view.position)
            self._counters.clear()
        if not self._is_lost(view):
            self._intact = self.latest.meta
            if view.address:  # an empty one must never allow a takeover or a recovery
                self._reached[view.server, view.address] = None

    # --- new epochs -----------------------------------------------------------------------------------------------

    def check_wait(self, view: StoreView, own_ns: int) -> None:
        """Raise EngineUnavailable while a leader that the promoted server doesn't know may still have its lease.

        `own_ns` is the length of the caller's session. It counts too, because the server may have missed every session.
        """
        if view.meta.wait_ns is None:
            return
        wait_ns = max(view.meta.wait_ns, own_ns)
        is_timed_here = view.place == self.latest.place  # `_latest_since_ns` applies to no other place
        has_waited = is_timed_here and self.host.clock.now_ns() >= self._latest_since_ns + wait_ns
        left_ns = self._surely_over_in_ns(wait_ns, view.meta.promoted_ms)
        if not has_waited and left_ns > 0:  # either clock can end the wait
            since_ns = self.host.clock.now_ns() - self._latest_since_ns if is_timed_here else 0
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
        if not view.meta.uuid:  # a new process could create the record while this one is still watching
            await self.share_loss(view)
        is_recovering = self._can_recover(view)
        if not is_recovering:
            self.check(view)  # a stranded client must not take over
        # The server may be behind what this client has seen, and the new epoch must be above both.
        known = self._intact if is_recovering or self._intact.uuid == view.meta.uuid else view.meta
        # This raises on a replica, whose replication a write could stop. Peers are other primaries of its group.
        has_peers = not view.is_owner and await self.raw.check_primary()
        if not known.uuid:  # neither the server nor this client knows of any data
            await self._create_meta(view)
            return
        # Every peer accepts writes, so that doesn't show that this one was promoted.
        if has_peers and not (is_recovering or self._is_owner_gone(view)):
            raise self._other_server(view)
        sessions = await self._read_sessions()
        if self._must_watch(view, is_recovering=is_recovering, has_peers=has_peers):
            versions = {view.version, *(each.version for each in sessions)}
            self._check_quiet(view, versions, _longest_ns(sessions))
        await self._begin_epoch(view, known, self.longest_ns if is_recovering else 0, sessions)

    def _is_owner_gone(self, view: StoreView) -> bool:
        """Whether the owner has lost its address to this server, or is known to accept no writes."""
        return self._has_replaced(view) or self.raw.is_retired(view.meta.server)

    def _must_watch(self, view: StoreView, *, is_recovering: bool, has_peers: bool) -> bool:
        """Whether the records must be quiet before a new epoch. `follows_promotions` only waives that for a plain promotion."""
        is_doubtful = (
            is_recovering  # the data may be on another server, or a dump may still be loading
            or has_peers  # the owner may still be in use
            or view.server in view.meta.former_servers  # two servers that share their writes would alternate
        )
        # The owner has no other server to wait for.
        return not view.is_owner and (is_doubtful or not self.raw.follows_promotions)

    async def _create_meta(self, view: StoreView) -> None:
        """This client knows of no earlier leases, so it only waits if another has reported a loss."""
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
        stored_ns = max(self._unless_over(wait_ns, since_ms) for wait_ns, since_ms in waits)
        event = "has lost data" if self._is_lost(view) else f"has taken over from {view.meta.server}"
        # The server may have lost a bump or an epoch that this client has seen.
        incarnation = max(view.meta.incarnation, known.incarnation)
        epoch = max(view.meta.epoch, known.epoch) + 1
        owners = _distinct((view.meta.server, known.server, *view.meta.former_servers))
        former_servers = tuple(each for each in owners if each != view.server)
        meta = replace(
            self._in_era(view, (incarnation, epoch)),
            uuid=view.meta.uuid or known.uuid,  # an emptied table gets its identity back
            wait_ns=max(_longest_ns(sessions), lost_ns, stored_ns),
            promoted_ms=self.host.wall_ms(),
            former_servers=former_servers[:FORMER_SERVERS_MAX],
        )
        if await self.swap_meta(view, meta):
            logger.warning("the server %s %s; all terms end", view.server, event)
            await self._delete_losses(view)

    def _unless_over(self, wait_ns: int, since_ms: int) -> int:
        """Return the whole wait, or 0 once it has surely ended."""
        return wait_ns if self._surely_over_in_ns(wait_ns, since_ms) > 0 else 0

    def _check_quiet(self, view: StoreView, versions: object, longest_ns: int) -> None:
        """Raise unless nothing has changed for the longest session's time, and the owner has not responded either."""
        now_ns = self.host.clock.now_ns()
        quiet_ns = max(longest_ns, QUIET_NS_MIN)
        is_same_place = self._watch.place == view.place
        if not is_same_place or self._watch.versions != versions:
            is_owner_new = abs(self.host.wall_ms() - view.meta.promoted_ms) * 1e6 < 2 * quiet_ns
            if is_owner_new:
                quiet_ns *= 3  # a new owner is quiet during its own wait
            self._watch = QuietWatch(view.place, versions, now_ns + quiet_ns, saw_writes=is_same_place)
        if now_ns >= self._watch.until_ns:
            return
        # Writes show that the recorded owner is in use, so callers must not expect this wait to end.
        if self._watch.saw_writes and view.meta.uuid:
            raise self._other_server(view)
        self.raw.reconnect()  # the address may lead to the owner too
        self.check(view)  # a loss has its own error
        raise known_wait(
            EngineUnavailable(f"{view.server} takes over unless {view.meta.server} is still in use"),
            (self._watch.until_ns - now_ns) / 1e9,
        )

    def _elapsed_ms(self) -> int:
        """The wall clock's time since ORIGIN_MS, limited by DAYS_MAX."""
        return min(max(0, self.host.wall_ms() - ORIGIN_MS), DAYS_MAX * DAY_MS)

    def _in_era(self, view: StoreView, era: Era) -> MetaRecord:
        """Return a meta record that makes this server the owner, in that era or in the clock's later epoch."""
        incarnation = era[0]
        epoch = max(era[1], self._elapsed_ms() // DAY_MS)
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
            # The previous owner may still be at its addresses, and could take the elections back there.
            addresses=view.meta.addresses if view.is_owner else (),
        )


def _distinct[T](values: Iterable[T]) -> tuple[T, ...]:
    """Drop empty and repeated values, and keep the order."""
    return tuple(dict.fromkeys(value for value in values if value))


def _longest_ns(sessions: Collection[VersionedRecord]) -> int:
    return max((decoded(each.content, SessionRecord).lasts_ns for each in sessions), default=0)


def _view(response: StoreResponse) -> StoreView:
    found = response.records.get(META)
    server = response.server
    if found is None:
        return StoreView(MetaRecord(), None, server, False, response.address)
    meta = decoded(found.content, MetaRecord)
    if meta.format != FORMAT:
        raise Unsupported(f"the elections are stored in format {meta.format}; upgrade incumbent")
    return StoreView(meta, found.version, server, meta.server == server, response.address)
