"""The operations as queries, and the meaning of their replies. The SQL is in `functions`."""

import json
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

from incumbent.engines.api import Cell, CellWrite, Claimed, Entry, Member, Roster, StoredGroup
from incumbent.engines.expiry import Sighting
from incumbent.engines.postgres import cleanup_sql
from incumbent.engines.postgres.functions import (
    IF_OWN,
    IF_SKIPPABLE,
    IF_UNCHANGED,
    PROBE,
    RETAIN,
    WITH_GROUP_LOCK,
    WITH_PROMOTION,
    WITH_TIMESTAMP,
    WITH_WRITE_CHECK,
)
from incumbent.engines.postgres.history import HistoryNeed
from incumbent.engines.postgres.pool import (
    PostgresHeader,
    PostgresQuery,
    PostgresReply,
    RenewalCount,
    RowLocks,
)
from incumbent.engines.wakeups import PlaceCursor
from incumbent.errors import (
    EngineError,
    IncarnationChanged,
    InvalidInput,
    MemberGone,
    NotAllowed,
    NotFirst,
    SessionGone,
    VersionConflict,
    invariant,
)
from incumbent.ids import TOKEN_INCARNATION_MAX, make_token

COUNTER_BITS: Final = 40
TIMELINE_MAX: Final = (1 << 16) - 1
AHEAD_MAX: Final = 8
"""Of the members in front, a claim reads this many at the head of the queue, and this many right before its own."""


class ServerRun(NamedTuple):
    """One run of one server. A recovery from a backend's crash doesn't change it."""

    uuid: str
    timeline: int
    started: str


@dataclass(frozen=True, slots=True)
class QueuedBehind:
    """Not first. `behind`: the member right before it. `ahead`: the members in front that were read."""

    behind: str
    ahead: tuple[RenewalCount, ...]
    cursor: int | PlaceCursor  # the number of changes, for the next in line
    bell: tuple[PlaceCursor, str] | None  # with the channel, if the members in front ring it


@dataclass(frozen=True, slots=True)
class MemberSession:
    id: bytes
    recently_renewed: bool  # by the server's wall clock, so only a hint


@dataclass(frozen=True, slots=True)
class Replication:
    """The server's standbys, and its last promotion."""

    incarnation: int
    timeline: int
    setting: str  # synchronous_standby_names
    promoted_ns_ago: int | None  # by the server's wall clock; None if there is no record in this incarnation
    longest_ns: int  # of the sessions at that time
    is_unused: bool = False  # the server was promoted, and no client has tried to lead there yet


def replication() -> PostgresQuery[Replication]:
    def read(reply: PostgresReply) -> Replication:
        setting, age_ns, longest_ns, is_unused = reply.found
        return Replication(
            reply.head.incarnation,
            reply.head.timeline,
            (setting or b"").decode(),
            None if age_ns is None else int(age_ns),
            _number(longest_ns),
            is_unused == b"t",
        )

    return PostgresQuery("replication", (), read, writes=False)


def standbys() -> PostgresQuery[list[str]]:
    """The application names of the connected standbys."""
    return PostgresQuery("standbys", (), lambda reply: json.loads(reply.found[0] or b"[]"), writes=False)


def server_of(head: PostgresHeader) -> ServerRun:
    return ServerRun(head.uuid, head.timeline, head.started)


# --- sessions ---------------------------------------------------------------------------------------------------------


def open_session(
    session: bytes, ttl_ns: int, delay_ns: int, stamp: str = WITH_TIMESTAMP
) -> PostgresQuery[None]:
    def read(reply: PostgresReply) -> None:
        if reply.said == "rights":
            lacks = (reply.found[4] or b"").decode()
            raise NotAllowed(
                f"the role lacks {lacks}; grant it, because a member that cannot leave blocks its group"
            )
        beats, found_ttl_ns, found_delay_ns, incarnation = map(_number, reply.found[:4])
        if found_ttl_ns != ttl_ns:
            raise InvalidInput(
                "request_id", "was already used for a session with a different ttl", "use a new request id"
            )
        _check_incarnation(reply, incarnation)
        reply.seen.append(RenewalCount(session, beats, ttl_ns + found_delay_ns))

    return PostgresQuery("open_session" + stamp, (session, ttl_ns, delay_ns), read, renews=True)


def renew(
    session: bytes, before: Sighting[int, ServerRun] | None, need: HistoryNeed, stamp: str = WITH_TIMESTAMP
) -> PostgresQuery[None]:
    """`before`: what this process last saw of the session."""
    beats_before, server_before = (0, None) if before is None else (before.state, before.place)

    def read(reply: PostgresReply) -> None:
        if reply.said == "session":
            if server_before is not None and server_before.timeline != reply.head.timeline:
                raise IncarnationChanged("the promoted server does not know this session")
            raise SessionGone("the session has ended")
        _check_said(reply)
        beats, lasts_ns = map(_number, reply.found)
        if beats <= beats_before:
            raise IncarnationChanged("the server lost acknowledged renewals")
        reply.seen.append(RenewalCount(session, beats, lasts_ns))

    return PostgresQuery("renew" + stamp, (session, *need.values), read, renews=True)


