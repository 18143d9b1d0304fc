"""Reads the state of a database connection where PEP 249 has no standard way. Nothing here contacts the server."""

from typing import Any, Final, Protocol

IDLE: Final = 0
INSIDE: Final = frozenset({1, 2, 3})
"""libpq's PGTransactionStatusType: PQTRANS_IDLE; and ACTIVE, INTRANS, INERROR."""


class SqlCursor(Protocol):
    """The part of a PEP 249 cursor that the check uses."""

    def execute(self, statement: Any, parameters: Any = ..., /) -> Any: ...

    def fetchall(self) -> list[Any]: ...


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
    if hasattr(connection, "is_in_transaction"):  # asyncpg
        return bool(connection.is_in_transaction())
    for name in ("in_transaction", "_in_transaction"):  # sqlite3, pg8000
        value = getattr(connection, name, None)
        if isinstance(value, bool):
            return value
    return None


def is_sqlite(connection: Any) -> bool:
    """Whether the connection is one of sqlite3, or of a driver with its interface."""
    return hasattr(connection.__class__, "total_changes")


def sqlstate(error: BaseException) -> str | None:
    """Return the SQLSTATE from an error of a PostgreSQL driver, or from one that wraps it, as Django's do."""
    state = getattr(error, "sqlstate", None) or getattr(error, "pgcode", None)
    if state is None and error.args and isinstance(error.args[0], dict):  # pg8000
        state = error.args[0].get("C")
    if state is None and error.__cause__ is not None:
        return sqlstate(error.__cause__)
    return state


def mysql_code(error: BaseException) -> object:
    """Return the server's error number, from where drivers, Django and SQLAlchemy keep it."""
    error = getattr(error, "orig", error)
    return getattr(error, "errno", None) or (error.args[0] if error.args else None)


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
