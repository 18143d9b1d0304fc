"""Substitutes for the WAL functions, for connections that cannot call them, as on Amazon Aurora.

They have the names of PostgreSQL's own functions, and such a connection searches our schema before `pg_catalog`. So
all clients run the same operations on the same tables. The names have no digest, so their behaviour is stored data.

Tokens contain the timeline, so all clients must agree on it. The substitute is the one that `adopt` recorded last.
Until a client that sees the real one has adopted this server run, the others use a different start time for it. That
client therefore finds the run unseen, and records its timeline before it leads.
"""

from typing import Final

PROBE: Final = b"""SELECT WHERE
    CASE WHEN pg_is_in_recovery() THEN true ELSE pg_walfile_name(pg_current_wal_flush_lsn()) <> '' END"""
REJECTIONS: Final = ("0A000", "55000", "42501", "42883")
"""Not supported, wrong `wal_level`, no permission, no such function."""
ANY: Final = "pg_walfile_name"
"""If this function exists in the schema, all do."""
CREATE: Final = """
CREATE FUNCTION pg_current_wal_flush_lsn() RETURNS pg_lsn LANGUAGE plpgsql AS $function$ BEGIN
    IF pg_is_in_recovery() THEN
        RAISE 'recovery is in progress' USING ERRCODE = '55000';
    END IF;
    RETURN NULL;
END $function$;
CREATE FUNCTION pg_walfile_name(pg_lsn) RETURNS text STABLE LANGUAGE plpgsql AS $function$
DECLARE v_name text := lpad(to_hex(coalesce((SELECT version FROM cell WHERE team = ''), 1)), 8, '0');
BEGIN
    IF current_setting('incumbent.timeline', true) NOT IN ('', v_name) THEN
        RAISE 'another client recorded a promotion during the call' USING ERRCODE = '40001';
    END IF;
    RETURN set_config('incumbent.timeline', v_name, true);
END $function$;
CREATE FUNCTION pg_postmaster_start_time() RETURNS timestamptz STABLE LANGUAGE plpgsql AS $function$
DECLARE v_started timestamptz := pg_catalog.pg_postmaster_start_time();
BEGIN
    PERFORM FROM cell WHERE team = '' AND name = concat_ws(' ', tableoid, extract(epoch FROM v_started));
    RETURN CASE WHEN FOUND THEN v_started ELSE v_started - interval '1 second' END;
END $function$;
"""
AROUND: Final = b"SET LOCAL search_path = %s, pg_catalog, pg_temp; %s; SELECT FROM pg_walfile_name(NULL)"
"""Takes the schema and a transaction's statements. The last call rolls them back if their timeline is outdated."""
