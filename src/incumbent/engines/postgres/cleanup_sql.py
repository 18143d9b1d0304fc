"""The SQL that lists groups and deletes unused ones.

A deleted group's counters must not start again, because they are its tokens and cell versions. The `team` row without a name
keeps the highest values of all deleted rows, and a trigger raises every new row to them. Being a trigger, it also applies to the
rows that earlier releases insert. Nothing is deleted unless it is enabled.

These functions are optional and have their own digest, so a role that cannot create them can still use the schema.
"""

# ruff: noqa: S608  - values are passed as arguments or escaped literals

import hashlib
from typing import Final

from incumbent.engines.api import GROUPS_PER_PAGE_MAX
from incumbent.engines.postgres.functions import (
    CHECK_SEEN,
    LEFT_PREFIX,
    RECENTLY_RENEWED,
    Function,
    select_with_header,
)
from incumbent.engines.quiet import LOCK_PREFIX, SEMAPHORE_PREFIX

SAMPLED_PAGES: Final = 8
"""Pages of `team` in which a sweep also looks for rows that other processes left."""
SESSIONS_PER_SWEEP_MAX: Final = 64
HELD_LOCKS_MAX: Final = 4096
"""Locks whose quiet changes `watch_groups` reports. A dashboard finds the others by listing."""
TRIGGER: Final = "continue_counters"

_HAS_TRIGGER: Final = f"""EXISTS (
    SELECT FROM pg_trigger WHERE tgrelid = to_regclass('team') AND tgname = '{TRIGGER}' AND tgenabled IN ('O', 'A')
)"""
_UNUSED: Final = """t.name <> '' AND NOT EXISTS (SELECT FROM member WHERE team = t.name OFFSET 0)
        AND NOT EXISTS (SELECT FROM cell WHERE team = t.name OFFSET 0)"""
"""OFFSET 0 makes the planner use the indexes, whatever its statistics say."""
_LOCK_HIGHEST: Final = """
    INSERT INTO team (name) VALUES ('') ON CONFLICT DO NOTHING;
    PERFORM FROM team WHERE name = '' FOR UPDATE;
"""
_DELETE_UNUSED: Final = f"""
    WITH gone AS (DELETE FROM team t WHERE name = ANY(v_names) AND {_UNUSED} RETURNING joins, changes)
    UPDATE team t SET joins = greatest(t.joins, top.joins), changes = greatest(t.changes, top.changes) + 1
    FROM (SELECT max(joins) AS joins, max(changes) AS changes FROM gone) AS top WHERE name = '';
"""
"""The rows must be locked by an earlier statement, so that this one sees their latest members and cells."""
_CONTINUE: Final = """() RETURNS trigger LANGUAGE plpgsql SET search_path = pg_catalog AS $function$
BEGIN
    -- A restore or an administrator inserts with another search path. The SET clause undoes this on return.
    PERFORM set_config('search_path', quote_ident(TG_TABLE_SCHEMA) || ', pg_temp', true);
    -- After the insert, the deletion of an earlier row with this name has certainly committed.
    UPDATE team t SET joins = greatest(t.joins, top.joins), changes = top.changes
    FROM team top WHERE t.name = NEW.name AND top.name = '';
    RETURN NULL;
END
$function$;
"""
_FUNCTIONS: Final = {
    "sweep": Function(
        "p_names text[]",
        "r_found integer",
        CHECK_SEEN
        + f"""
    v_percent := least(100, 100.0 * {SAMPLED_PAGES} * 8192 / greatest(1, pg_relation_size('team')));
    v_names := ARRAY(
        SELECT name FROM (SELECT unnest(p_names) AS name UNION SELECT name FROM team TABLESAMPLE SYSTEM (v_percent)) AS t
        WHERE {_UNUSED}
    );
    r_found := cardinality(v_names);
    IF r_found = 0 OR NOT {_HAS_TRIGGER} THEN
        RETURN;
    END IF;
    {_LOCK_HIGHEST}
    v_names := ARRAY(SELECT name FROM team WHERE name = ANY(v_names) FOR UPDATE SKIP LOCKED);
    {_DELETE_UNUSED}
""",
        "v_names text[]; v_percent real;",
    ),
    "prune": Function(
        "p_team text, p_cells text[], p_versions bigint[]",
        "r_pruned boolean",
        CHECK_SEEN
        + f"""
    IF NOT {_HAS_TRIGGER} THEN
        r_said := 'trigger';
        RETURN;
    END IF;
    {_LOCK_HIGHEST}
    v_names := ARRAY(SELECT name FROM team WHERE name = p_team FOR UPDATE);
    r_pruned := NOT EXISTS (SELECT FROM member WHERE team = p_team) AND NOT EXISTS (
        SELECT FROM unnest(p_cells, p_versions) AS w(name, expected)
        LEFT JOIN cell c ON c.team = ANY(v_names) AND c.name = w.name WHERE w.expected <> coalesce(c.version, 0)
    );
    IF r_pruned AND cardinality(v_names) > 0 THEN
        DELETE FROM cell WHERE team = p_team AND name = ANY(p_cells);
        UPDATE team SET changes = changes + 1 WHERE name = p_team;
        PERFORM pg_notify(current_schema(), p_team);
        {_DELETE_UNUSED}
    END IF;
""",
        "v_names text[];",
    ),
}
_DIGEST: Final = hashlib.sha256(
    "".join([_CONTINUE, *(function.create("") for function in _FUNCTIONS.values())]).encode()
).hexdigest()[:8]

