"""A fence for PostgreSQL, which rejects a former leader's writes with one statement in their transaction.

It works with any PEP 249 driver, such as psycopg. The highest accepted token is stored in the protected
database, so it is as durable as the data, shared by all clients, and included in failovers and backups.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from contextlib import closing
from typing import Any, Final

from incumbent.errors import EngineUnavailable, InvalidInput, OutcomeUnknown
from incumbent.fencing.drivers import (
    INSIDE,
    is_in_transaction,
    is_pipelined,
    libpq_status,
    unwrapped,
    was_closed,
)
from incumbent.fencing.refusals import OnRefused
from incumbent.fencing.server import ServerFence
from incumbent.fencing.sql import TABLE, Check, ParamStyle, SqlCursor, warn_outside_transaction
from incumbent.fencing.turn import WAIT_S

UNDEFINED_TABLE: Final = "42P01"
DUPLICATES: Final = frozenset({"42P07", "42710", "23505"})
"""duplicate_table, duplicate_object, unique_violation of the catalogue: another client created the table at the same time."""
LOCK_NOT_AVAILABLE: Final = "55P03"
PREPARED: Final = frozenset({"42P05", "26000"})
"""duplicate_prepared_statement, invalid_sql_statement_name: a connection pool moved the client to another server connection."""
IN_FAILED_TRANSACTION: Final = "25P02"
READ_ONLY: Final = "25006"
INTEGRITY: Final = "23"
"""The class (the first two characters) of a violated constraint."""
ROLLED_BACK: Final = frozenset({"40000", "40001", "40002", "40P01", "25P03"})
"""A commit that fails with one of these wrote nothing: a conflict, a deadlock, or the limit for an idle transaction."""
KEEPALIVE: Final = {"tcp_keepalives_idle": 30, "tcp_keepalives_interval": 10, "tcp_keepalives_count": 3}
"""The server drops a lost host after a minute. The kernel of a slow writer still responds to these probes."""
IDLE_LIMITS: Final = ("idle_in_transaction_session_timeout", "tcp_user_timeout")
"""These also disconnect a writer that is only slow to send its next statement, or to read a large result."""
_ENDINGS: Final = "a commit or a rollback"


class Fence(ServerFence):
    """Protects a PostgreSQL database from the former leaders of one election.

    Use `write` to start a fenced transaction, or `check` inside a transaction of your own. The fence's table
    must exist: call `create_table`, or add the SQL in `schema` to your migrations. Threads can share the
    fence if they can share the connection.

    Args:
        connection: A PEP 249 connection, with or without autocommit, that you close yourself. You can also
            pass a function that opens one. The fence then connects again after a lost connection, a switchover
            or a fork, and you must call `close`.
        name: The election's name.
        paramstyle: The driver's parameter style: ``"format"`` (psycopg), ``"pyformat"``, ``"qmark"``,
            ``"named"`` or ``"dollar"``.
        table: The table that stores the tokens. The default is ``incumbent_fence``.
        wait_s: How long a write waits for another writer's transaction, or for any other lock in its block.
            The default is 5 seconds.
        max_idle_s: The longest pause between the statements of a fenced transaction. The server then
            disconnects the writer, so that a lost host can't block its successor. The default is no limit.
        on_refused: A function to call for each rejected write.

    Raises:
        InvalidInput: An argument is invalid.
    """

    def __init__(
        self,
        connection: Any,
        name: str,
        *,
        paramstyle: ParamStyle = "format",
        table: str = TABLE,
        wait_s: float = WAIT_S,
        max_idle_s: float | None = None,
        on_refused: OnRefused | None = None,
    ) -> None:
        check = Check(name, paramstyle=paramstyle, table=table, on_refused=on_refused)
        super().__init__(check, connection, table, wait_s, max_idle_s)
        self._statements = check
        self._has_set_config: bool | None = None
        self._transaction_id: int | None = None  # of the current transaction, once it has the check

    def create_table(self) -> None:
        """Create the table if it does not exist. Raises EngineUnavailable."""
        try:
            super().create_table()
        except EngineUnavailable as error:
            if _state(error) not in DUPLICATES:
                raise

    def check(self, cursor: SqlCursor, token: int, holder: str = "") -> None:
        """Check the token in the cursor's current transaction. Call this before you write, and roll back if
        it raises.

        The fence is committed or rolled back together with your writes, so don't roll back to a savepoint
        from before the check. Other writers wait for your transaction, up to their ``lock_timeout``. A
        rollback also undoes the database's count of rejected writes, but `refusals` keeps its own.

        Driver errors propagate. In particular, you get a serialization failure (40001) if your transaction's
        snapshot is older than a newer leader's write. Outside a transaction, this emits a `RuntimeWarning`.

        Raises:
            StaleToken: The fence has seen a newer leader.
            InvalidInput: An argument is invalid.
        """
        self._set_limits(cursor)
        self._statements.read(self._statements.ask(cursor, token, holder), token, holder)
        warn_outside_transaction(cursor)

    def _set_limits(self, cursor: SqlCursor, **timeouts_ms: int) -> None:
        if self._max_idle_s is not None:
            timeouts_ms |= dict.fromkeys(IDLE_LIMITS, math.ceil(self._max_idle_s * 1000))
        if self._has_set_config is None:
            cursor.execute("select 1 where has_function_privilege('set_config(text,text,bool)', 'execute')")
            self._has_set_config = bool(cursor.fetchall())
        if self._has_set_config:
            cursor.execute(_limits(timeouts_ms))
            cursor.fetchall()  # in a pipeline, psycopg 3.1 would return this row as the check's
        else:
            for name, ms in timeouts_ms.items():
                cursor.execute(f"set local {name} = {ms}")

    def _untouched(self, error: Exception) -> EngineUnavailable | InvalidInput:
        state = _state(error)
        if state == UNDEFINED_TABLE:
            return self._no_table()
        if state == LOCK_NOT_AVAILABLE:
            return EngineUnavailable(
                f"{self.name}: another writer did not end its transaction in {self._wait_s} s; is that process stopped? "
                "pg_stat_activity shows it as idle in transaction, and max_idle_s= limits that time"
            )
        return self._unavailable(error)

    def _unavailable(self, error: Exception) -> EngineUnavailable:
        return EngineUnavailable(f"{self.name}: the database is not available: {_said(error)}")

    def _is_read_only(self, error: Exception) -> bool:
        return _state(error) == READ_ONLY

    def _start_on_server(self) -> Any:
        self._transaction_id = None
        with closing(self._connection.cursor()) as cursor:  # only now does Django connect, and set autocommit
            if self._has_callers_transaction():
                raise self._in_transaction()
            if self._autocommit:
                cursor.execute("begin")
            # Without autocommit, the driver sends BEGIN before this statement.
            self._set_limits(cursor, lock_timeout=max(1, round(self._wait_s * 1000)))
        return self._connection.cursor()

    def _has_callers_transaction(self) -> bool:
        connection = self._connection
        if libpq_status(connection) in INSIDE or getattr(connection, "in_atomic_block", False):
            return True
        # With pg8000 or a wrapper, programs rely on continuing a transaction that has only read.
        return bool(is_in_transaction(unwrapped(connection))) and self._current_id() is not None

    def _run_check(self, cursor: Any, token: int, holder: str) -> Any:
        """The check also returns the id of its transaction, which costs no round trip."""
        check = self._statements
        cursor.execute(f"{check.text}, txid_current() as transaction_id", check.parameters(token, holder))
        (row,) = cursor.fetchall()
        self._transaction_id = int(_last_column(row))
        return row

    def _check_still_open(self) -> None:
        """After a commit or rollback, most drivers silently begin another transaction.

        The statement also finds a failed transaction, whose COMMIT would roll back without an error.
        """
        if was_closed(self._connection):
            raise self._ended_early("a closed connection, as at the end of `with connection:`")
        if is_in_transaction(unwrapped(self._connection)) is False:
            raise self._ended_early(_ENDINGS)
        try:
            current_id = self._current_id()
        except self._error as error:
            if _state(error) != IN_FAILED_TRANSACTION:
                raise EngineUnavailable(
                    f"{self.name}: the connection was lost before the commit: {_said(error)}"
                ) from error
            if self._outcome() == "committed":
                raise self._ended_early(_ENDINGS) from error
            raise InvalidInput(
                "block", "ignored a database error, so nothing was written",
                "let the error propagate from the block, or roll back to a savepoint",
            ) from error  # fmt: skip
        if current_id != self._transaction_id:
            raise self._ended_early(_ENDINGS)

    def _commit(self) -> None:
        try:
            self._end("commit")
        except self._error as error:
            state = _state(error)
            if state in ROLLED_BACK:
                raise EngineUnavailable(f"{self.name}: the transaction was rolled back: {error}") from error
            if state and (state.startswith(INTEGRITY) or self._outcome() == "aborted"):
                raise  # a deferred constraint or trigger of the caller's tables failed
            self._source.close()
            raise OutcomeUnknown(
                f"{self.name}: the commit was sent, but no response arrived: {error}"
            ) from error

    def _current_id(self) -> int | None:
        """Return the id of the current transaction, which has none until it writes."""
        value = self._select("txid_current_if_assigned()")
        return None if value is None else int(value)

    def _outcome(self) -> object:
        """After an error, ask the server what became of the checked transaction: "committed", "aborted" or None."""
        if self._transaction_id is None:
            return None
        try:
            self._end("rollback")
            return self._select(f"txid_status({self._transaction_id})")
        except self._error:
            return None

    def _select(self, expression: str) -> Any:
        with closing(self._connection.cursor()) as cursor:
            cursor.execute(f"select {expression}")
            (row,) = cursor.fetchall()
        return _last_column(row)

    def _end(self, how: str) -> None:
        if not self._autocommit:
            getattr(self._connection, how)()
        elif is_pipelined(self._connection):
            with self._connection.pipeline():  # its end waits for the response
                self._execute(how)
        else:
            self._execute(how)

    @property
    def _autocommit(self) -> bool:
        return bool(getattr(self._connection, "autocommit", False))


def _last_column(row: Any) -> Any:
    values = list(row.values()) if isinstance(row, Mapping) else row
    return values[-1]


def _limits(timeouts_ms: dict[str, int]) -> str:
    """The statement that limits how long a lost writer keeps the fence's row. Stricter keepalive settings stay."""
    calls = [
        f"case when current_setting('{name}', true)::int > {most} "
        f"then set_config('{name}', '{most}', true) end as {name}"
        for name, most in KEEPALIVE.items()
    ]
    calls += [f"set_config('{name}', '{ms}', true) as {name}" for name, ms in timeouts_ms.items()]
    return f"select {', '.join(calls)}"


def _said(error: Exception) -> str:
    if _state(error) not in PREPARED:
        return str(error)
    return (
        f"{error}; transaction pooling loses prepared statements: connect with prepare_threshold=None, or "
        "use PgBouncer 1.22 or newer"
    )


def _state(error: BaseException) -> str | None:
    """Return the SQLSTATE from an error of psycopg, psycopg2 or pg8000, or from one that wraps it, as Django's do."""
    state = getattr(error, "sqlstate", None) or getattr(error, "pgcode", None)
    if state is None and error.args and isinstance(error.args[0], dict):
        state = error.args[0].get("C")
    if state is None and error.__cause__ is not None:
        return _state(error.__cause__)
    return state
