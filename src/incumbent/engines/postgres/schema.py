"""The tables, and their creation. The first client creates tables and functions in one transaction.

To avoid deadlocks, locks are taken in this order: sessions by id, groups by name, then members and cells (see also `batches`).

A number in parentheses is the release that added something. Earlier releases ignore it, unless stated otherwise.

    meta      one row with the format version, a UUID and the incarnation.
    session   a row for each live session. `beats` counts its renewals, and a client that sees it unchanged for a TTL ends the
              session. A move of the database gives its sessions a negative incarnation (0.6.0), which earlier releases treat
              like any former incarnation. A promotion (0.4.0) is recorded as a session without members.
    team      a row for each group in use (see `cleanup_sql`). `joins` numbers the members, and `changes` counts everything that
              wakes a watch. Both rise under the row's lock, so unlike the numbers of a SEQUENCE they are committed in order.
    member    a row for each member. The lowest revision leads. The table also has these rows, whose `team` is no real group:

              departure               remains after a member has left, until `sweeper` deletes it. Its revision is the number of
                                      changes at that time, and a join that was sent before it is void.
              timestamp (0.3.0)       the server's time at a session's last renewal, with an empty `team`. It begins with "+" if
                                      the client uses `ringing`, and ends with a space if the session may be marked as overdue
                                      (both 0.6.0).
              waiter's mark (0.6.0)   a second row for a member that may be skipped. See `ringing`.
              overdue mark (0.6.0)    records since when a session has been overdue. See `overdue`.
              first mark (0.7.0)      the time of an overdue session's first mark, which stays valid after a restart.

              Earlier releases take all three marks for departures.
    cell      a deleted cell keeps its row and its version. The cell without a group records the server run on which the tables were
              last used (see `functions`). It is not a column, because adding a column would wait for every reader, even a dump.

Besides the operations in `functions` and `cleanup_sql`, the schema has these optional functions:

    without_wal (0.5.0)   three substitutes for PostgreSQL's own functions. Their clients record a server's start as one second
                          earlier, unless a client with the real functions has already recorded that start.
    ringing (0.6.0)       variants of the operations for busy locks. They have new names after 0.8.0, and store the same rows.
"""

from typing import Any, Final

import psycopg

from incumbent.engines.inputs import NeverUsed
from incumbent.engines.postgres import cleanup_sql, functions, ringing, without_wal
from incumbent.engines.postgres.connection import PostgresConnection
from incumbent.engines.postgres.refusals import first_line
from incumbent.engines.postgres.settings import PostgresSettings
from incumbent.errors import EngineUnavailable, InvalidInput, NotAllowed, Unsupported
from incumbent.text import get_logger

logger = get_logger(__name__)

VERSION_MIN: Final = 130000
FORMAT: Final = 1
ATTEMPTS_MAX: Final = 10
"""Attempts to create the schema, when other clients create it at the same time."""
TRIGGER_WAIT_MS: Final = 500
"""How long creating the trigger may wait for its lock. Joins and leaves of other clients wait meanwhile."""
_COLUMNS: Final = {
    "meta": {"one", "format", "uuid", "incarnation"},
    "session": {"id", "ttl_ns", "delay_ns", "beats", "incarnation"},
    "team": {"name", "joins", "changes"},
    "member": {"team", "revision", "session", "value"},
    "cell": {"team", "name", "value", "version"},
}
_NAMESAKES: Final = """
SELECT name::text, ARRAY(SELECT attname::text FROM pg_attribute WHERE attrelid = relation)
FROM (
    SELECT relname, relnamespace, oid FROM pg_class UNION SELECT typname, typnamespace, typrelid FROM pg_type
) AS objects(name, namespace, relation) JOIN pg_namespace n ON n.oid = namespace
WHERE nspname = %s AND name = ANY(%s::name[])
"""
_RACED: Final = (
    psycopg.errors.UniqueViolation,
    psycopg.errors.DuplicateSchema,
    psycopg.errors.DuplicateTable,
    psycopg.errors.DuplicateObject,
    psycopg.errors.DuplicateFunction,
)

