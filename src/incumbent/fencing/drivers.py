"""Reads the state of a database connection where PEP 249 has no standard way. Nothing here contacts the server."""

from __future__ import annotations

from typing import Any, Final

IDLE: Final = 0
INSIDE: Final = frozenset({1, 2, 3})
"""libpq's PGTransactionStatusType: PQTRANS_IDLE; and ACTIVE, INTRANS, INERROR."""


def connection_of(cursor: Any) -> Any:
    """Return the cursor's connection, or None."""
    if hasattr(cursor, "_c"):  # pg8000 warns about the standard attribute
        return cursor._c  # noqa: SLF001
    return getattr(cursor, "connection", None)


def unwrapped(connection: Any) -> Any:
    """Return the driver's connection inside one of SQLAlchemy's pool or of Django. It is None while that is closed."""
    if hasattr(connection, "dbapi_connection"):
        return connection.dbapi_connection
    if hasattr(connection, "ensure_connection"):
        return connection.connection
    return connection


def behind_proxy(connection: Any) -> Any:
    """Return what a proxy stands for in this thread. `django.db.connection` is another connection in each thread."""
    return getattr(connection.cursor, "__self__", connection)


def pool_of(connect: object) -> object:
    """Return the current pool of SQLAlchemy's `engine.raw_connection`, and None for another function."""
    engine: Any = getattr(connect, "__self__", None)
    return engine.pool if hasattr(engine, "raw_connection") else None


def libpq_status(connection: Any) -> int | None:
    """Return the state of the transaction with psycopg 2 or 3, and otherwise None."""
    return getattr(getattr(connection, "info", None), "transaction_status", None)


def is_pipelined(connection: Any) -> bool:
    """Whether psycopg 3 sends statements without waiting. Their errors and the transaction's state then arrive later."""
    return bool(getattr(getattr(connection, "info", None), "pipeline_status", None))


def is_in_transaction(connection: Any) -> bool | None:
    """Return None if the driver doesn't tell."""
    status = libpq_status(connection)
    if status == IDLE:
        return None if is_pipelined(connection) else False
    if status in INSIDE:
        return True
    for name in ("in_transaction", "_in_transaction"):  # sqlite3, pg8000
        value = getattr(connection, name, None)
        if isinstance(value, bool):
            return value
    return None


def was_closed(connection: Any) -> bool:
    """Whether the program may have closed the connection, as opposed to the server or the network."""
    driver = unwrapped(connection)
    if driver is None:
        return True
    if hasattr(driver, "broken"):  # psycopg 3
        return bool(driver.closed and not driver.broken)
    if hasattr(driver, "open"):  # PyMySQL, mysqlclient
        return not driver.open
    return getattr(driver, "closed", None) == 1  # psycopg2 has 2 for a lost connection