def retain(session: bytes) -> PostgresQuery[None]:
    def read(reply: PostgresReply) -> None:
        if reply.found[0] is None:
            raise SessionGone("the session has ended, or the incarnation was raised")
        reply.seen.append(RenewalCount(session, *map(_number, reply.found)))

    return PostgresQuery("retain", (session,), read, sql=RETAIN, renews=True)


def leave_others(session: bytes, groups: Collection[str]) -> PostgresQuery[bool]:
    """Returns False if there was nothing left to remove."""
    return PostgresQuery("leave_others", (session, list(groups)), lambda reply: _number(reply.found[0]) > 0)


def probe(silent: Mapping[bytes, Sighting[int, ServerRun]]) -> PostgresQuery[bool]:
    """See `engines.expiry`. Returns False if it wrote nothing, because these sessions were all renewed or ended."""

    def read(reply: PostgresReply) -> bool:
        return reply.found[0] is not None

    beats = [seen.state for seen in silent.values()]
    return PostgresQuery("probe", (list(silent), beats), read, writes=False, sql=PROBE, renews=True)


def end_session(session: bytes) -> PostgresQuery[bool]:
    return PostgresQuery(
        "end_sessions", ([session], [None], [None]), lambda reply: _number(reply.found[0]) > 0
    )


def end_silent(silent: Mapping[bytes, Sighting[int, ServerRun]]) -> PostgresQuery[bool]:
    """End the sessions whose counter is still the same, on the same server run."""
    sessions, beats = list(silent), [seen.state for seen in silent.values()]
    servers = [" ".join(map(str, seen.place)) for seen in silent.values()]
    return PostgresQuery(
        "end_sessions" + IF_UNCHANGED, (sessions, beats, servers), lambda reply: _number(reply.found[0]) > 0
    )


# --- members ----------------------------------------------------------------------------------------------------------


def join(session: bytes, group: str, value: bytes, since: int) -> PostgresQuery[Member | None]:
    """`since`: the number of changes in the group that this client knows. None: the session left after that; try again."""

    def read(reply: PostgresReply) -> Member | None:
        return _joined(reply, group)

    return PostgresQuery(
        "stand", (session, group, value, since, None, 0), read, locks=RowLocks(session, group)
    )


def stand(
    session: bytes, group: str, value: bytes, since: int, cell: str | None
) -> PostgresQuery[tuple[Member, Claimed | QueuedBehind] | None]:
    """`join`, then `claim`."""

    def read(reply: PostgresReply) -> tuple[Member, Claimed | QueuedBehind] | None:
        member = _joined(reply, group)
        reply.before[group] = _number(reply.found[-1])
        return None if member is None else (member, _claimed(reply, member, cell))

    values = (session, group, value, since, cell, AHEAD_MAX)
    return PostgresQuery("stand", values, read, locks=RowLocks(session, group))


def _joined(reply: PostgresReply, group: str) -> Member | None:
    if reply.said != "left":
        _check_said(reply)
    reply.changes[group] = _number(reply.found[0])
    return None if reply.said else _member(group, _number(reply.found[1]))


def claim(member: Member, cell: str | None) -> PostgresQuery[Claimed | QueuedBehind]:
    def read(reply: PostgresReply) -> Claimed | QueuedBehind:
        reply.changes[member.group] = reply.before[member.group] = _number(reply.found[0])
        if reply.said or not is_named(member):
            raise member_gone(member)
        return _claimed(reply, member, cell)

    values = (member.group, member.revision, cell, AHEAD_MAX)
    return PostgresQuery("claim" + WITH_WRITE_CHECK, values, read, writes=False, locks=RowLocks())


def _claimed(reply: PostgresReply, member: Member, cell: str | None) -> Claimed | QueuedBehind:
    changes, _, incarnation, ahead, value, version = reply.found[:6]
    _check_incarnation(reply, _number(incarnation))
    beats = tuple(map(_beat, _words(ahead)))
    if not beats:
        beside = None if cell is None else _cell(value, version)
        return Claimed(member, _token(reply.head, member.revision), beside)
    reply.seen.extend(beat for _, beat in beats)
    behind, _ = beats[-1]
    at = PlaceCursor(behind, member.revision)
    cursor, bell = at if len(beats) > 1 else _number(changes), (at, value.decode()) if value else None
    return QueuedBehind(_member(member.group, behind).id, tuple(beat for _, beat in beats), cursor, bell)


