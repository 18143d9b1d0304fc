"""A fence for MySQL and MariaDB, which rejects a former leader's writes inside their own transaction.

It works with any PEP 249 driver, such as mysqlclient, PyMySQL and MySQL Connector/Python. The highest accepted token
is stored in the protected database, in an InnoDB table.
"""

# ruff: noqa: S608 - the table's name is validated, and other values are numbers or hexadecimal literals

from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any, Final

from incumbent.errors import EngineUnavailable, IncumbentError, NotAllowed, OutcomeUnknown
from incumbent.fencing.drivers import SqlCursor, mysql_code, was_closed
from incumbent.fencing.held_row import reject_held
from incumbent.fencing.limits import MAX_IDLE_S, mysql_limits
from incumbent.fencing.refusals import OnRefused, Refusals
from incumbent.fencing.rule import HOLDER_BYTES_MAX, KEY_BYTES_MAX, check_holder, check_token, key_of
from incumbent.fencing.server import ServerFence
from incumbent.fencing.sql import TABLE, check_table, outside_transaction, seen_in
from incumbent.fencing.turn import WAIT_S

DENIED: Final = (1044, 1045, 1142, 1143)
NO_TABLE: Final = 1146
LOCK_TIMEOUT: Final = 1205
NO_SAVEPOINT: Final = 1305
IN_TRANSACTION: Final = 1568
READ_ONLY: Final = (1290, 1792, 1836)
"""The server has `read_only`, the session is read-only, or InnoDB is."""
ROLLED_BACK: Final = (LOCK_TIMEOUT, 1213, 3101, *READ_ONLY)
"""A commit that fails with one of these wrote nothing. 1213 is a deadlock or Galera's conflict, 3101 that of Group Replication."""
_ENDINGS: Final = "a commit, a rollback, a statement such as CREATE TABLE, or an ignored deadlock"
_COLUMNS: Final = ("token", "holder", "refused", "autocommit")


class Check:
    """Builds the SQL that checks a token on MySQL, and interprets its result. It has no connection of its own.

    With a PEP 249 cursor, call `run`. Otherwise execute both `statements`, and pass the row of the second to `read`.
    Neither limits idle time, because MySQL's setting would outlast the transaction. For SQLAlchemy, use
    `incumbent.fencing.sqlalchemy`.

    Args:
        name: The election's name.
        table: The table that stores the tokens, optionally with a database. The default is ``incumbent_fence``.
        on_refused: A function to call for each rejected write.

    Attributes:
        schema: The statement that creates the table.

    Raises:
        InvalidInput: An argument is invalid.
    """

    def __init__(self, name: str, *, table: str = TABLE, on_refused: OnRefused | None = None) -> None:
        self.name = name
        self.refusals = Refusals(name, on_refused)
        self._table = ".".join(f"`{part}`" for part in check_table(table).split("."))
        self._key = _literal(key_of(name))
        # This table is stored data since release 0.4.0, so later releases must work with it.
        self.schema: Final = (
            f"create table if not exists {self._table} (name varbinary({KEY_BYTES_MAX}) not null primary key, "
            f"token bigint not null, holder varbinary({HOLDER_BYTES_MAX}) not null, refused bigint not null, "
            "checks bigint not null) engine=InnoDB row_format=dynamic"
        )
        self._select = (
            "select token, hex(holder) as holder, refused, @@autocommit + 0 as autocommit "
            f"from {self._table} where name = {self._key}"
        )

    def statements(self, token: int, holder: str = "") -> tuple[str, str]:
        """Return the two statements of the check. They have no parameters.

        Raises:
            InvalidInput: The token or holder is invalid.
        """
        reject_held(self.name)
        check_token(token)
        mine = _literal(check_holder(holder))
        accepted = f"token < {token}" + (
            f" or token = {token} and (length(holder) = 0 or holder = {mine})"
            if holder
            else f" or token = {token}"
        )
        # No assignment reads a column that an earlier one sets, so the SQL mode doesn't matter.
        # The row changes with every check, because Galera only detects conflicts between changes.
        upsert = (
            f"insert into {self._table} (name, token, holder, refused, checks) values ({self._key}, {token}, {mine}, 0, 1) "
            f"on duplicate key update checks = checks + 1, refused = refused + if({accepted}, 0, 1), "
            f"holder = if(token < {token} or token = {token} and length(holder) = 0, {mine}, holder), "
            f"token = greatest(token, {token})"
        )
        return upsert, f"{self._select} for update"

    def read(self, row: Any, token: int, holder: str = "") -> None:
        """Check the row that the second statement returned.

        Unlike `run`, this can't tell whether there is a transaction, or whether it has an old snapshot.

        Raises:
            StaleToken: The fence has seen a newer leader. Roll back, so that nothing is written.
        """
        self._reject_stale(_values(row), token, holder)

    def run(self, cursor: SqlCursor, token: int, holder: str = "") -> None:
        """Check the token in the cursor's current transaction.

        Call this before you read or write, and roll back if it raises. Driver errors propagate. At REPEATABLE
        READ, the check fixes the transaction's snapshot, as any query does.

        Raises:
            StaleToken: The fence has seen a newer leader.
            InvalidInput: The token or holder is invalid, or there is no transaction.
            EngineUnavailable: An earlier query has fixed a snapshot that lacks another fenced transaction.
        """
        statements = self.statements(token, holder)
        is_current = self._has_current_snapshot(cursor)
        values = _row_of(cursor, statements)
        self._reject_stale(values, token, holder)
        *_, autocommit = values
        if autocommit:
            _require_transaction(cursor)
        if not is_current:
            raise EngineUnavailable(
                f"{self.name}: this transaction read before its check, so it doesn't see the writes of a "
                "transaction that was committed in between; roll back, and check before the first query"
            )

    def _has_current_snapshot(self, cursor: SqlCursor) -> bool:
        """Lock the fence's row, and compare it with its version in the snapshot. Every check changes the row."""
        # This leaves an existing row unchanged, since a transaction always sees its own changes. FOR UPDATE would lock
        # the gap of a missing row, and the first checks of two names would deadlock.
        cursor.execute(
            f"insert into {self._table} (name, token, holder, refused, checks) values ({self._key}, 0, X'', 0, 0) "
            "on duplicate key update checks = checks"
        )
        select = f"select checks from {self._table} where name = {self._key}"
        cursor.execute(f"{select} for update")
        latest = list(cursor.fetchall())
        cursor.execute(select)
        return list(cursor.fetchall()) == latest

    def ask(self, cursor: SqlCursor, token: int, holder: str = "") -> tuple[int, str, int, int]:
        """Execute the check and return its row, so that the caller can commit the count of a refusal."""
        return _row_of(cursor, self.statements(token, holder))

    def state(self, cursor: SqlCursor) -> tuple[int, str, int, int] | None:
        """Return the fence's row, or None."""
        cursor.execute(self._select)
        return next(map(_values, cursor.fetchall()), None)

    def _reject_stale(self, values: tuple[int, str, int, int], token: int, holder: str) -> None:
        if (seen := seen_in(values)).refuses(token, holder):
            raise self.refusals.refuse(token, holder, seen)


