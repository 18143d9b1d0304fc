"""The operations, each as one transaction on one connection. Blocking; used by one thread.

A writer takes the lock first (BEGIN IMMEDIATE) and reads the clock under it, so commits are in the order of their times. A reader
reads the clock, and then one snapshot, so its answer was true at that time. Before a reader answers, a transaction of its own ends all
expired sessions.
"""

import math
import secrets
import sqlite3
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from itertools import islice
from pathlib import Path
from typing import Any, Final, NamedTuple, cast

from incumbent.engines.api import (
    Cell,
    CellWrite,
    Claimed,
    Entry,
    Member,
    Roster,
    Session,
    StoredGroup,
    Waiting,
)
from incumbent.engines.local.boot import UNKNOWN_BOOT, Boot
from incumbent.engines.local.clocks import DirectoryClock
from incumbent.engines.local.holder import HolderProcess
from incumbent.engines.local.lock_files import LockFiles, OwnLockFile
from incumbent.engines.local.outages import LocalOutages
from incumbent.engines.local.reference import LocalReference
from incumbent.engines.local.schema import ADDITIONS
from incumbent.errors import (
    IncarnationChanged,
    InvalidInput,
    MemberGone,
    NotFirst,
    Overloaded,
    SessionGone,
    Unsupported,
    VersionConflict,
)
from incumbent.ids import TOKEN_INCARNATION_MAX, Token, make_token, split_token

SESSIONS_MAX: Final = 10_000
NS: Final = 1_000_000_000

SMALL_GROUP_MAX: Final = 8
"""Members whose deaths each watch notices. Each costs a file descriptor."""
RECENT_GROUPS_MAX: Final = 1024
"""After changing this many groups, a connection deletes the rows that the older half left in `changed`."""
CHANGES_READ_MAX: Final = 4096


@dataclass(frozen=True, slots=True)
class GroupPeek:
    """The state of a group that a watch needs."""

    changed_at: int
    next_end_ns: int | None  # when the next session of its members ends without a renewal
    holders: tuple[HolderProcess, ...]  # the processes whose death is to be noticed
    checks_locks: bool = False  # the death of one of them only shows in its lock file


class LocalPlace(NamedTuple):
    """The cursor of a waiter: its revision, and that of the member right in front."""

    own: int
    behind: int
    is_distant: bool


