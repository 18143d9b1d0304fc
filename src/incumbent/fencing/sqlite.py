"""A fence for SQLite, which checks the token, writes and stores the new highest token in one transaction.

Checking before the transaction would not be enough, because a leader can be paused between the check and the
write. The token is stored in the protected database, so it is as durable as the data, shared by all writers,
and included in backups.
"""

import sqlite3
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final

from incumbent.errors import EngineUnavailable, InvalidInput, OutcomeUnknown, Unsupported
from incumbent.fencing.lock_holder import describe, reader_of, writer_of
from incumbent.fencing.refusals import OnRefused
from incumbent.fencing.sql import TABLE, Check
from incumbent.fencing.sqlfence import SqlFence
from incumbent.fencing.sqlite_fork import reject_deleted_index, take_inherited_locks
from incumbent.fencing.turn import WAIT_S

SQLITE_LEAST: Final = (3, 35)
"""The first version with RETURNING (2021)."""
_ENDINGS: Final = "a commit, a rollback, executescript() or an ignored error"


class Fence(SqlFence[sqlite3.Cursor]):
    """Protects an SQLite database from the former leaders of one election.

    Threads can share a connection that was opened with ``check_same_thread=False``. To check the
    token in a transaction of your own, use `incumbent.fencing.sql`.

    Args:
        connection: A connection in autocommit mode (``isolation_level=None``, or ``autocommit=True``),
            because `write` manages the transaction. Its ``timeout`` limits how long a write
            waits for another one. You can also pass a function that opens a new one. The fence then opens
            and closes a connection in each call, so that threads and forked children can use it.
        name: The election's name.
        table: The table that stores the tokens, created if necessary. The default is ``incumbent_fence``.
        on_refused: A function to call for each rejected write.

    Raises:
        InvalidInput: An argument is invalid.
        Unsupported: SQLite is older than 3.35.
        EngineUnavailable: Another writer didn't finish in time, or the file is not a database.
    """

    _keeps_connection = False  # a child can't safely open a database that was open during its fork

    def __init__(
        self,
        connection: sqlite3.Connection | Callable[[], sqlite3.Connection],
        name: str,
        *,
        table: str = TABLE,
        on_refused: OnRefused | None = None,
    ) -> None:
        check = Check(name, paramstyle="qmark", table=table, on_refused=on_refused)
        super().__init__(check, connection, WAIT_S)
        self._state = check.state_text, check.state_parameters
        if sqlite3.sqlite_version_info < SQLITE_LEAST:
            raise Unsupported(
                f"the fence needs SQLite 3.35 or newer, but {sqlite3.sqlite_version} is installed"
            )
        self._path = ""
        self._has_attachments = False
        if self._connection is not None:
            self._prepare()

    def _open(self) -> None:
        if self._source.was_open_at_fork:  # SQLite would wait forever for its copy of the parent's locks
            raise InvalidInput(
                "connection", "was in use during a fork", "fork while no thread is in a write() block"
            )
        super()._open()
        try:
            self._prepare()
        except BaseException:
            self._source.close()
            raise

    def _prepare(self) -> None:
        """Check a new connection, and create the table."""
        if _begins_by_itself(self._connection):
            raise InvalidInput(
                "connection",
                "starts transactions implicitly",
                "open it with isolation_level=None, or autocommit=True",
            )
        self._wait_s = self._read("pragma busy_timeout")[0] / 1000
        turn = self._source.connection_turn()  # some pragmas would disturb another thread's transaction
        turn.acquire(self.name, self._wait_s)
        try:
            self._reject_open_transaction()
            self._inspect_files()
            self._read(self._check.schema)
        finally:
            turn.release()

    def _inspect_files(self) -> None:
        self._path = str(self._read("pragma database_list")[2] or "")
        databases = "select 1 from pragma_database_list where name not in ('main', 'temp')"
        self._has_attachments = self._read(databases) is not None
        self._read("select count(*) from sqlite_master")
        if self._read("pragma locking_mode")[0] != "exclusive":  # a shared lock would replace that one
            take_inherited_locks(self._path)
            if self._read("pragma journal_mode")[0] == "wal":
                reject_deleted_index(self._path)

    def _ask(self, token: int, holder: str, cursor: sqlite3.Cursor) -> Any:
        """Begin the transaction as a savepoint, whose name tells it from one that the block begins.

        The check takes the write lock, so no other write comes between it and the commit. After BEGIN, a savepoint
        would copy each changed page in WAL mode, so BEGIN is only used to lock attached databases too.
        """
        try:
            if self._has_attachments:
                cursor.execute("begin immediate")
            cursor.execute("savepoint incumbent_fence")
            return self._check.ask(cursor, token, holder)
        except sqlite3.Error as error:
            raise self._unavailable(error) from error

    def _kept(self) -> Any:
        if self._source.connect is None:
            return self._read(*self._state)  # without a turn, so that it also works inside a block
        with self._transaction(lambda _: self._read(*self._state)) as (_, row):
            return row

    def _finish(self, cursor: sqlite3.Cursor) -> None:
        if self._source.connect is not None:
            with suppress(sqlite3.ProgrammingError):  # the block may have closed the connection
                cursor.close()  # unread rows would keep the file open

    def _read(self, statement: str, parameters: Any = ()) -> Any:
        """The first row, or None."""
        cursor = self._connection.cursor()
        cursor.row_factory = None  # the connection's own factory may return any type
        # Threads that run the same text would share one prepared statement, and mix up its rows (CPython issue 118172).
        own_statement = f"/* {threading.get_ident()} */ {statement}"
        try:
            rows = cursor.execute(own_statement, parameters).fetchall()
        except sqlite3.Error as error:
            raise self._unavailable(error) from error
        return rows[0] if rows else None

    def _reject_open_transaction(self) -> None:
        if self._connection.in_transaction:
            raise InvalidInput("connection", "is already in a transaction", "commit or roll back first")

    def _start(self) -> sqlite3.Cursor:
        self._reject_open_transaction()
        cursor: sqlite3.Cursor = self._connection.cursor()
        return cursor

    def _commit(self) -> None:
        try:
            self._connection.execute("release incumbent_fence")
            if self._has_attachments:
                self._end("commit")
        except sqlite3.ProgrammingError as error:
            raise self._ended_early("a closed connection") from error
        except sqlite3.IntegrityError:
            raise  # a deferred foreign key of the caller's tables failed
        except sqlite3.Error as error:
            if "no such savepoint" in str(error):
                raise self._ended_early(_ENDINGS) from error
            if _code(error) != sqlite3.SQLITE_BUSY:
                raise OutcomeUnknown(f"{self.name}: the commit failed: {error}") from error
            reader = reader_of(self._path)  # it still holds its lock, so nothing was committed
            who = "a reader" if reader is None else describe(reader)
            raise EngineUnavailable(f"{self.name}: {who} kept the database locked: {error}") from error

    def _end(self, how: str) -> None:
        if self._connection.in_transaction:
            self._connection.execute(how)  # with autocommit=True, commit() and rollback() do nothing

    def _unavailable(self, error: Exception) -> EngineUnavailable:
        return EngineUnavailable(f"{self.name}: the database is not available: {self._why(error)}")

    def _why(self, error: Exception) -> str:
        if _code(error) != sqlite3.SQLITE_BUSY:
            return str(error)
        if (writer := writer_of(self._path)) is not None:
            return f"{error}: timed out after {self._wait_s} s; {describe(writer)} holds the lock"
        return f"{error}: another writer did not end its transaction in {self._wait_s} s; is that process stopped?"


def _code(error: Exception) -> int:
    """Return SQLite's primary result code. An error that the Python module raises by itself has none."""
    extended: int = getattr(error, "sqlite_errorcode", 0)
    return extended & 0xFF


def _begins_by_itself(connection: sqlite3.Connection) -> bool:
    """`autocommit` decides if it is True or False. Otherwise `isolation_level` does."""
    autocommit = connection.autocommit
    return not autocommit if isinstance(autocommit, bool) else connection.isolation_level is not None
