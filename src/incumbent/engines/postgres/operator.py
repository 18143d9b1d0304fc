"""Raises the incarnation of a PostgreSQL engine, for operators."""

from incumbent.engines.postgres import queries
from incumbent.engines.postgres.engine import prepare
from incumbent.engines.postgres.hosts import PostgresHosts
from incumbent.engines.postgres.pool import PostgresPool
from incumbent.engines.postgres.settings import PostgresSettings


async def bump(url: str) -> int:
    """Raise the incarnation: all later tokens are above all earlier ones, and all present terms end. Returns the new incarnation.

    Needed after the database was restored from a backup or its schema was dropped, while clients fail with IncarnationChanged. If the
    schema was dropped, the old incarnation is lost too: raise the new one until it is higher.
    Raises InvalidInput, EngineUnavailable, OutcomeUnknown; EngineError when the incarnation is at its limit.
    """
    hosts = PostgresHosts(PostgresSettings.parse(url))
    await prepare(hosts)
    pool, query = PostgresPool(hosts, 1), queries.bump()
    try:
        return query.read(await pool.ask(query))
    finally:
        await pool.close()
