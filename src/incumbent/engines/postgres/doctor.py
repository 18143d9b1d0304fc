"""Examines a PostgreSQL server for `incumbent doctor`: version, settings, standbys, counters."""

from typing import Any, Final

from incumbent.engines.api import TTL_MAX_S, TTL_MIN_S
from incumbent.engines.examination import Examination, Finding, Severity, lowest_limit, plain_text
from incumbent.engines.expiry import CLOCK_USE
from incumbent.engines.postgres import cleanup_sql
from incumbent.engines.postgres.comparison import compare_servers
from incumbent.engines.postgres.connection import PostgresConnection
from incumbent.engines.postgres.hosts import SHARED_POOL, PostgresHosts, short_connection
from incumbent.engines.postgres.queries import TIMELINE_MAX
from incumbent.engines.postgres.schema import VERSION_MIN, reject_clash
from incumbent.engines.postgres.settings import PostgresSettings
from incumbent.engines.postgres.standbys import CAN_COMMIT_ALONE, needs_every_standby
from incumbent.errors import InvalidInput
from incumbent.ids import TOKEN_INCARNATION_MAX

TIMELINE_HIGH: Final = TIMELINE_MAX // 2
INCARNATION_HIGH: Final = TOKEN_INCARNATION_MAX * 3 // 4
AGE_HIGH: Final = 1_600_000_000
"""Transactions since the oldest row that no VACUUM has frozen. This is PostgreSQL's vacuum_failsafe_age; at 2,144 million it refuses
writes."""
WAITS_FROM: Final = {13: 21, 14: 18, 15: 13, 16: 9, 17: 5}
"""By version, the first release in which commits wait for the synchronous standby also right after a start (release notes of
17.5: "Fix race condition in handling of synchronous_standby_names immediately after startup")."""
_WAL_FILE: Final = "SELECT pg_walfile_name(pg_current_wal_flush_lsn()) AS name"
_QUESTIONS: Final = """
SELECT current_setting('server_version') AS shown, current_setting('server_version_num')::int AS version,
       pg_is_in_recovery() AS follows, current_setting('server_encoding') AS encoding,
       current_setting('fsync') = 'on' AND current_setting('full_page_writes') = 'on' AS durable,
       current_setting('synchronous_standby_names') AS names,
       (SELECT age(datfrozenxid) FROM pg_database WHERE datname = current_database()) AS age,
       current_setting('max_connections')::int - current_setting('superuser_reserved_connections')::int
           - coalesce(current_setting('reserved_connections', true)::int, 0) AS server_limit,
       (SELECT datconnlimit FROM pg_database WHERE datname = current_database()
           AND current_setting('is_superuser') = 'off') AS database_limit,
       (SELECT rolconnlimit FROM pg_roles WHERE rolname = session_user AND NOT rolsuper) AS role_limit,
       standbys.*
FROM (SELECT count(*) AS senders, count(*) FILTER (WHERE state = 'streaming') AS streaming,
             count(*) FILTER (WHERE sync_state IN ('sync', 'quorum')) AS synchronous,
             count(*) FILTER (WHERE state IS NULL) AS hidden, coalesce(array_agg(application_name), '{}') AS connected
      FROM pg_stat_replication) AS standbys
"""


async def examine(url: str) -> Examination:
    """Changes nothing. Raises InvalidInput, EngineUnavailable, NotAllowed."""
    settings = PostgresSettings.parse(url)
    async with short_connection(PostgresHosts(settings)) as link:
        answer = await link.record(_QUESTIONS)
        findings = _judge(settings, answer, pooled=link.pooled, retired=link.retired)
        if link.plain_address:
            findings += plain_text("postgresql", [link.plain_address], "set sslmode=verify-full")
        if not answer["follows"]:
            findings += await _counters(link, settings)
    findings += await compare_servers(settings)
    members = 1 + answer["senders"]
    server = f"PostgreSQL {answer['shown']}, {members} server{'s' if members > 1 else ''}"
    limits = {
        "max_connections": answer["server_limit"],
        "the database's CONNECTION LIMIT": answer["database_limit"] or 0,
        "the role's CONNECTION LIMIT": answer["role_limit"] or 0,
    }
    return Examination(
        server=server,
        ttl_min_s=TTL_MIN_S,
        ttl_max_s=TTL_MAX_S,
        clock=CLOCK_USE,
        findings=tuple(findings),
        connection_limit=None if link.pooled else lowest_limit(limits),  # a pool has limits of its own
    )


