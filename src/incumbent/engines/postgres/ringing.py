"""Variants of the operations for busy locks: they notify after the commit, ring bells, and mark members as skippable.

They share their main steps with those in `functions`, and are optional: a role that cannot create or execute them calls the originals.
The shared steps return if they fail, so whatever follows them here only runs after a success.

A commit that notifies holds a server-wide lock during its flush, and while it waits for a standby. So these functions only collect
their notifications in a setting of the connection, which a rollback undoes. `AFTER_COMMIT` sends them, and needs no flush.
If the backend dies in between, or a client that doesn't ring removes a member, waiters notice at their next routine check.

A member that `stand` creates behind another gets a mark: a second `member` row, with its revision, the incarnation and the
server's start time. A successful claim and a skip both delete the mark, so its row lock puts them in order. A skip only removes
the member if it deleted the mark, and a claim checks afterwards that its member still exists. After a restart or a promotion
the start time differs, so a mark whose deletion may have been lost is void.
"""

# ruff: noqa: S608  - these texts are ours: values come in as the functions' arguments

import hashlib
from dataclasses import replace
from typing import Final

from incumbent.engines import quiet
from incumbent.engines.postgres import functions
from incumbent.engines.postgres.functions import LEFT_PREFIX, SERVER_RUN, SKIPPABLE_PREFIX, Function

_NEWS: Final = "coalesce(nullif(current_setting('incumbent.news', true), ''), '{}')::text[]"
"""Each element is a channel, a space and a payload."""
_WATCHED_CELLS: Final = f"'{{{','.join(quiet.WATCHED_CELLS)}}}'::text[]"
_IS_LOCK: Final = f"starts_with(p_team, '{quiet.LOCK_PREFIX}')"
_IS_SLOT: Final = f"p_team ~ '^{quiet.SLOT_PATTERN}$'"
_IS_QUEUE: Final = f"p_team ~ '^{quiet.QUEUE_PATTERN}$'"
_IF_QUEUED: Final = "incumbent-if-queued"
"""Takes the place of the channel for a slot that has become free. It is a valid channel, because behind a pool an earlier release
may send what a failed transaction has left on the connection."""
_BELL: Final = "'incumbent_' || left(encode(sha256(session), 'hex'), 32)"
"""A session's channel. Anybody may see it, and the session's id is secret."""
_BY_KEY: Final = "SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off "
"""After a vacuum the planner expects tiny tables and scans them, although dead rows soon fill them. `meta` is scanned all the same,
and the planner's penalty for that would start the JIT compiler."""
_SESSION_PARAMETER: Final = "p_session bytea = NULL"
_IF_OWN: Final = """
    p_revision := (SELECT revision FROM member WHERE team = p_team AND revision = p_revision AND coalesce(session = p_session, true));
"""
"""Ignores a member that doesn't belong to `p_session`. It replaces the subquery of `IF_OWN`, which is planned for each call."""
_MARK: Final = f"team = {SKIPPABLE_PREFIX} || p_team AND revision = r_revision"
_UNMARK_OR_FIND_BELL: Final = f"""
    IF r_ahead IS NOT NULL THEN
        -- A waiter gets no cell. It gets its bell instead, if the two members in front will ring it.
        v_ahead := string_to_array(r_ahead, ' ');
        SELECT {_BELL} INTO r_value FROM member WHERE team = p_team AND revision = r_revision AND NOT EXISTS (
            SELECT FROM unnest(v_ahead[cardinality(v_ahead) - 1:]) AS front WHERE '+' IS DISTINCT FROM (
                SELECT substr(value, 1, 1) FROM member WHERE session = decode(split_part(front, ',', 2), 'hex') AND team = ''
            )
        );
    ELSIF NOT v_alone THEN
        IF current_setting('incumbent.reading', true) = 'on' AND EXISTS (SELECT FROM member WHERE {_MARK}) THEN
            r_said := 'marked';
            RETURN;
        END IF;
        -- A skip deletes the same row. If it was faster, the member has gone since it was found to be first.
        DELETE FROM member WHERE {_MARK};
        IF NOT EXISTS (SELECT FROM member WHERE team = p_team AND revision = r_revision) THEN
            r_said := 'member';
        END IF;
    END IF;
"""