CREATE: Final = (
    "".join(function.create(f"{name}_{_DIGEST}") for name, function in _FUNCTIONS.items())
    + f"CREATE FUNCTION {TRIGGER}_{_DIGEST}{_CONTINUE}"
    + f"""DO $do$ BEGIN
    IF NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = 'team'::regclass AND tgname = '{TRIGGER}') THEN
        CREATE TRIGGER {TRIGGER} AFTER INSERT ON team FOR EACH ROW WHEN (NEW.changes = 0 AND NEW.name <> '')
        EXECUTE FUNCTION {TRIGGER}_{_DIGEST}();
    END IF;
END $do$;"""
)
ANY: Final = f"sweep_{_DIGEST}"
"""If this function exists, all do."""
CAN_SWEEP: Final = f"""coalesce(
    has_function_privilege(to_regproc('{ANY}'), 'EXECUTE') AND has_table_privilege(to_regclass('team'), 'DELETE')
    AND {_HAS_TRIGGER}, false
)"""

SWEEP: Final = f"SELECT * FROM {ANY}(%s)".encode()
PRUNE: Final = f"SELECT * FROM prune_{_DIGEST}(%s, %s, %s)".encode()
IS_INSTALLED: Final = select_with_header(f"to_regproc('{ANY}') IS NOT NULL").encode()
DELETE_MARKS: Final = (
    f"""
    WITH gone AS (DELETE FROM member WHERE ctid = ANY(ARRAY(
        SELECT mark.ctid FROM unnest(%s::text[], %s::bigint[]) AS w(team, revision)
        JOIN member mark ON mark.team = {LEFT_PREFIX} || w.team AND mark.revision = w.revision
        WHERE mark.session = ANY(%s::bytea[]) FOR UPDATE OF mark SKIP LOCKED
    ))) """
    + select_with_header(
        f"""{CAN_SWEEP}, (
        SELECT string_agg(concat_ws(',', 0, encode(id, 'hex'), beats, ttl_ns + delay_ns), ' ') FROM (
            SELECT * FROM session s WHERE {RECENTLY_RENEWED} = 0 ORDER BY random() LIMIT {SESSIONS_PER_SWEEP_MAX}
        ) AS quiet
    )"""
    )
).encode()
"""Also returns whether this role can sweep, and some sessions that may be dead."""
LIST: Final = select_with_header(
    f"""(
    SELECT json_agg(json_build_array(name, ARRAY(SELECT c.name FROM cell c WHERE c.team = page.name)) ORDER BY name)
    FROM (SELECT name FROM team WHERE name > %s AND starts_with(name, %s) ORDER BY name LIMIT {GROUPS_PER_PAGE_MAX}) AS page
)"""
).encode()
FINGERPRINT: Final = select_with_header(
    """(
    SELECT concat_ws(' ', count(*), sum(changes), max(changes) FILTER (WHERE name = ''))
    FROM team WHERE name = '' OR starts_with(name, %s)
)"""
).encode()
"""Differs after any change of a group with the prefix."""
HELD_LOCKS: Final = select_with_header(
    f"""(
    SELECT json_object_agg(name, changes) FROM (
        SELECT name, changes FROM team WHERE name IN (
            SELECT team FROM member WHERE starts_with(team, %s)
            AND (starts_with(team, '{LOCK_PREFIX}') OR starts_with(team, '{SEMAPHORE_PREFIX}'))
        ) ORDER BY name LIMIT {HELD_LOCKS_MAX}
    ) AS held
)"""
).encode()