def _judge(
    settings: PostgresSettings, answer: dict[str, Any], *, pooled: bool, retired: bool = False
) -> list[Finding]:
    found: list[Finding] = []

    def say(severity: Severity, code: str, words: str, *, unless: bool) -> None:
        if not unless:
            found.append(Finding(severity, code, words))

    version, synchronous = answer["version"], settings.standby == "synchronous"
    say(
        Severity.FAULT, "postgresql-old", f"PostgreSQL {answer['shown']} is not supported; use 13 or newer",
        unless=version >= VERSION_MIN,
    )  # fmt: skip
    major, minor = divmod(version, 10000)
    say(
        Severity.FAULT, "postgresql-unsafe-start",
        f"just after it starts, PostgreSQL {answer['shown']} can acknowledge commits that no standby has; "
f"use {major}.{WAITS_FROM.get(major)} or newer",
        unless=not synchronous or minor >= WAITS_FROM.get(major, 0),
    )  # fmt: skip
    say(
        Severity.FAULT, "postgresql-standby", "this server is a standby; specify the primary, or list all hosts",
        unless=not answer["follows"],
    )  # fmt: skip
    say(
        Severity.FAULT, "postgresql-read-only",
        "default_transaction_read_only is on for this server or database, so nobody can lead; connect to "
"the server that replaced it",
        unless=not retired,
    )  # fmt: skip
    say(
        Severity.FAULT, "postgresql-fsync-off",
        "fsync or full_page_writes is off, so a power failure can lose or corrupt acknowledged writes; turn both on",
        unless=answer["durable"],
    )  # fmt: skip
    say(
        Severity.FAULT, "postgresql-encoding", f"the database's encoding is {answer['encoding']}; use a UTF8 database",
        unless=answer["encoding"] == "UTF8",
    )  # fmt: skip
    say(
        Severity.WARNING, "postgresql-hidden-standbys",
        "this role cannot see whether the standbys are synchronous; GRANT pg_read_all_stats to it, or use "
"another role",
        unless=not answer["hidden"],
    )  # fmt: skip
    say(
        Severity.FAULT, "postgresql-no-synchronous-standby",
        "the URL has standby=synchronous, but no standby is synchronous, so commits either reach only one "
"disk or block; check the standbys and synchronous_standby_names",
        unless=not synchronous or (answer["names"] and answer["synchronous"] + answer["hidden"] > 0),
    )  # fmt: skip
    say(
        Severity.WARNING, "postgresql-spare-standby", CAN_COMMIT_ALONE,
        unless=not synchronous or not answer["names"] or settings.old_primary == "stopped"
        or needs_every_standby(answer["names"], answer["connected"]),
    )  # fmt: skip
    say(
        Severity.WARNING, "postgresql-asynchronous-standby",
        "a standby is asynchronous, so promoting it can lose acknowledged writes; list it in "
"synchronous_standby_names, or accept the risk by adding standby=asynchronous to the URL",
        unless=settings.standby != "none" or answer["streaming"] <= answer["synchronous"],
    )  # fmt: skip
    say(
        Severity.FAULT, "postgresql-vacuum",
        f"the oldest row is {answer['age']:,} transactions old, and writes stop before 2,147,483,648: "
        "VACUUM the database, and remove what blocks VACUUM (old transactions, replication slots)",
        unless=answer["age"] < AGE_HIGH,
    )  # fmt: skip
    say(
        Severity.INFO, "postgresql-pooled",
        f"behind a connection pool: changes are noticed within poll={settings.poll_s} s; {SHARED_POOL}",
        unless=not pooled,
    )  # fmt: skip
    return found


async def _counters(link: PostgresConnection, settings: PostgresSettings) -> list[Finding]:
    """Findings about the counters that tokens are made of, as far as this role may read them."""
    found = list[Finding]()
    if link.hides_wal:
        words = (
            "this role cannot call pg_current_wal_flush_lsn() or pg_walfile_name(), so a restore or a failover that "
            "loses writes can repeat tokens; run `incumbent engine bump URL --above TOKEN` after one, before clients reconnect"
        )
        found.append(Finding(Severity.WARNING, "postgresql-hidden-wal", words))
    elif (timeline := int((await link.record(_WAL_FILE))["name"][:8], 16)) >= TIMELINE_HIGH:
        words = f"timeline {timeline} of at most {TIMELINE_MAX}"
        found.append(Finding(Severity.WARNING, "postgresql-timeline-high", words))
    try:
        await reject_clash(link, settings)
    except InvalidInput as error:
        return [*found, Finding(Severity.FAULT, "postgresql-name-clash", f"{error.problem}; {error.fix}")]
    there = (
        "SELECT count(*) AS tables FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace WHERE nspname = %s AND relname = 'meta'"
        " AND has_schema_privilege(n.oid, 'USAGE') AND has_table_privilege(c.oid, 'SELECT')"
    )
    if (await link.record(there, settings.schema))["tables"]:
        meta = await link.record(f"SELECT incarnation FROM {settings.quoted}.meta")  # noqa: S608  - see Settings
        if meta["incarnation"] >= INCARNATION_HIGH:
            words = (
                f"the incarnation is {meta['incarnation']} of at most {TOKEN_INCARNATION_MAX}, and rises "
                "with each move to another server; plan a move to another schema, with new fence names for "
                "your resources"
            )
            found.append(Finding(Severity.WARNING, "postgresql-incarnation-high", words))
        question = f"SET LOCAL search_path = {settings.quoted}, pg_temp; SELECT {cleanup_sql.CAN_SWEEP}"
        if await link.run(question) != [[(True,)]]:
            words = (
                "this role cannot delete the rows of unused lock names; connect once as the schema's owner, and "
                f"GRANT DELETE ON {settings.quoted}.team to this role"
            )
            found.append(Finding(Severity.WARNING, "postgresql-names-stay", words))
    return found