class Fence(ServerFence):
    """Protects a MySQL or MariaDB database from the former leaders of one election.

    Use `write` to start a fenced transaction, or `check` inside a transaction of your own. The fence's table
    must exist: call `create_table`, or add the SQL in `schema` to your migrations. Threads can share the
    fence if they can share the connection. A wrong password or a missing privilege raises `NotAllowed`. If the fence
    can't roll back or restore the connection's settings, it closes the connection, even one that you passed.

    Args:
        connection: A PEP 249 connection, with or without autocommit, that you close yourself. You can also
            pass a function that opens one. The fence then connects again after a lost connection, a switchover
            or a fork, and you must call `close`.
        name: The election's name.
        table: The table that stores the tokens. The default is ``incumbent_fence``.
        wait_s: How long a write waits for another writer's transaction, or for any other lock in its
            block. The server rounds it up to whole seconds. The default is 5 seconds.
        max_idle_s: The longest pause between the statements of a `write` block. The server then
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
        table: str = TABLE,
        wait_s: float = WAIT_S,
        max_idle_s: float | None = MAX_IDLE_S,
        on_refused: OnRefused | None = None,
    ) -> None:
        super().__init__(
            Check(name, table=table, on_refused=on_refused), connection, table, wait_s, max_idle_s
        )
        self._restore = ""  # the statement that restores the connection's settings

    def check(self, cursor: SqlCursor, token: int, holder: str = "") -> None:
        """Check the token in the cursor's current transaction. Call this before you read or write, and roll back
        if it raises.

        Other writers wait for your transaction, up to their ``innodb_lock_wait_timeout``. Driver errors propagate.
        With MariaDB's ``innodb_snapshot_isolation``, a check after a read can fail with error 1020.
        ``max_idle_s`` doesn't apply, because MySQL's setting would outlast your transaction.

        Raises:
            StaleToken: The fence has seen a newer leader.
            InvalidInput: An argument is invalid, or there is no transaction.
            EngineUnavailable: An earlier query has fixed a snapshot that lacks another fenced transaction.
        """
        self._check.run(cursor, token, holder)

    def _execute(self, statement: str) -> Any:
        # Connector/Python rejects statements while rows are unread.
        if getattr(self._connection, "unread_result", False):
            self._connection.consume_results()
        return super()._execute(statement)

    def _start_on_server(self) -> Any:
        try:
            self._execute("set transaction read write")  # BEGIN would silently commit an open transaction
        except self._error as error:
            if mysql_code(error) == IN_TRANSACTION:
                raise self._in_transaction() from error
            raise
        # After a deadlock, the server rolls back. With autocommit, the rest of the block would be committed unfenced.
        settings = {"autocommit": 0} | mysql_limits(self._max_idle_s, self._wait_s)
        self._restore = statement_to_restore(settings, self._execute)
        self._execute(statement_to_set(settings))
        self._execute("savepoint incumbent_fence")
        return self._connection.cursor()

    def _finish(self, cursor: Any) -> None:
        with suppress(self._error):  # the block may have closed it
            cursor.close()  # unread rows would block the connection

    def _check_still_open(self) -> None:
        if was_closed(self._connection):
            raise self._ended_early("a closed connection")
        try:
            self._execute("release savepoint incumbent_fence")
        except self._error as error:
            if mysql_code(error) == NO_SAVEPOINT:
                raise self._ended_early(_ENDINGS) from error
            raise EngineUnavailable(
                f"{self.name}: the transaction was lost before the commit: {error}"
            ) from error

    def _commit(self) -> None:
        try:
            self._end("commit")
        except self._error as error:
            if mysql_code(error) in ROLLED_BACK:
                raise EngineUnavailable(f"{self.name}: the transaction was rolled back: {error}") from error
            raise OutcomeUnknown(f"{self.name}: the commit was sent, but not confirmed: {error}") from error

    def _end(self, how: str) -> None:
        """The settings are restored only afterwards, because turning autocommit on commits."""
        try:
            self._execute(f"{how} and no chain no release")
        except self._error:
            if how == "rollback":
                self._give_up()
            raise
        try:
            self._execute(self._restore)
        except self._error:  # the outcome of the transaction is known all the same
            self._give_up()

    def _give_up(self) -> None:
        """Close even the caller's connection. Left without autocommit, it would silently lose later writes."""
        with suppress(self._error):
            self._connection.close()
        self._source.close()

    def _is_read_only(self, error: Exception) -> bool:
        return mysql_code(error) in READ_ONLY

    def _unavailable(self, error: Exception) -> IncumbentError:
        if mysql_code(error) in DENIED:
            return NotAllowed(
                f"{self.name}: {error}; the fence needs SELECT, INSERT and UPDATE on {self._table}"
            )
        return super()._unavailable(error)

    def _untouched(self, error: Exception) -> IncumbentError:
        if mysql_code(error) == NO_TABLE:
            return self._no_table()
        if mysql_code(error) == LOCK_TIMEOUT:
            return EngineUnavailable(
                f"{self.name}: another writer did not end its transaction in {self._wait_s} s; is that process paused? "
                "information_schema.innodb_trx shows it, and max_idle_s= limits that time"
            )
        return self._unavailable(error)


