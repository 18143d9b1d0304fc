"""The engine for PostgreSQL: rows of one schema, in ordinary transactions.

    postgresql://user:password@host:5432/database?schema=incumbent&sslmode=verify-full

It uses no advisory locks and no sequences, which connection pools and failovers lose. A client ends a session when it has
seen the session's renewal counter unchanged for a whole TTL: see `engines.expiry`.
"""

from incumbent.engines.api import Engine
from incumbent.engines.postgres.settings import OPTIONS, PostgresSettings
from incumbent.system.requirements import require
lazy from incumbent.engines.postgres.engine import PostgresEngine

__all__ = ["OPTIONS", "check_driver", "connect", "open_engine", "read_settings"]

read_settings = PostgresSettings.parse


async def connect(url: str) -> Engine:
    """Open the engine. Creates the schema if it is missing.

    Raises InvalidInput for a wrong URL; Unsupported if the client library is missing, the database is not in UTF-8, or the URL says
    standby=synchronous and there is no synchronous standby; NotAllowed, EngineUnavailable.
    """
    return await open_engine(read_settings(url))


async def look(url: str) -> Engine:
    """As `connect`, but create nothing. Raises NeverUsed if the schema is missing."""
    return await open_engine(read_settings(url), look=True)


async def open_engine(settings: PostgresSettings, *, look: bool = False) -> Engine:
    check_driver(settings)
    return await PostgresEngine.open(settings, look=look)


def check_driver(_: PostgresSettings) -> None:
    note = "Django then uses it instead of psycopg2"
    require("psycopg", "psycopg[binary]", "3.2", needed_by="postgresql://", note=note)