class LocalStore:
    """One connection. After every commit that changed groups, calls `on_change` like `WakeupSender.wake_all`."""

    def __init__(
        self,
        connection: sqlite3.Connection,
        directory: Path,
        *,
        now_ns: Callable[[], int],
        boot: Boot,
        holder: HolderProcess,
        lock_file: OwnLockFile,
        on_change: Callable[[int, Collection[str], Mapping[int, bool]], None],
    ) -> None:
        self._connection = connection
        self.directory = directory
        self._now_ns = now_ns
        self._boot = boot
        self._clock = DirectoryClock(connection, boot)
        self._outages = LocalOutages(connection, directory, now_ns)
        self._holder = holder
        self._lock_files = LockFiles(connection, directory, lock_file)
        self._on_change = on_change
        self._changed = set[str]()  # groups that the open transaction has changed
        self._rings: dict[int, bool] = {}  # the waiters that it concerns
        self._recent: dict[str, None] = {}  # groups that this connection has changed, oldest first
        self.revision_seen = 0

    def settle(self, floor: int, first_revision: int, *, tidy: bool = True) -> str | None:
        """Prepare a database after opening it. `tidy`: also delete rows of empty groups, and unused lock files.

        After a reboot all its sessions are over, and revisions continue from `first_revision`. If its revision is below `floor`, which
        this process has seen, the directory was deleted or replaced: then its sessions are over too, revisions continue from `floor`,
        and a note about that is returned. Raises Unsupported if its times cannot be compared with ours.
        """
        note, clock = None, split_token(first_revision)[1]
        with self._write(schema=ADDITIONS) as now_ns:
            boot, revision = self._one("SELECT boot, revision FROM meta")
            first_revision = max(first_revision, make_token(split_token(revision)[0], clock))
            if boot != self._boot.id:
                self._end("1")  # every process of another boot is dead
                self._connection.execute("UPDATE meta SET revision = max(revision, ?)", (first_revision,))
            elif revision < floor:
                # This process has seen higher revisions: members of this database would lead with tokens that were given out before.
                self._end("1")
                note = f"revision raised from {revision} to {floor}: this directory was deleted or replaced"
                self._connection.execute("UPDATE meta SET revision = ?", (floor,))
                self._connection.execute("INSERT INTO note VALUES (?, ?)", (floor, note))
            if boot == UNKNOWN_BOOT:
                # Only a session of an earlier boot can end later than one that was renewed just now.
                latest = "? + ttl_ns + release_delay_ns"
                self._connection.execute(f"UPDATE session SET ends_ns = min(ends_ns, {latest})", (now_ns,))  # noqa: S608
                self._connection.execute("UPDATE meta SET revision = max(revision, ?)", (first_revision,))
            self._connection.execute("UPDATE meta SET boot = ?", (self._boot.id,))
            if tidy:
                self._forget_empty_groups()
                self._lock_files.sweep()
        return note

    def bump(self) -> int:
        """Raise the incarnation, which is the top of the revision. Sessions keep their places, but can't be renewed."""
        with self._write():
            old, native = split_token(self._revision())
            if old >= TOKEN_INCARNATION_MAX:
                raise Unsupported(f"the incarnation is {old}, the highest that fits in a fencing token")
            self._connection.execute("UPDATE meta SET revision = ?", (make_token(old + 1, native),))
            self._connection.execute("UPDATE session SET dead = 1")
        return old + 1

    # --- sessions -------------------------------------------------------------------------------------------------

    def open_session(self, ttl: float, request_id: str, release_delay: float) -> Session:
        with self._write() as now_ns:
            boot, uuid = self._one("SELECT boot, uuid FROM meta")
            if boot != self._boot.id:
                raise Unsupported("url: this directory is now used in another boot")
            found = self._find("SELECT secret, ttl_ns, dead FROM session WHERE request_id = ?", request_id)
            ttl_ns, delay_ns = math.ceil(ttl * NS), math.ceil(release_delay * NS)
            if found is not None:
                secret, granted_ns, dead = found
                if dead:
                    raise SessionGone("the session for this request id was opened by a process that has died")
                if granted_ns != ttl_ns:
                    raise InvalidInput(
                        "request_id",
                        "was already used for a session with a different ttl",
                        "use a new request id",
                    )
            else:
                if self._one("SELECT count(*) FROM session")[0] >= SESSIONS_MAX:
                    raise Overloaded(f"{self.directory} has reached the limit of {SESSIONS_MAX} sessions")
                secret = secrets.token_bytes(16)
                self._connection.execute(
                    "INSERT INTO session VALUES (?, ?, ?, ?, 0, 0, ?, ?, ?)",
                    (
                        secret, request_id, ttl_ns, delay_ns,
                        self._holder.pid, self._holder.start_ticks, self._holder.recorded_namespace,
                    ),
                )  # fmt: skip
                self._clock.record(secret)
                if self._holder.needs_lock_file:
                    self._lock_files.record(secret)
            self._extend(secret, now_ns)
        return Session(LocalReference(uuid, secret, str(self.directory)).to_bytes(), ttl)

    def renew(self, secret: bytes) -> None:
        began_ns = self._now_ns()
        is_renewed = self._try_renew(secret, began_ns)
        self._outages.notice_if_slow(began_ns)
        if self._outages.affected_sessions():
            self._update_sessions()
        # This process or another may have extended the session since the first attempt.
        if not is_renewed and not self._try_renew(secret, self._now_ns()):
            raise SessionGone("the session has ended")
        self._outages.renewed(began_ns)
        self.revision_seen = max(self.revision_seen, self._revision())

    def _try_renew(self, secret: bytes, now_ns: int) -> bool:
        """One statement, so that a process that waits for the GIL doesn't hold the write lock.

        `now_ns` can be from before it takes the lock, because whoever acts on an expiry deletes the session first.
        """
        self._connection.execute("PRAGMA synchronous = NORMAL")
        renewed = self._connection.execute(
            "UPDATE session SET ends_ns = max(ends_ns, :now + ttl_ns + release_delay_ns)"
            " WHERE secret = :secret AND NOT dead AND ends_ns > :now",
            {"now": now_ns, "secret": secret},
        )
        return renewed.rowcount > 0

    def end_session(self, reference: LocalReference) -> bool:
        with self._write(durable=False):
            there = self._find("SELECT 1 FROM session WHERE secret = ?", reference.secret) is not None
            uuid = self._one("SELECT uuid FROM meta")[0]
            if not there and uuid != reference.uuid and reference.directory != str(self.directory):
                raise InvalidInput(
                    "ref",
                    f"belongs to {reference.directory}",
                    f"use it with that directory, not with {self.directory}",
                )
            self._end("secret = ?", reference.secret)
        return there

    def _extend(self, secret: bytes, now_ns: int) -> None:
        self._connection.execute(
            "UPDATE session SET ends_ns = ? + ttl_ns + release_delay_ns WHERE secret = ?", (now_ns, secret)
        )

    def _check_session(self, secret: bytes) -> None:
        found = self._find("SELECT dead FROM session WHERE secret = ?", secret)
        if found is None or found[0]:
            raise SessionGone("the session has ended")

    # --- members --------------------------------------------------------------------------------------------------

    def join(self, secret: bytes, group: str, value: bytes, *, may_be_skipped: bool = False) -> Member:
        with self._write():
            self._check_session(secret)
            found = self._find(
                "SELECT revision FROM member WHERE secret = ? AND group_name = ?", secret, group
            )
            if found is not None:
                return _member(group, found[0])
            revision = self._change([group])
            if may_be_skipped and self._find("SELECT 1 FROM member WHERE group_name = ? LIMIT 1", group):
                self._connection.execute("INSERT INTO skippable VALUES (?)", (revision,))
            self._connection.execute(
                "INSERT INTO member VALUES (?, ?, ?, ?)", (group, revision, secret, value)
            )
            return _member(group, revision)

    def claim(self, member: Member, cell: str | None) -> Claimed | Waiting:
        while True:
            with self._read():
                self._check_member(member)
                ahead = self._ahead(member)
                cursor = self._revision()
                beside = None if ahead or cell is None else self._cell(member.group, cell)
                is_marked = not ahead and self._is_skippable(member)
            if split_token(member.revision)[0] < split_token(cursor)[0]:
                raise IncarnationChanged(f"member {member.id} joined before an engine bump: join again")
            if is_marked:
                self._unmark(member)
            if not ahead:
                return Claimed(member, Token(member.revision), beside)
            # Check the first member, which blocks the lead, and the one right in front, which this member would wait for.
            if not self._mark_dead({ahead[0], ahead[-1]}):
                behind, place = _member(member.group, ahead[-1].revision).id, _place(member, ahead)
                return Waiting(behind, place, None, is_distant=place.is_distant)

    def stand(
        self, secret: bytes, group: str, value: bytes, cell: str | None
    ) -> tuple[Member, Claimed | Waiting]:
        member = self.join(secret, group, value, may_be_skipped=True)
        return member, self.claim(member, cell)

    def _unmark(self, member: Member) -> None:
        """Needs no flush if a reboot is noticed, because that ends the member's session."""
        with self._write(durable=self._boot.id == UNKNOWN_BOOT):
            self._check_member(member)  # it may have been skipped since it was read
            self._change([])  # so that `settle` notices a database that has lost this write
            self._connection.execute("DELETE FROM skippable WHERE revision = ?", (member.revision,))

    def _is_skippable(self, member: Member) -> bool:
        return self._find("SELECT 1 FROM skippable WHERE revision = ?", member.revision) is not None

    def update(self, member: Member, value: bytes) -> None:
        with self._write(durable=False):
            self._check_member(member)
            self._change([member.group])
            self._connection.execute(
                "UPDATE member SET value = ? WHERE group_name = ? AND revision = ?",
                (value, member.group, member.revision),
            )

    def remove(self, member: Member, *, only_skippable: bool = False) -> bool:
        with self._write(durable=False):
            if not self._is_member(member) or (only_skippable and not self._is_skippable(member)):
                return False
            self._change([member.group])
            self._drop(member.group, member.revision)
            return True

    def _drop(self, group: str, revision: int) -> None:
        """Delete a member. Ring for it and for the one behind it.

        Ring less urgently for one that has become second, and for its container's next waiter, which may now have to poll.
        """
        if neighbour := self._find(_NEXT_IN_NAMESPACE, group, revision):
            self._rings.setdefault(neighbour[0], False)
        self._connection.execute(
            "DELETE FROM member WHERE group_name = ? AND revision = ?", (group, revision)
        )
        self._rings[revision] = True
        after = "SELECT revision FROM member WHERE group_name = ? AND revision > ? ORDER BY revision LIMIT 1"
        if behind := self._find(after, group, revision):
            self._rings[behind[0]] = True
            if (second := self._find(f"{after} OFFSET 1", group, 0)) and second[0] > revision:
                self._rings.setdefault(second[0], False)

    def roster(self, group: str) -> Roster:
        self._mark_dead_in_front(group)
        with self._read():
            rows = self._connection.execute(
                "SELECT revision, value, revision IN skippable FROM member WHERE group_name = ? ORDER BY revision",
                (group,),
            ).fetchall()
            cursor = self._revision()
        members = tuple(
            Entry(_member(group, r).id, r, bytes(value), ours=True, is_skippable=bool(mark))
            for r, value, mark in rows
        )
        return Roster(cursor, members, Token(members[0].order) if members else None)

    def peek(self, group: str) -> GroupPeek:
        """For a watch. Also ends the sessions of dead members in front, so that watching is enough to find the next leader."""
        self._mark_dead_in_front(group)
        with self._read():
            return self._peek(group, self._front(group))

    def peek_place(self, group: str, place: LocalPlace) -> GroupPeek:
        """Like `peek`, but reports no change while the waiter has this place.

        It checks the first member that isn't known to be dead, and the nearest one in front from its own PID namespace. So if
        several die together, the next survivor finds them one by one. Only a container's foremost waiter polls lock files.
        """
        member = _member(group, place.own)
        while True:
            with self._read():
                ahead = self._ahead(member) if self._is_member(member) else []
                nearest = self._find(_NEAREST, group, place.own, self._holder.namespace)
                foremost = self._find(_FOREMOST, group, place.own)
                suspects = {_Ahead.of(row) for row in (foremost, nearest) if row is not None}
                peek = self._peek(group, suspects, may_poll=nearest is None)
            if not self._mark_dead(suspects):
                return replace(peek, changed_at=0) if ahead and _place(member, ahead) == place else peek

    def _peek(self, group: str, front: Collection[_Ahead], *, may_poll: bool = True) -> GroupPeek:
        row = self._find("SELECT revision FROM changed WHERE group_name = ?", group)
        changed_at = self._one("SELECT forgotten FROM meta")[0] if row is None else row[0]
        (next_end_ns,) = self._one(
            "SELECT min(ends_ns) FROM session JOIN member USING (secret) WHERE group_name = ?", group
        )
        live = [one for one in front if not one.dead]
        checks_locks = may_poll and any(map(self._shows_death_by_lock, live))
        return GroupPeek(changed_at, next_end_ns, tuple(one.holder for one in live), checks_locks)

    def _check_member(self, member: Member) -> None:
        if not self._is_member(member):
            raise MemberGone(f"member {member.id} has left, was removed, or its session ended")

    def _is_member(self, member: Member) -> bool:
        return member == _member(member.group, member.revision) and (
            self._find(
                "SELECT 1 FROM member WHERE group_name = ? AND revision = ?", member.group, member.revision
            )
            is not None
        )

    # --- death ----------------------------------------------------------------------------------------------------

    def _ahead(self, member: Member) -> list[_Ahead]:
        """The first member of the group, and the one right in front of `member`."""
        found = [
            self._find(
                f"{_AHEAD} WHERE group_name = ? AND revision < ? ORDER BY revision {order} LIMIT 1",
                member.group,
                member.revision,
            )
            for order in ("ASC", "DESC")
        ]
        return [_Ahead.of(row) for row in found if row is not None]

    def _first(self, group: str) -> _Ahead | None:
        row = self._find(f"{_AHEAD} WHERE group_name = ? ORDER BY revision LIMIT 1", group)
        return None if row is None else _Ahead.of(row)

    def _front(self, group: str) -> list[_Ahead]:
        """All members of a small group, whose coordinator wants to know of each; the first one of a crowd that waits for it."""
        rows = self._connection.execute(
            f"{_AHEAD} WHERE group_name = ? ORDER BY revision LIMIT ?", (group, SMALL_GROUP_MAX + 1)
        ).fetchall()
        return [_Ahead.of(row) for row in rows[: None if len(rows) <= SMALL_GROUP_MAX else 1]]

    def _mark_dead_in_front(self, group: str) -> None:
        """Repeat until no process in front is proven dead."""
        while True:
            with self._read():
                front = self._front(group)
            if not self._mark_dead(set(front)):
                return

    def _mark_dead(self, suspects: set[_Ahead]) -> bool:
        """Ask the kernel whether these processes are dead. The session of a dead process ends after its release delay, counted from this
        first proof. Returns whether there were any.

        Without the delay, work that the dead process had started elsewhere, a request under way for example, could overlap with the
        next leader's."""
        dead = [s for s in suspects if not s.dead and self._is_dead(s)]
        if not dead:
            return False
        with self._write(durable=False) as now_ns:
            for one in dead:
                self._connection.execute(
                    "UPDATE session SET dead = 1, ends_ns = min(ends_ns, ? + release_delay_ns) "
                    "WHERE secret = ? AND dead = 0",
                    (now_ns, one.secret),
                )
            self._expire(now_ns)
        return True

    def _is_dead(self, suspect: _Ahead) -> bool:
        if self._shows_death_by_lock(suspect):
            return self._lock_files.proves_death(suspect.secret)
        return suspect.holder.is_dead(self._holder.namespace)

    def _shows_death_by_lock(self, suspect: _Ahead) -> bool:
        is_elsewhere = suspect.holder.namespace != self._holder.namespace
        return is_elsewhere and self._lock_files.has_lock(suspect.secret)

    # --- cells ----------------------------------------------------------------------------------------------------

    def read_cell(self, group: str, name: str) -> Cell:
        with self._read():
            return self._cell(group, name)

    def write_cells(
        self, group: str, writes: Sequence[CellWrite], claimed: Claimed | None
    ) -> tuple[Cell, ...]:
        with self._write():
            if claimed is not None:
                self._check_first(claimed.member)
            for write in writes:
                version = self._cell(group, write.name).version
                if write.expected_version not in (None, version):
                    raise VersionConflict(
                        f"cell {write.name!r} has version {version}, not {write.expected_version}"
                    )
            version = self._change([group])
            self._connection.executemany(
                "INSERT OR REPLACE INTO cell VALUES (?, ?, ?, ?)",
                [(group, write.name, write.value, version) for write in writes],
            )
        return tuple(Cell(write.value, version) for write in writes)

    def _cell(self, group: str, name: str) -> Cell:
        row = self._find("SELECT value, version FROM cell WHERE group_name = ? AND name = ?", group, name)
        return Cell(None, 0) if row is None else Cell(row[0], row[1])

    def _check_first(self, member: Member) -> None:
        first = self._first(member.group)
        if first is None or first.revision != member.revision or not self._is_member(member):
            raise NotFirst(f"member {member.id} is not the first of its group")

    # --- all groups -----------------------------------------------------------------------------------------------

    def list_groups(self, prefix: str, after: str, limit: int) -> list[StoredGroup]:
        """The first groups with that prefix whose names sort after `after`. Ends no sessions, so it writes nothing."""
        start = after + "\x01" if after else prefix  # names contain no NUL
        with self._snapshot():
            rows = self._connection.execute(
                "SELECT group_name FROM cell WHERE group_name >= :start UNION "
                "SELECT group_name FROM member WHERE group_name >= :start AND EXISTS "
                "(SELECT 1 FROM session WHERE secret = member.secret AND ends_ns > :now) ORDER BY 1 LIMIT :limit",
                {"start": start, "now": self._now_ns(), "limit": limit},
            )
            cells: dict[str, list[str]] = {name: [] for (name,) in rows if name.startswith(prefix)}
            for group, name in self._connection.execute(
                "SELECT group_name, name FROM cell WHERE group_name BETWEEN ? AND ?",
                (start, max(cells, default="")),
            ):
                cells[group].append(name)
        return [StoredGroup(group, tuple(names)) for group, names in cells.items()]

    def prune_group(self, group: str, cells: Mapping[str, int]) -> bool:
        self._mark_dead_in_front(group)
        with self._write(durable=False):
            if self._first(group) or any(self._cell(group, name).version != cells[name] for name in cells):
                return False
            if cells:
                self._change([group])
                self._connection.executemany(
                    "DELETE FROM cell WHERE group_name = ? AND name = ?", [(group, name) for name in cells]
                )
            return True

    def changes_since(self, revision: int) -> tuple[int, Mapping[str, int] | None]:
        """The current revision, and the groups that changed after `revision`, with the revision of each.

        None instead of the groups if they are too many, or no longer known.
        """
        with self._snapshot():
            now, forgotten = self._one("SELECT revision, forgotten FROM meta")
            if not forgotten <= revision <= now:
                return now, None
            rows = self._connection.execute(
                "SELECT group_name, revision FROM changed WHERE revision > ? LIMIT ?",
                (revision, CHANGES_READ_MAX),
            ).fetchall()
        return now, dict(rows) if len(rows) < CHANGES_READ_MAX else None

    # --- transactions ---------------------------------------------------------------------------------------------

    @contextmanager
    def _write(self, *, durable: bool = True, schema: Sequence[str] = ()) -> Iterator[int]:
        """One transaction under the write lock. Ends expired sessions first, and yields the time in ns.

        `durable`: must survive a power cut. That is needed for revisions, because tokens are made of them, and for cells. Sessions and
        memberships are over after a power cut anyway, because the host has booted again.

        `schema` has statements to run before anything else. Raises Unsupported if live sessions use another clock.
        """
        self._connection.execute(f"PRAGMA synchronous = {'FULL' if durable else 'NORMAL'}")
        began_ns = self._now_ns()
        self._connection.execute("BEGIN IMMEDIATE")
        try:
            for statement in schema:
                self._connection.execute(statement)
            now_ns = self._now_ns()
            self._clock.adopt(now_ns)
            self._outages.notice_if_slow(began_ns)
            self._outages.extend_sessions()
            self._expire(now_ns)
            yield now_ns
            self._forget_older_groups()
            revision = self._revision()
            self._connection.execute("COMMIT")
        except BaseException:
            # Roll back everything, also the end of expired sessions: the next transaction repeats that.
            self._changed.clear()
            self._rings.clear()
            if self._connection.in_transaction:
                self._connection.execute("ROLLBACK")
            raise
        finally:
            self._outages.notice_if_slow(began_ns)
        self.revision_seen = max(self.revision_seen, revision)
        if self._changed:
            changed, rings, self._changed, self._rings = self._changed, self._rings, set(), {}
            self._on_change(revision, changed, rings)

    @contextmanager
    def _read(self) -> Iterator[None]:
        """One snapshot without sessions that had expired at the time of this call."""
        now_ns = self._now_ns()
        expired = self._find("SELECT 1 FROM session WHERE ends_ns <= ? LIMIT 1", now_ns)
        if expired is not None or not self._clock.is_ours():
            self._update_sessions()
        with self._snapshot():
            yield

    def _update_sessions(self) -> None:
        """Extend and expire sessions, as every write does first."""
        with self._write(durable=False):
            pass

    @contextmanager
    def _snapshot(self) -> Iterator[None]:
        self._connection.execute("BEGIN")
        try:
            yield
            self.revision_seen = max(self.revision_seen, self._revision())
        finally:
            self._connection.execute("ROLLBACK")

    def _expire(self, now_ns: int) -> None:
        self._end("ends_ns <= ?", now_ns)

    def _end(self, which: str, *values: object) -> None:
        """End the sessions that fulfil the SQL condition `which`. All their members leave in this step."""
        over = self._connection.execute(f"SELECT secret FROM session WHERE {which}", values).fetchall()  # noqa: S608
        if not over:
            return
        groups = set[str]()
        lock_files = self._lock_files.names_of(secret for (secret,) in over)
        for secret in over:
            rows = self._connection.execute(
                "SELECT group_name, revision FROM member WHERE secret = ?", secret
            )
            for group, revision in rows.fetchall():
                groups.add(group)
                self._drop(group, revision)
            self._connection.execute("DELETE FROM session WHERE secret = ?", secret)
        self._lock_files.remove_unused(lock_files)
        self._change(sorted(groups))

    def _change(self, groups: Sequence[str]) -> int:
        """Raise the revision for a change of `groups`. It is announced after the commit."""
        self._connection.execute("UPDATE meta SET revision = revision + 1")
        revision = self._revision()
        self._connection.executemany(
            "INSERT OR REPLACE INTO changed VALUES (?, ?)", [(group, revision) for group in groups]
        )
        self._changed.update(groups)
        self._recent.update(dict.fromkeys(groups))
        return revision

    def _forget_empty_groups(self) -> None:
        """Delete the rows of empty groups, which would pile up. A watch of such a group then wakes once without a change."""
        self._connection.execute(
            "DELETE FROM changed WHERE group_name NOT IN (SELECT group_name FROM member UNION SELECT group_name FROM cell)"
        )
        self._connection.execute("UPDATE meta SET forgotten = revision")

    def _forget_older_groups(self) -> None:
        """Keep `changed` bounded while this process runs. Recent rows stay, so that watches can still read them."""
        if len(self._recent) < RECENT_GROUPS_MAX:
            return
        for group in list(islice(self._recent, len(self._recent) - RECENT_GROUPS_MAX // 2)):
            del self._recent[group]
            unused = self._find(
                "SELECT revision FROM changed WHERE group_name = ? "
                "AND NOT EXISTS (SELECT 1 FROM member WHERE group_name = changed.group_name) "
                "AND NOT EXISTS (SELECT 1 FROM cell WHERE group_name = changed.group_name)",
                group,
            )
            if unused is not None:
                self._connection.execute("DELETE FROM changed WHERE group_name = ?", (group,))
                self._connection.execute("UPDATE meta SET forgotten = max(forgotten, ?)", unused)

    def _revision(self) -> int:
        return cast(int, self._one("SELECT revision FROM meta")[0])

    def _find(self, query: str, *values: object) -> tuple[Any, ...] | None:
        return cast("tuple[Any, ...] | None", self._connection.execute(query, values).fetchone())

    def _one(self, query: str, *values: object) -> tuple[Any, ...]:
        return cast("tuple[Any, ...]", self._connection.execute(query, values).fetchone())


@dataclass(frozen=True, slots=True)
class _Ahead:
    """A member in front, and the process that holds its session."""

    revision: int
    secret: bytes
    dead: bool
    holder: HolderProcess

    @classmethod
    def of(cls, row: tuple[Any, ...]) -> _Ahead:
        revision, secret, dead, *process = row
        return cls(revision, secret, bool(dead), HolderProcess(*process))


_AHEAD: Final = (
    "SELECT revision, secret, dead, pid, start_ticks, pid_namespace FROM member JOIN session USING (secret)"
)
_FOREMOST: Final = f"{_AHEAD} WHERE group_name = ? AND revision < ? AND NOT dead ORDER BY 1 LIMIT 1"
_NEXT_IN_NAMESPACE: Final = """SELECT revision FROM member JOIN session USING (secret)
    WHERE group_name = ?1 AND revision > ?2 AND pid_namespace = (
        SELECT pid_namespace FROM member JOIN session USING (secret) WHERE group_name = ?1 AND revision = ?2
    ) ORDER BY 1 LIMIT 1"""
_NEAREST: Final = f"{_AHEAD} WHERE group_name = ? AND revision < ? AND pid_namespace = ? AND NOT dead ORDER BY 1 DESC LIMIT 1"


def _place(member: Member, ahead: Sequence[_Ahead]) -> LocalPlace:
    return LocalPlace(member.revision, ahead[-1].revision, is_distant=ahead[0] != ahead[-1])


def _member(group: str, revision: int) -> Member:
    return Member(group, f"{revision:x}", revision)