def update(member: Member, value: bytes) -> PostgresQuery[None]:
    def read(reply: PostgresReply) -> None:
        if reply.said:
            raise member_gone(member)
        reply.changes[member.group] = _number(reply.found[0])

    return PostgresQuery("update", (member.group, member.revision, value), read)


def remove(member: Member, *, if_skippable: bool = False) -> PostgresQuery[int | None]:
    """The revision of the mark that it leaves, or None if there is no such member."""

    def read(reply: PostgresReply) -> int | None:
        if reply.said:
            return None
        reply.changes[member.group] = _number(reply.found[0])
        return reply.changes[member.group]

    operation = "remove" + IF_SKIPPABLE if if_skippable else "remove"
    return PostgresQuery(operation, (member.group, member.revision), read, locks=RowLocks(left=member.group))


def only_own[T](query: PostgresQuery[T], session: bytes | None) -> PostgresQuery[T]:
    """Restrict a claim, an update or a removal to the member of this session, if that is known."""
    if session is not None:
        query.operation, query.values = query.operation + IF_OWN, (*query.values, session)
    return query


def roster(group: str) -> PostgresQuery[tuple[Roster, list[MemberSession]]]:
    """The roster, and the session of each of its members."""

    def read(reply: PostgresReply) -> tuple[Roster, list[MemberSession]]:
        changes = reply.changes[group] = _number(reply.found[0])
        members, sessions = list[Entry](), list[MemberSession]()
        may_claim = False
        for words in _words(reply.found[1]):
            revision, beat = _beat(words)
            incarnation, value = int(words[4]), bytes.fromhex(words[5])
            may_claim = may_claim if members else incarnation == reply.head.incarnation
            reply.seen.append(beat)
            sessions.append(MemberSession(beat.session, recently_renewed=words[6] == "1"))
            members.append(
                Entry(_member(group, revision).id, revision, value, ours=True, is_skippable=words[7] == "t")
            )
        token = _token(reply.head, members[0].order) if may_claim else None
        return Roster(changes, tuple(members), token), sessions

    return PostgresQuery("roster", (group,), read, writes=False, locks=RowLocks())


def peek(group: str) -> PostgresQuery[int]:
    """For a watch: the number of changes in that group."""

    def read(reply: PostgresReply) -> int:
        reply.changes[group] = _number(reply.found[0])
        return reply.changes[group]

    return PostgresQuery("peek", (group,), read, writes=False, locks=RowLocks())


def place(group: str, cursor: PlaceCursor) -> PostgresQuery[int]:
    """See `Wakeups.watch_place`."""
    return PostgresQuery(
        "place", (group, *cursor), lambda reply: _number(reply.found[0]), writes=False, locks=RowLocks()
    )


# --- cells ------------------------------------------------------------------------------------------------------------


def read_cell(group: str, name: str) -> PostgresQuery[Cell]:
    return PostgresQuery(
        "read_cell", (group, name), lambda reply: _cell(*reply.found), writes=False, locks=RowLocks()
    )


def write_cells(
    group: str, writes: Sequence[CellWrite], claimed: Claimed | None, need: HistoryNeed, changes_before: int
) -> PostgresQuery[tuple[Cell, ...]]:
    """With `claimed`, the server must have `need` and at least `changes_before` changes in the group."""

    def read(reply: PostgresReply) -> tuple[Cell, ...]:
        changes, name, version = reply.found
        if reply.said == "lacking":
            reply.before[group] = _number(changes)
            return ()  # `PostgresEngine._call_to_lead` refuses it
        if reply.said == "first":
            assert claimed is not None
            raise not_first(claimed.member)
        if reply.said == "version":
            assert name is not None
            raise VersionConflict(
                f"cell {name.decode()!r} has version {_number(version)}, not the expected one"
            )
        _check_said(reply)
        reply.changes[group] = _number(changes)
        return tuple(Cell(write.value, _number(changes)) for write in writes)

    columns = (
        [write.name for write in writes],
        [write.value for write in writes],
        [write.expected_version for write in writes],
    )
    first = None if claimed is None else claimed.member.revision
    # A group with a member is never swept.
    operation = "write_cells" + WITH_GROUP_LOCK if claimed is None else "write_cells"
    return PostgresQuery(operation, (group, *columns, first, changes_before, *need.values), read)


# --- all groups -------------------------------------------------------------------------------------------------------


def list_groups(prefix: str, after: str) -> PostgresQuery[list[StoredGroup]]:
    def read(reply: PostgresReply) -> list[StoredGroup]:
        return [StoredGroup(name, tuple(cells)) for name, cells in json.loads(reply.found[0] or b"[]")]

    return PostgresQuery("list", (after, prefix), read, writes=False, sql=cleanup_sql.LIST)