def _collect(news: str) -> str:
    """An SQL expression that appends an element or an array to `_NEWS`."""
    return f"set_config('incumbent.news', ({_NEWS} || {news})::text, false)"


def _announce(is_wanted: str) -> str:
    """Collect the change if the SQL condition holds, or if the group is never `quiet`.

    Needs the group's lock. A member or a cell that this misses is then written later, and that client reads the group afterwards.
    """
    return f"""
    IF {is_wanted} OR NOT ({_IS_LOCK} OR {_IS_SLOT} OR {_IS_QUEUE})
       OR EXISTS (SELECT FROM cell WHERE team = p_team AND name = ANY({_WATCHED_CELLS})) THEN
        v_nothing := {_collect("(current_schema() || ' ' || p_team)")};
    END IF;
"""


def _bells_to_ring(removed: str) -> str:
    """An SQL array of elements for `_NEWS`. `removed` has each removed member's group, revision and session. See `Wakeups.ring`."""
    return f"""ARRAY(
        SELECT concat_ws(' ', {_BELL}, place, rung.revision, gone.team)
        FROM {removed} AS gone(team, revision, own),
        LATERAL (SELECT EXISTS (SELECT FROM member WHERE team = gone.team AND revision < gone.revision) AS waited) AS front,
        LATERAL (
            (SELECT session, revision, row_number() OVER (ORDER BY revision) AS place FROM member
             WHERE team = gone.team AND revision > gone.revision ORDER BY revision LIMIT 2)
            UNION ALL SELECT own, gone.revision, 1 WHERE waited
        ) AS rung WHERE place = 1 OR NOT waited
    )"""


def _stand() -> Function:
    shared = functions.stand(notify="NULL")
    follows_waiter = "coalesce(strpos(r_ahead, ' ') > 0, false)"  # at least two members are in front
    announce = _announce(f"NOT v_alone AND NOT ({_IS_LOCK} AND {follows_waiter})")
    mark_if_created = f"""
    -- Only the request that created the member has its number. A repeated one may arrive after a successful claim.
    IF r_ahead IS NOT NULL AND r_changes > r_before THEN
        INSERT INTO member SELECT {SKIPPABLE_PREFIX} || p_team, r_revision, p_session, {SERVER_RUN % "r_incarnation"}
        FROM team WHERE name = p_team AND joins = r_revision
        ON CONFLICT (session, team) DO UPDATE SET revision = excluded.revision, value = excluded.value;
    END IF;
"""
    return Function(
        given=shared.given,
        found=shared.found,
        body=shared.body + announce + mark_if_created + _UNMARK_OR_FIND_BELL,
        variables=shared.variables + "v_ahead text[];",
    )


def _claim() -> Function:
    shared = functions.claim()
    return Function(
        given=f"{shared.given}, {_SESSION_PARAMETER}",
        found=shared.found,
        body=_IF_OWN + shared.body + _UNMARK_OR_FIND_BELL,
        variables=shared.variables + "v_ahead text[]; v_alone boolean := false;",
    )


def _update() -> Function:
    shared = functions.update(notify="NULL")
    announce = _announce("p_session IS NULL OR EXISTS (SELECT FROM member WHERE team = p_team OFFSET 1)")
    return Function(
        given=f"{shared.given}, {_SESSION_PARAMETER}",
        found=shared.found,
        body=_IF_OWN + shared.body + announce,
        variables=shared.variables,
    )


def _write_cells() -> Function:
    shared = functions.write_cells(notify="NULL")
    return replace(shared, body=shared.body + _announce("EXISTS (SELECT FROM member WHERE team = p_team)"))


def _remove() -> Function:
    shared = functions.remove(notify="NULL")
    removed = f"(SELECT p_team, p_revision, session FROM member WHERE team = {LEFT_PREFIX} || p_team AND revision = r_changes)"
    ring_and_unmark = f"""
    v_others := EXISTS (SELECT FROM member WHERE team = p_team);
    {_announce("v_others OR p_session IS NULL")}
    IF v_others THEN
        v_nothing := {_collect(_bells_to_ring(removed))};
    ELSIF {_IS_SLOT} THEN
        v_nothing := {_collect(f"('{_IF_QUEUED} ' || p_team)")};
    END IF;
    DELETE FROM member WHERE team = {SKIPPABLE_PREFIX} || p_team AND revision = p_revision;
"""
    return Function(
        given=f"{shared.given}, {_SESSION_PARAMETER}",
        found=shared.found,
        body=_IF_OWN + shared.body + ring_and_unmark,
        variables=shared.variables + "v_others boolean;",
    )


