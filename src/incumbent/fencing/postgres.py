"""A fence for PostgreSQL, which rejects a former leader's writes with one statement in their transaction.

It works with any PEP 249 driver, such as psycopg. The highest accepted token is stored in the protected
database, so it is as durable as the data, shared by all clients, and included in failovers and backups.
"""

from collections.abc import Mapping
from contextlib import closing
from typing import Any, Final

from incumbent.errors import EngineUnavailable, InvalidInput, OutcomeUnknown
from incumbent.fencing.drivers import (
    INSIDE,
    SqlCursor,
    is_in_transaction,
    is_pipelined,
    libpq_status,
    sqlstate,
    unwrapped,
    was_closed,
)
from incumbent.fencing.limits import MAX_IDLE_S, PostgresLimits
from incumbent.fencing.refusals import OnRefused
from incumbent.fencing.server import ServerFence
from incumbent.fencing.sql import TABLE, Check, ParamStyle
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
            disconnects the writer, so that a paused or lost one can't block its successor. The default is
            20 seconds, and None sets no limit.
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
        max_idle_s: float | None = MAX_IDLE_S,
        on_refused: OnRefused | None = None,
    ) -> None:
        check = Check(name, paramstyle=paramstyle, table=table, on_refused=on_refused)
        super().__init__(check, connection, table, wait_s, max_idle_s)
        self._statements = check
        self._limits = PostgresLimits()
        self._transaction_id: int | None = None  # of the current transaction, once it has the check

    def create_table(self) -> None:
        """Create the table if it does not exist. Raises EngineUnavailable."""
        try:
            super().create_table()
        except EngineUnavailable as error:
            if sqlstate(error) not in DUPLICATES:
                raise

    def check(self, cursor: SqlCursor, token: int, holder: str = "") -> None:
        """Check the token in the cursor's current transaction. Call this before you write, and roll back if
        it raises.

        The fence is committed or rolled back together with your writes, so don't roll back to a savepoint
        from before the check. Other writers wait for your transaction, up to their ``lock_timeout``. A
        rollback also undoes the database's count of rejected writes, but `refusals` keeps its own.

        Driver errors propagate. In particular, you get a serialization failure (40001) if your transaction's
        snapshot is older than a newer leader's write.

        Raises:
            StaleToken: The fence has seen a newer leader.
            InvalidInput: An argument is invalid, or there is no transaction.
        """
        self._limits.apply(cursor, self._max_idle_s)
        self._statements.verify(cursor, token, holder)

    def _untouched(self, error: Exception) -> EngineUnavailable | InvalidInput:
        state = sqlstate(error)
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
        return sqlstate(error) == READ_ONLY

    def _start_on_server(self) -> Any:
        self._transaction_id = None
        with closing(self._connection.cursor()) as cursor:  # only now does Django connect, and set autocommit
            if self._has_callers_transaction():
                raise self._in_transaction()
            if self._autocommit:
                cursor.execute("begin")
            # Without autocommit, the driver sends BEGIN before this statement.
            self._limits.apply(cursor, self._max_idle_s, self._wait_s)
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
            if sqlstate(error) != IN_FAILED_TRANSACTION:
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
            state = sqlstate(error)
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


def _said(error: Exception) -> str:
    if sqlstate(error) not in PREPARED:
        return str(error)
    return (
        f"{error}; transaction pooling loses prepared statements: connect with prepare_threshold=None, or "
        "use PgBouncer 1.22 or newer"
    )