def fingerprint(prefix: str) -> PostgresQuery[bytes | None]:
    return PostgresQuery(
        "fingerprint", (prefix,), lambda reply: reply.found[0], writes=False, sql=cleanup_sql.FINGERPRINT
    )


def held_locks(prefix: str) -> PostgresQuery[dict[str, int]]:
    """The number of changes of each lock or slot with this prefix that has a member."""

    def read(reply: PostgresReply) -> dict[str, int]:
        return dict(json.loads(reply.found[0] or b"{}"))

    return PostgresQuery("held_locks", (prefix,), read, writes=False, sql=cleanup_sql.HELD_LOCKS)


def has_cleanup() -> PostgresQuery[bool]:
    return PostgresQuery(
        "has_cleanup", (), lambda reply: reply.found[0] == b"t", writes=False, sql=cleanup_sql.IS_INSTALLED
    )


def prune(group: str, cells: Mapping[str, int]) -> PostgresQuery[bool]:
    def read(reply: PostgresReply) -> bool:
        if reply.said:
            raise NotAllowed(
                f"pruning could repeat tokens, because the trigger {cleanup_sql.TRIGGER} on the table team is "
                "missing or disabled; restore it"
            )
        return reply.found[0] == b"t"

    return PostgresQuery("prune", (group, list(cells), list(cells.values())), read, sql=cleanup_sql.PRUNE)


def delete_marks(marks: Sequence[tuple[str, int]], sessions: Sequence[bytes]) -> PostgresQuery[bool]:
    """Returns whether this role can `sweep`."""

    def read(reply: PostgresReply) -> bool:
        # No claim observes a dead session without members, so it would stay forever.
        reply.seen.extend(_beat(words)[1] for words in _words(reply.found[1]))
        return reply.found[0] == b"t"

    values = ([group for group, _ in marks], [revision for _, revision in marks], sessions)
    return PostgresQuery("delete_marks", values, read, sql=cleanup_sql.DELETE_MARKS)


def sweep(groups: Sequence[str]) -> PostgresQuery[None]:
    return PostgresQuery("sweep", (groups,), lambda _: None, sql=cleanup_sql.SWEEP)


# --- the operator -----------------------------------------------------------------------------------------------------


def bump() -> PostgresQuery[int]:
    def read(reply: PostgresReply) -> int:
        if reply.said:
            raise EngineError(
                f"the incarnation is {reply.head.incarnation}, the highest possible; use another schema"
            )
        return _number(reply.found[0])

    return PostgresQuery("bump" + WITH_PROMOTION, (TOKEN_INCARNATION_MAX,), read)


# --- what is said -----------------------------------------------------------------------------------------------------


def is_named(member: Member) -> bool:
    """Whether the member's id fits its revision."""
    return member == _member(member.group, member.revision)


def member_gone(member: Member) -> MemberGone:
    return MemberGone(f"member {member.id} has left, was removed, or its session ended")


def not_first(member: Member) -> NotFirst:
    return NotFirst(f"member {member.id} is not the first of its group")


def _check_said(reply: PostgresReply) -> None:
    match reply.said:
        case "":
            pass
        case "session":
            raise SessionGone("the session has ended")
        case "member":
            raise MemberGone("the member was removed while it was joining")
        case "incarnation":
            raise IncarnationChanged("the incarnation was raised since this session was opened")
        case _:
            raise IncarnationChanged("the server lost data")


def _check_incarnation(reply: PostgresReply, incarnation: int) -> None:
    if incarnation != reply.head.incarnation:
        raise IncarnationChanged("the incarnation was raised since this session was opened")


def _number(text: bytes | None) -> int:
    """A missing counter is 0."""
    return 0 if text is None else int(text)


def _words(text: bytes | None) -> list[list[str]]:
    """The fields of each member in a list of members."""
    return [] if text is None else [words.split(",") for words in text.decode().split(" ")]


def _beat(words: Sequence[str]) -> tuple[int, RenewalCount]:
    revision, session, beats, lasts_ns, *_ = words
    return int(revision), RenewalCount(bytes.fromhex(session), int(beats), int(lasts_ns))


def _cell(value: bytes | None, version: bytes | None) -> Cell:
    return Cell(None if value is None else bytes.fromhex(value.decode()), _number(version))


def _token(head: PostgresHeader, revision: int) -> int:
    invariant(0 < head.timeline <= TIMELINE_MAX, "the timeline fits 16 bits", timeline=head.timeline)
    return make_token(head.incarnation, head.timeline << COUNTER_BITS | revision)


def _member(group: str, revision: int) -> Member:
    return Member(group, f"{revision:x}", revision)