_TABLES: Final = """
CREATE TABLE meta (
    one boolean PRIMARY KEY DEFAULT true CHECK (one),
    format integer NOT NULL,
    uuid uuid NOT NULL DEFAULT gen_random_uuid(),
    incarnation smallint NOT NULL DEFAULT 0 CHECK (incarnation BETWEEN 0 AND 127)
);
INSERT INTO meta (format) VALUES ({format});
CREATE TABLE session (
    id bytea PRIMARY KEY,
    ttl_ns bigint NOT NULL,
    delay_ns bigint NOT NULL,
    beats bigint NOT NULL,
    incarnation smallint NOT NULL
);
CREATE TABLE team (
    name text PRIMARY KEY,
    -- Hundredths of a second, so that a schema that was dropped and created again does not begin with used numbers.
    joins bigint NOT NULL DEFAULT extract(epoch FROM clock_timestamp()) * 100 CHECK (joins < 1::bigint << 40),
    changes bigint NOT NULL DEFAULT 0
);
CREATE TABLE member (
    team text NOT NULL,
    revision bigint NOT NULL,
    session bytea NOT NULL REFERENCES session ON DELETE CASCADE,
    value bytea NOT NULL,
    PRIMARY KEY (team, revision),
    UNIQUE (session, team)
);
CREATE TABLE cell (
    team text NOT NULL,
    name text NOT NULL,
    value bytea,
    version bigint NOT NULL,
    PRIMARY KEY (team, name)
);
"""


_LOOK: Final = """
SELECT current_setting('server_version_num')::int AS version, current_setting('server_version') AS shown,
       current_setting('server_encoding') AS encoding
"""
_OPTIONAL: Final = (
    (cleanup_sql.ANY, cleanup_sql.CREATE, "unused names cannot be removed from"),
    (without_wal.ANY, without_wal.CREATE, "clients without the WAL functions cannot use"),
    (ringing.ANY, ringing.CREATE, "busy locks are slower in"),
)
"""For each set of functions: one of their names, their SQL, and what fails without them."""


async def settle(link: PostgresConnection, settings: PostgresSettings) -> bool:
    """Create the schema if it is missing. Returns whether this call created it.

    Raises Unsupported for a server that the engine cannot use, EngineUnavailable for a standby, NotAllowed, psycopg.Error.
    """
    if await _is_ready(link, settings):
        return False
    _check_server(await link.record(_LOOK))
    made = False
    for _ in range(ATTEMPTS_MAX):
        try:
            if await _make(link, settings):
                await add_optional(link, settings)
                await _require_substitutes(link, settings)
                ((link.rings,),) = (await link.run(f"SELECT {ringing.are_usable(settings.quoted)}"))[0]
                return made
            made = True
        except _RACED:
            await link.run("ROLLBACK")
        except psycopg.errors.InsufficientPrivilege as error:
            raise NotAllowed(
                f"{first_line(error)}: the schema {settings.schema} and this version's functions in it must be created; connect once "
                f"as its owner, or make the role its owner: CREATE SCHEMA {settings.quoted} AUTHORIZATION …"
            ) from error
    raise EngineUnavailable(f"the schema {settings.schema} was dropped during each attempt to create it")


async def require(link: PostgresConnection, settings: PostgresSettings) -> None:
    """Raises NeverUsed if the schema is missing, and what `settle` raises. Creates nothing."""
    if await _is_ready(link, settings):
        return
    _check_server(await link.record(_LOOK))
    await reject_clash(link, settings)
    ((tables,),) = await link.run("SELECT to_regclass(%s)::text", f"{settings.quoted}.meta")
    if tables[0] is None:
        raise NeverUsed(f"the schema {settings.schema} of this database")
    await _require_substitutes(link, settings)


async def reject_clash(link: PostgresConnection, settings: PostgresSettings) -> None:
    """Raises InvalidInput if the application has objects with the names of our tables. Reads only the catalog."""
    (rows,) = await link.run(_NAMESAKES, settings.schema, list(_COLUMNS))
    ours = {name for name, columns in rows if _COLUMNS[name] <= set(columns)}
    foreign = sorted(f"{settings.schema}.{name}" for name, _ in rows if not {name, "meta"} <= ours)
    if foreign:
        raise InvalidInput(
            "url",
            f"schema={settings.schema} already contains {', '.join(foreign)}, and incumbent needs these names for its own tables",
            "remove schema= from the URL, or specify a schema that only incumbent uses",
        )