def _end_sessions() -> Function:
    bells = _bells_to_ring("unnest(v_gone)")
    delete_and_notify = f"""
    v_gone := ARRAY(SELECT (team, revision, session, '') FROM member WHERE session = ANY(v_over) AND team IN (SELECT unnest(v_teams)));
    DELETE FROM session WHERE id = ANY(v_over);
    WITH changed AS (UPDATE team SET changes = changes + 1 WHERE name = ANY(v_teams) RETURNING name)
    SELECT array_agg(current_schema() || ' ' || name) INTO v_teams FROM changed WHERE name <> '';
    v_nothing := {_collect(f"v_teams || {bells}")};
"""
    shared = functions.end_sessions(delete_and_notify)
    return Function(
        given=shared.given,
        found=shared.found,
        body=shared.body,
        variables=shared.variables + "v_gone member[];",
    )


_FUNCTIONS: Final = {
    "stand": _stand(),
    "claim": _claim(),
    "update": _update(),
    "write_cells": _write_cells(),
    "remove": _remove(),
    "end_sessions": _end_sessions(),
}
_NOTIFY: Final = f"""() RETURNS void LANGUAGE plpgsql {_BY_KEY}AS $function$
DECLARE v_all text[] := {_NEWS}; v_news text; v_channel text; v_payload text; v_nothing text;
BEGIN
    IF cardinality(v_all) = 0 THEN
        RETURN;
    END IF;
    -- A read can prune a page, which would make the commit wait for a flush while it holds the server-wide lock.
    v_nothing := set_config('synchronous_commit', 'off', true);
    v_nothing := set_config('incumbent.news', '', false);
    FOREACH v_news IN ARRAY v_all LOOP
        v_channel := split_part(v_news, ' ', 1);
        v_payload := substr(v_news, length(v_channel) + 2);
        IF v_channel <> '{_IF_QUEUED}' THEN
            v_nothing := pg_notify(v_channel, v_payload);
        -- The release had no lock on the semaphore's queue, so it could not see a waiter that joined before its commit.
        ELSIF EXISTS (SELECT FROM member WHERE team = regexp_replace(v_payload, '[0-9]+$', 'queue')) THEN
            v_nothing := pg_notify(current_schema(), v_payload);
        END IF;
    END LOOP;
END
$function$;
"""
_DIGEST: Final = hashlib.sha256(
    "".join([_NOTIFY, *(function.create("", _BY_KEY) for function in _FUNCTIONS.values())]).encode()
).hexdigest()[:8]

NAMES: Final = {operation: f"ringing_{operation}_{_DIGEST}" for operation in _FUNCTIONS}
ANY: Final = f"notify_{_DIGEST}"
"""If this function exists, all do."""
CREATE: Final = f"CREATE FUNCTION {ANY}{_NOTIFY}" + "".join(
    function.create(NAMES[operation], _BY_KEY) for operation, function in _FUNCTIONS.items()
)
AFTER_COMMIT: Final = (
    "; %sSET LOCAL transaction_isolation = 'read committed'; SET LOCAL search_path = %s, pg_temp; "
    f"SET LOCAL lock_timeout = %d; SELECT {ANY}()"
).encode()
"""Sends the collected notifications. Takes the statement that sets the role, the schema and a timeout in milliseconds.

The first transaction's settings have ended. Without the timeout, a backend that waited for the server-wide lock would outlast its client.
"""
_COLLECTING: Final = frozenset([*_FUNCTIONS, "leave_others"]) - {"claim"}


def collects(operation: str) -> bool:
    """Whether `AFTER_COMMIT` must follow this operation."""
    return operation.partition("+")[0] in _COLLECTING


def are_usable(schema: str) -> str:
    """An SQL condition, for the quoted schema."""
    each = (
        f"has_function_privilege(to_regproc('{schema}.{name}'), 'EXECUTE')" for name in (ANY, *NAMES.values())
    )
    return f"coalesce({' AND '.join(each)}, false)"
