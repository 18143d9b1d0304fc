"""Reads quiet sessions, and stores their marks: see `engines.expiry`.

A mark is a `member` row, which earlier releases take for one that a member left behind, and delete with its session.
The first mark is another, because release 0.6.0 can't read a mark with more fields.
"""

# ruff: noqa: S608  - values are passed as escaped literals

import json
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from incumbent.engines.expiry import QUIET_SHARE, Silence, WallTimes
from incumbent.engines.overdue import NewMark
from incumbent.engines.postgres.functions import LEFT_PREFIX, RECENTLY_RENEWED, select_with_header
from incumbent.engines.postgres.pool import PostgresQuery, PostgresReply
from incumbent.engines.postgres.queries import server_of

QUIET_MAX: Final = 256
"""Sessions in one response. Only those with members matter, and those without a mark come first."""
_GROUP: Final = f"{LEFT_PREFIX} || E'\\x01overdue'"
_FIRST_GROUP: Final = f"{LEFT_PREFIX} || E'\\x01first overdue'"
_NOW_MS: Final = "extract(epoch FROM clock_timestamp()) * 1000"
# A recovery from a crash keeps the server's start time, but resets its statistics.
_READ: Final = select_with_header(
    f"""extract(epoch FROM pg_stat_get_bgwriter_stat_reset_time()), ({_NOW_MS})::bigint,
    (SELECT count(*) FROM session s WHERE {RECENTLY_RENEWED} = 1), (
    SELECT json_agg(json_build_array(
        encode(id, 'hex'), beats, lasts, silent_ms::bigint, convert_from(mark, 'UTF8'),
        (SELECT convert_from(value, 'UTF8') FROM member WHERE session = id AND team = {_FIRST_GROUP})
    )) FROM (
        SELECT id, beats, ttl_ns + delay_ns AS lasts, silent_ms, mark.value AS mark
        FROM session s JOIN member stamp ON stamp.session = id AND stamp.team = ''
        LEFT JOIN member mark ON mark.session = id AND mark.team = {_GROUP},
        LATERAL (SELECT CASE WHEN stamp.team = '' AND substr(stamp.value, length(stamp.value)) = ' ' THEN
            {_NOW_MS} - convert_from(stamp.value, 'UTF8')::numeric * 1000 END AS silent_ms) AS silence
        WHERE (%s = 1 OR id = ANY(%s::bytea[])) AND abs(silent_ms) * 1e6 >= {QUIET_SHARE} * (ttl_ns + delay_ns)
        AND EXISTS (SELECT FROM member WHERE session = id AND team <> '' AND NOT starts_with(team, {LEFT_PREFIX}))
        ORDER BY mark.value IS NOT NULL, random() LIMIT {QUIET_MAX}
    ) AS quiet
)"""
).encode()
# It takes the locks of a renewal, so that it stores nothing while those are blocked.
_STORE: Final = (
    f"""
    LOCK TABLE session IN ROW EXCLUSIVE MODE NOWAIT;
    WITH kept AS (
        SELECT id, mark, first_mark
        FROM session JOIN unnest(%s::bytea[], %s::bytea[], %s::bytea[]) AS marks(id, mark, first_mark) USING (id)
        ORDER BY id FOR NO KEY UPDATE OF session SKIP LOCKED
    ), marked AS (
        INSERT INTO member SELECT team, ('x' || left(encode(id, 'hex'), 16))::bit(64)::bigint, id, value
        FROM kept, LATERAL (VALUES ({_GROUP}, mark), ({_FIRST_GROUP}, first_mark)) AS each(team, value)
        WHERE value IS NOT NULL
        ON CONFLICT (team, revision) DO UPDATE SET value = excluded.value
    ) """
    + select_with_header("NULL")
).encode()


class QuietSessions(NamedTuple):
    silences: Mapping[bytes, Silence]
    server_ms: int
    sessions: int  # that are alive
    run: str  # a mark of any other is void
    data: str  # the same for a first mark. It stays when the server restarts, but not after a promotion or a bump

    def store(self, marks: Mapping[bytes, NewMark], *, is_valid: bool) -> PostgresQuery[None]:
        values = list[bytes]()
        first_values = list[bytes]()
        for session, new in marks.items():
            beats = self.silences[session].state
            if is_valid:
                values.append(_encode_mark(beats, self.run, new.counted_from))
                first_values.append(_encode_mark(beats, self.data, new.first))
            else:
                values.append(_encode_mark(beats, "", new.counted_from))
        return PostgresQuery("store_marks", (list(marks), values, first_values), lambda _: None, sql=_STORE)


def read_quiet(among: Sequence[bytes] | None) -> PostgresQuery[QuietSessions]:
    """Among these sessions, or all."""

    def read(reply: PostgresReply) -> QuietSessions:
        recovered, server_ms, sessions, quiet = reply.found
        server, silences = server_of(reply.head), dict[bytes, Silence]()
        run = " ".join(map(str, (*server, reply.head.incarnation, (recovered or b"").decode())))
        data = f"{server.uuid} {server.timeline} {reply.head.incarnation}"
        for session, beats, lasts_ns, silent_ms, stored, stored_first in json.loads(quiet or b"[]"):
            mark = _valid_mark(stored, beats, run)
            first_mark = _valid_mark(stored_first, beats, data)
            silences[bytes.fromhex(session)] = Silence(beats, server, lasts_ns, silent_ms, mark, first_mark)
        return QuietSessions(silences, int(server_ms or 0), int(sessions or 0), run, data)

    return PostgresQuery("quiet", (among is None, list(among or ())), read, writes=False, sql=_READ)


def _encode_mark(beats: object, where: str, times: WallTimes) -> bytes:
    return f"{beats} {where},{times.server_ms},{times.client_ms}".encode()


def _valid_mark(stored: str | None, beats: int, where: str) -> WallTimes | None:
    state, *times = (stored or "").split(",")
    return WallTimes(*map(int, times)) if state == f"{beats} {where}" else None