async def add_optional(link: PostgresConnection, settings: PostgresSettings) -> None:
    """Create the optional functions, if they are missing and this role may."""
    schema = settings.quoted
    for name, statements, consequence in _OPTIONAL:
        try:
            if await link.run(f"SELECT {_should_create(settings, name)}") == [[(True,)]]:
                await _create(link, schema, statements, f"SET LOCAL lock_timeout = {TRIGGER_WAIT_MS};")
        except psycopg.Error as error:
            await link.run("ROLLBACK")
            if not isinstance(error, _RACED):
                if link.hides_wal and name == without_wal.ANY:
                    raise
                logger.warning("%s the schema %s for now: %s", consequence, schema, first_line(error))


def _lacks(settings: PostgresSettings, function: str) -> str:
    return f"to_regproc('{settings.quoted}.{function}') IS NULL"


def _should_create(settings: PostgresSettings, function: str) -> str:
    return (
        f"{_lacks(settings, function)} AND has_schema_privilege('{settings.schema}', 'CREATE') "
        f"AND has_table_privilege(to_regclass('{settings.quoted}.team'), 'TRIGGER')"
    )


async def _require_substitutes(link: PostgresConnection, settings: PostgresSettings) -> None:
    if link.hides_wal and await link.run(f"SELECT {_lacks(settings, without_wal.ANY)}") == [[(True,)]]:
        raise NotAllowed(
            f"this role cannot call the WAL functions, and the schema {settings.schema} lacks this release's "
            "substitutes for them; connect once as its owner"
        )


async def _is_ready(link: PostgresConnection, settings: PostgresSettings) -> bool:
    """Check for the usual case in one round trip: this release has already set up the schema."""
    if link.follows:
        raise EngineUnavailable(
            f"{settings.shown}: this server is a standby; specify the primary, or list all hosts"
        )
    missing = [_lacks(settings, functions.ANY), *(_should_create(settings, name) for name, _, _ in _OPTIONAL)]
    if link.hides_wal:
        missing.append(_lacks(settings, without_wal.ANY))
    try:
        server = await link.record(
            f"{_LOOK}, (SELECT format FROM {settings.quoted}.meta) = {FORMAT} "  # noqa: S608  - see Settings
            f"AND NOT ({' OR '.join(missing)}) AS ready, {ringing.are_usable(settings.quoted)} AS rings"
        )
    except psycopg.Error:  # the separate checks find the reason
        return False
    _check_server(server)
    link.rings = server["rings"]
    return bool(server["ready"])


def _check_server(server: dict[str, Any]) -> None:
    if server["version"] < VERSION_MIN:
        raise Unsupported(f"url: PostgreSQL {server['shown']} is too old; use 13 or newer")
    if server["encoding"] != "UTF8":
        raise Unsupported(f"url: the database's encoding is {server['encoding']}; use a UTF8 database")


async def _make(link: PostgresConnection, settings: PostgresSettings) -> bool:
    schema = settings.quoted
    await reject_clash(link, settings)
    ((there,), (tables,)) = await link.run(
        "SELECT count(*) FROM pg_namespace WHERE nspname = %s; SELECT to_regclass(%s)::text, to_regproc(%s)::text",
        settings.schema,
        f"{schema}.meta",
        f"{schema}.{functions.ANY}",
    )
    if tables[0] is None:
        create = "" if there[0] else f"CREATE SCHEMA {schema};"
        optional = "".join(statements for _, statements, _ in _OPTIONAL)
        await _create(link, schema, _TABLES.format(format=FORMAT) + functions.create() + optional, create)
        return False
    (rows,) = await link.run(f"SELECT format FROM {schema}.meta")  # noqa: S608  - see Settings
    if not rows:  # the tables were emptied
        await _create(link, schema, f"INSERT INTO meta (format) VALUES ({FORMAT});")  # noqa: S608
        return False
    (found,) = rows
    if found[0] != FORMAT:
        raise Unsupported(
            f"url: the schema {settings.schema} has format {found[0]}, but this version reads format "
            f"{FORMAT}; use the same version everywhere"
        )
    if tables[1] is None:
        await _create(link, schema, functions.create())  # the present functions are those of another release
    return tables[1] is not None


async def _create(link: PostgresConnection, schema: str, statements: str, before: str = "") -> None:
    """Raises psycopg.Error, also if another client was faster."""
    await link.run(f"{link.begin}; {before} SET LOCAL search_path = {schema}, pg_temp; {statements} COMMIT")