def statement_to_set(settings: Mapping[str, int]) -> str:
    return "set " + ", ".join(f"{name} = {value:d}" for name, value in settings.items())


def statement_to_restore(settings: Mapping[str, int], query: Callable[[str], Any]) -> str:
    """Return the statement that gives these variables their current values. `query` returns a statement's rows."""
    (row,) = query("select " + ", ".join(f"@@{name} + 0 as {name}" for name in settings))
    values = row.values() if isinstance(row, Mapping) else row
    return statement_to_set(dict(zip(settings, map(int, values), strict=True)))


def _row_of(cursor: SqlCursor, statements: tuple[str, str]) -> tuple[int, str, int, int]:
    for statement in statements:
        cursor.execute(statement)
    return _values(cursor.fetchall()[0])


def _require_transaction(cursor: SqlCursor) -> None:
    """With autocommit, only BEGIN starts a transaction, and without one, a savepoint doesn't last."""
    cursor.execute("savepoint incumbent_check")
    try:
        cursor.execute("release savepoint incumbent_check")
    except Exception as error:
        if mysql_code(error) != NO_SAVEPOINT:
            raise
        raise outside_transaction("cursor") from error


def _literal(text: str) -> str:
    return f"X'{text.encode().hex()}'"


def _values(row: Any) -> tuple[int, str, int, int]:
    """Drivers return sequences or mappings, with text or bytes."""
    token, holder, refused, autocommit = (row[name] for name in _COLUMNS) if isinstance(row, Mapping) else row
    digits = holder if isinstance(holder, str) else bytes(holder).decode()
    return int(token), bytes.fromhex(digits).decode(), int(refused), int(autocommit)
