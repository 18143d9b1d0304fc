"""Variants of the operations for busy locks: they notify after the commit, ring bells, and mark members as skippable.

They extend the text in `functions`, and are optional: a role that cannot create or execute them calls the originals.

A commit that notifies holds a server-wide lock during its flush, and while it waits for a standby. So these functions only collect
their notifications in a setting of the connection, which a rollback undoes. `AFTER_COMMIT` sends them, and needs no flush.
If the backend dies in between, or a client that doesn't ring removes a member, waiters notice at their next routine check.

A member that `stand` creates behind another gets a mark: a second `member` row, with its revision, the incarnation and the
server's start time. A successful claim and a skip both delete the mark, so its row lock puts them in order. A skip only removes
the member if it deleted the mark, and a claim checks afterwards that its member still exists. After a restart or a promotion
the start time differs, so a mark whose deletion may have been lost is void.
"""

# ruff: noqa: S608  - these texts are ours: values come in as the functions' arguments

from __future__ import annotations

import hashlib
from dataclasses import replace
from typing import Final

from incumbent.engines.postgres.functions import (
    FUNCTIONS,
    LEFT_PREFIX,
    SERVER_RUN,
    SKIPPABLE_PREFIX,
    Function,
)

_NEWS: Final = "coalesce(nullif(current_setting('incumbent.news', true), ''), '{}')::text[]"
"""Each element is a channel, a space and a payload."""
_POST: Final = f"set_config('incumbent.news', ({_NEWS} || %s)::text, false)"
_BELL: Final = "'incumbent_' || left(encode(sha256(session), 'hex'), 32)"
"""A session's channel. Anybody may see it, and the session's id is secret."""
_RINGS: Final = f"""ARRAY(
        SELECT concat_ws(' ', {_BELL}, place, rung.revision, gone.team)
        FROM %s AS gone(team, revision, own),
        LATERAL (SELECT EXISTS (SELECT FROM member WHERE team = gone.team AND revision < gone.revision) AS waited) AS front,
        LATERAL (
            (SELECT session, revision, row_number() OVER (ORDER BY revision) AS place FROM member
             WHERE team = gone.team AND revision > gone.revision ORDER BY revision LIMIT 2)
            UNION ALL SELECT own, gone.revision, 1 WHERE waited
        ) AS rung WHERE place = 1 OR NOT waited
    )"""
"""Takes the members that were removed: see `Wakeups.ring`."""
_IF_OWN: Final = """
    p_revision := (SELECT revision FROM member WHERE team = p_team AND revision = p_revision AND coalesce(session = p_session, true));
"""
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
_MARK_IF_CREATED: Final = f"""
    -- Only the request that created the member has its number. A repeated one may arrive after a successful claim.
    IF r_ahead IS NOT NULL AND r_changes > r_before THEN
        INSERT INTO member SELECT {SKIPPABLE_PREFIX} || p_team, r_revision, p_session, {SERVER_RUN % "r_incarnation"}
        FROM team WHERE name = p_team AND joins = r_revision
        ON CONFLICT (session, team) DO UPDATE SET revision = excluded.revision, value = excluded.value;
    END IF;
"""
_REMOVED: Final = f"(SELECT p_team, p_revision, session FROM member WHERE team = {LEFT_PREFIX} || p_team AND revision = r_changes)"
_AFTER_REMOVE: Final = f"""
    IF EXISTS (SELECT FROM member WHERE team = p_team) THEN
        v_nothing := {_POST % (_RINGS % _REMOVED)};
    END IF;
    DELETE FROM member WHERE team = {SKIPPABLE_PREFIX} || p_team AND revision = p_revision;
"""
_END_SESSIONS: Final = f"""
    v_gone := ARRAY(SELECT (team, revision, session, '') FROM member WHERE session = ANY(v_over) AND team IN (SELECT unnest(v_teams)));
    DELETE FROM session WHERE id = ANY(v_over);
    WITH changed AS (UPDATE team SET changes = changes + 1 WHERE name = ANY(v_teams) RETURNING name)
    SELECT array_agg(current_schema() || ' ' || name) INTO v_teams FROM changed;
    v_nothing := {_POST % ("v_teams || " + _RINGS % "unnest(v_gone)")};
"""


def _extended(operation: str, ending: str = "", variables: str = "", cut_at: str = "\0") -> Function:
    """The ending only runs if the original has succeeded."""
    original = FUNCTIONS[operation]
    body = original.body.partition(cut_at)[0]
    post = "NULL" if operation == "stand" else _POST % "(current_schema() || ' ' || name)"
    body = body.replace("pg_notify(current_schema(), name)", post)
    if "p_revision" in original.given:  # `IF_OWN` as an argument, because a subquery is planned for each call
        original, body = replace(original, given=f"{original.given}, p_session bytea = NULL"), _IF_OWN + body
    return replace(original, body=body + ending, variables=original.variables + variables)


_FUNCTIONS: Final = {
    "stand": _extended("stand", _MARK_IF_CREATED + _UNMARK_OR_FIND_BELL, "v_ahead text[];"),
    "claim": _extended("claim", _UNMARK_OR_FIND_BELL, "v_ahead text[]; v_alone boolean := false;"),
    "update": _extended("update"),
    "write_cells": _extended("write_cells"),
    "remove": _extended("remove", _AFTER_REMOVE),
    "end_sessions": _extended("end_sessions", _END_SESSIONS, "v_gone member[];", "DELETE FROM session"),
}
_NOTIFY: Final = f"""() RETURNS void LANGUAGE plpgsql AS $function$
DECLARE v_news text; v_nothing text := set_config('synchronous_commit', 'off', true);
BEGIN
    FOREACH v_news IN ARRAY {_NEWS} LOOP
        v_nothing := pg_notify(split_part(v_news, ' ', 1), substr(v_news, strpos(v_news, ' ') + 1));
    END LOOP;
    v_nothing := set_config('incumbent.news', '', false);
END
$function$;
"""
_DIGEST: Final = hashlib.sha256(
    "".join([_NOTIFY, *(function.create("") for function in _FUNCTIONS.values())]).encode()
).hexdigest()[:8]

NAMES: Final = {operation: f"ringing_{operation}_{_DIGEST}" for operation in _FUNCTIONS}
ANY: Final = f"notify_{_DIGEST}"
"""If this function exists, all do."""
CREATE: Final = f"CREATE FUNCTION {ANY}{_NOTIFY}" + "".join(
    function.create(NAMES[operation]) for operation, function in _FUNCTIONS.items()
)
AFTER_COMMIT: Final = f"SELECT %s.{ANY}()".encode()
"""Takes the schema. A `stand` concerns only its own group and rarely fails, so a plain NOTIFY follows it instead, which is cheaper."""
COLLECTING: Final = frozenset(["update", "write_cells", "remove", "end_sessions", "leave_others"])


def are_usable(schema: str) -> str:
    """An SQL condition, for the quoted schema."""
    each = (
        f"has_function_privilege(to_regproc('{schema}.{name}'), 'EXECUTE')" for name in (ANY, *NAMES.values())
    )
    return f"coalesce({' AND '.join(each)}, false)"
