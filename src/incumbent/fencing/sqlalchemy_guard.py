"""Makes every transaction of one SQLAlchemy connection begin with the check, and end with the pool's settings restored.

The check runs before a transaction's first statement. It can't run in the ``begin`` event: after an exception there,
SQLAlchemy executes later statements without beginning a transaction, and so without another event.

No event follows a commit, so the guard commits in the event that precedes it. SQLAlchemy's own commit then finds
nothing to do. Restoring MySQL's idle limit before the commit would let a writer that pauses there keep the lock.
"""

from collections.abc import Iterator
from contextlib import closing, contextmanager
from typing import Any, Final

from sqlalchemy import Connection, RootTransaction, event
from sqlalchemy.exc import DBAPIError, SQLAlchemyError

from incumbent.errors import EngineUnavailable, IncumbentError, InvalidInput, OutcomeUnknown, StaleToken
from incumbent.fencing.sqlalchemy_dialects import OWN_STATEMENT, ConnectionCursor, FenceDialect
from incumbent.text import get_logger

logger = get_logger(__name__)

SAVEPOINT: Final = "incumbent_fence"
"""Set after the check. While it exists, no statement has ended the checked transaction."""


class TransactionGuard:
    """Listens to one `Connection`. The pool's next user gets another one, without these listeners."""

    def __init__(self, connection: Connection, dialect: FenceDialect, token: int, holder: str) -> None:
        self._connection = connection
        self._cursor = ConnectionCursor(connection)
        self._dialect = dialect
        self._name = dialect.check.name
        self._token = token
        self._holder = holder
        self._checked: RootTransaction | None = None
        self._restore: str | None = None
        event.listen(connection, "before_cursor_execute", self._before_statement)
        event.listen(connection, "commit", self._commit)
        event.listen(connection, "rollback", self._roll_back)

    def check(self) -> None:
        """Check the token in the current transaction, or begin one. After an error, the next statement checks again."""
        try:
            self._restore = self._dialect.limit(self._cursor)
            self._dialect.verify(self._cursor, self._token, self._holder)
            self._cursor.execute(f"savepoint {SAVEPOINT}")
        except BaseException as error:
            self._roll_back(self._connection)
            if isinstance(error, StaleToken):
                self._count_refusal()
            if isinstance(error, DBAPIError):
                raise self._untouched(error) from error
            raise
        self._checked = self._connection.get_transaction()

    def _before_statement(
        self,
        connection: Connection,
        _cursor: Any,
        _statement: str,
        _parameters: Any,
        context: Any,
        _many: bool,  # noqa: FBT001
    ) -> None:
        if context is not None and OWN_STATEMENT in context.execution_options:
            return
        # A listener for `begin`, or a column's default, runs before the transaction. A checked statement follows it.
        if connection.in_transaction():
            self._check_once()

    def _check_once(self) -> None:
        if self._connection.get_transaction() is not self._checked:
            self.check()

    def _commit(self, connection: Connection) -> None:
        if connection.invalidated:
            return  # SQLAlchemy raises its own error
        try:
            self._check_once()
            self._confirm_transaction()
            self._send_commit()
        except BaseException:
            self._roll_back(connection)  # after an exception in this event, SQLAlchemy doesn't
            raise
        self._finish()

    def _confirm_transaction(self) -> None:
        try:
            self._cursor.execute(f"release savepoint {SAVEPOINT}")
        except DBAPIError as error:
            if error.connection_invalidated:
                raise EngineUnavailable(
                    f"{self._name}: the connection was lost before the commit: {error.orig}"
                ) from error
            # Then PostgreSQL has failed the transaction, and COMMIT would silently roll back.
            if self._has_savepoint():
                raise InvalidInput(
                    "block",
                    "ignored a database error, so nothing was written",
                    "let the error propagate from the block, or use begin_nested()",
                ) from error
            raise OutcomeUnknown(
                f"{self._name}: the transaction ended inside the block, because of a statement that commits or an "
                "ignored error; its later writes were not fenced. Call commit() or rollback() after such a statement"
            ) from error

    def _has_savepoint(self) -> bool:
        try:
            self._cursor.execute(f"rollback to savepoint {SAVEPOINT}")
        except DBAPIError:
            return False
        return True

    def _send_commit(self) -> None:
        dialect = self._connection.dialect
        try:
            dialect.do_commit(self._connection.connection)
        except Exception as error:
            if self._dialect.rejects_commit(error):
                # The caller may handle this as SQLAlchemy would raise it, such as a deferred constraint's error.
                raise DBAPIError.instance(
                    None, None, error, dialect.loaded_dbapi.Error, dialect=dialect
                ) from error
            self._connection.invalidate(error)
            raise OutcomeUnknown(f"{self._name}: the commit was sent, but not confirmed: {error}") from error
        except BaseException as error:  # cancelled, with the response still to come
            self._connection.invalidate(error)
            raise

    def _roll_back(self, connection: Connection) -> None:
        if not connection.invalidated:
            with self._invalidating():
                connection.dialect.do_rollback(connection.connection)
        self._finish()

    def _finish(self) -> None:
        restore = self._restore
        self._restore = None
        self._checked = None
        if restore is not None and not self._connection.invalidated:
            # SQLAlchemy executes nothing in a transaction that it considers failed.
            with self._invalidating(), closing(self._connection.connection.cursor()) as cursor:
                cursor.execute(restore)

    @contextmanager
    def _invalidating(self) -> Iterator[None]:
        """If the block fails, close the connection, which also rolls back and discards its settings."""
        try:
            yield
        except BaseException as error:
            self._connection.invalidate(error)
            if not isinstance(error, Exception):
                raise

    def _count_refusal(self) -> None:
        """Repeat the check in a transaction that has nothing else. The token is stale, whether that works or not."""
        try:
            self._restore = self._dialect.limit(self._cursor)
            self._dialect.check.ask(self._cursor, self._token, self._holder)
            self._send_commit()
        except (SQLAlchemyError, OutcomeUnknown) as error:
            logger.warning("could not count a rejected write: %s", error)
        finally:
            self._roll_back(self._connection)

    def _untouched(self, error: DBAPIError) -> IncumbentError:
        if error.orig is not None and self._dialect.lacks_table(error.orig):
            return InvalidInput(
                "table", f"{self._dialect.table} does not exist", "run create_table(), or your migrations"
            )
        return EngineUnavailable(
            f"{self._name}: the database is not available, or another writer has not ended its transaction: {error.orig}"
        )
