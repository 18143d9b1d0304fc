"""Holds locks until the transaction of a Django connection ends.

Django has no hook for a rollback, and none that runs before a commit. `on_commit()` callbacks are also dropped
with a savepoint, and skipped after one of them raises. So this wraps the methods through which every database
backend ends a transaction. It changes only the connection objects on which a lock is requested.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any

from django.db import Error
from django.db.transaction import TransactionManagementError

from incumbent.durations import Duration
from incumbent.errors import EngineUnavailable, LeadershipLost
from incumbent.leadership.hosts.hold import Hold, extend_to_thread
from incumbent.leadership.hosts.open_transaction import outermost_block, without_transaction_check
from incumbent.leadership.term import Term
from incumbent.recipes.blocking import Lock
from incumbent.text import get_logger

logger = get_logger(__name__)


def locks_of(connection: Any) -> TransactionLocks:
    """Return the locks of the connection's open transaction. Raises TransactionManagementError."""
    # A TestCase's own blocks don't count, so that a missing atomic() fails in tests as it does in production.
    if outermost_block(connection) is None and (connection.in_atomic_block or connection.get_autocommit()):
        raise TransactionManagementError(
            f"lock_until_commit() needs a transaction on the database {connection.alias!r}; call it inside "
            "transaction.atomic(), or set ATOMIC_REQUESTS"
        )
    connection.validate_no_broken_transaction()
    return vars(connection).get("incumbent_locks") or TransactionLocks(connection)


class TransactionLocks:
    """The locks of one connection. Like the connection, it is used by one thread at a time."""

    def __init__(self, connection: Any) -> None:
        self._connection = connection
        self._terms: dict[object, Term] = {}
        self._holds: list[Any] = []  # generators, each suspended inside the `with` of one lock
        self._manual = self._in_test_case = False
        hooks: dict[str, Callable[..., None]] = {
            "_commit": self._commit,
            "_rollback": self._rollback,
            "_set_autocommit": self._set_autocommit,
            "_savepoint_commit": self._savepoint_commit,
            "_savepoint_rollback": self._savepoint_rollback,
            "close": self._close,
        }
        wrapped = {name: partial(hook, getattr(connection, name)) for name, hook in hooks.items()}
        vars(connection).update(wrapped, incumbent_locks=self)

    def acquire(self, key: object, lock: Lock, timeout: Duration | None) -> Term:
        """Acquire `lock`, unless the transaction already has `key`. Raises LockTaken."""
        if key not in self._terms:
            blocks = self._connection.atomic_blocks
            self._manual = not (blocks and self._connection.commit_on_exit)
            self._in_test_case = bool(blocks) and blocks[0] is not outermost_block(self._connection)
            holding = self._holding(key, lock.hold(timeout))
            # Recorded before it starts, so that no exception can come between acquiring and recording.
            self._holds.append(holding.gen)
            without_transaction_check(holding.__enter__)
        term = self._terms[key]
        term.check()
        return term

    @contextmanager
    def _holding(self, key: object, hold: Hold[Term]) -> Iterator[None]:
        with hold as term:
            extend_to_thread(hold)  # so that it never waits for its own transaction
            try:
                self._terms[key] = term
                yield
            finally:
                self._terms.pop(key, None)

    def _release(self) -> None:
        """Release all locks, the newest first."""
        try:
            self._leave_holds()
        finally:
            self._leave_holds()  # the others, if a signal handler raised

    def _leave_holds(self) -> None:
        while self._holds:
            if self._holds[-1].gi_suspended:
                # The transaction's outcome is settled, and an error would make a commit look like a failure.
                with suppress(LeadershipLost, EngineUnavailable):
                    next(self._holds[-1], None)
            self._holds.pop()

    def _check(self, roll_back: Callable[[], None]) -> None:
        try:
            for term in self._terms.values():
                term.check()
        except LeadershipLost:
            roll_back()
            raise

    def _abort(self) -> None:
        try:
            self._connection.rollback()
        except Error:
            self._connection.close()

    def _commit(self, commit: Callable[[], None]) -> None:
        self._check(self._abort)
        commit()  # if it fails, the transaction can still be open, and a rollback follows
        for term in self._terms.values():
            if not term.is_valid:
                logger.warning(
                    "%r was lost (%s) while its transaction was being committed; the commit succeeded",
                    term.election,
                    term.reason,
                )
        self._release()

    def _rollback(self, rollback: Callable[[], None]) -> None:
        try:
            rollback()
        except Error:  # the connection is broken, so the database rolls back
            self._release()
            raise
        self._release()

    def _set_autocommit(self, set_autocommit: Callable[[bool], None], autocommit: bool) -> None:  # noqa: FBT001
        """The last step of every ``atomic()``. On SQLite, it commits a transaction that is still open."""
        if not (autocommit and self._holds):
            set_autocommit(autocommit)
        elif self._manual:
            self._commit(partial(set_autocommit, autocommit))
        else:
            # A signal handler's exception has interrupted the commit or the rollback.
            self._abort()
            if self._connection.connection is not None:
                set_autocommit(autocommit)

    def _close(self, close: Callable[[], None]) -> None:
        try:
            close()
            self._release_if_closed()
        finally:
            self._release_if_closed()  # closing failed, or a signal handler raised

    def _release_if_closed(self) -> None:
        # Django ignores close() for an in-memory SQLite database.
        if self._connection.connection is None or self._connection.closed_in_transaction:
            self._release()

    def _savepoint_commit(self, commit: Callable[[str], None], savepoint: str) -> None:
        if not self._ends_tested_transaction():
            commit(savepoint)
            return
        self._check(partial(self._connection.savepoint_rollback, savepoint))
        commit(savepoint)
        self._release()

    def _savepoint_rollback(self, rollback: Callable[[str], None], savepoint: str) -> None:
        rollback(savepoint)
        if self._ends_tested_transaction():
            self._release()

    def _ends_tested_transaction(self) -> bool:
        """In a `TestCase`, the application's transaction is only a savepoint."""
        return self._in_test_case and outermost_block(self._connection) is None
