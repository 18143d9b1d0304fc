"""The common part of the fences for SQL databases: a transaction that begins with the check."""

import os
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any, ClassVar, Protocol

from incumbent.errors import EngineUnavailable, IncumbentError, OutcomeUnknown
from incumbent.fencing.connection import ConnectionSource, opened_before_fork
from incumbent.fencing.drivers import SqlCursor
from incumbent.fencing.held_row import reject_held
from incumbent.fencing.refusals import Refusals
from incumbent.fencing.rule import check_holder, check_token
from incumbent.fencing.sql import refused_in, seen_in
from incumbent.text import get_logger

logger = get_logger(__name__)


class TokenCheck(Protocol):
    """The check in one dialect of SQL. Rows have the token, the holder and the number of refusals."""

    name: str
    refusals: Refusals

    @property
    def schema(self) -> str: ...

    def run(self, cursor: SqlCursor, token: int, holder: str = "") -> None: ...

    def ask(self, cursor: SqlCursor, token: int, holder: str = "") -> Any: ...

    def state(self, cursor: SqlCursor) -> Any: ...


class SqlFence[C](ABC):
    """The fence of one election in one database. The block of `write` gets a cursor of the driver."""

    exclusive: bool = True
    _keeps_connection: ClassVar[bool] = True  # between calls, if the fence opened it

    def __init__(self, check: TokenCheck, connection: Any, wait_s: float) -> None:
        self._check = check
        self.name = check.name
        self.refusals = check.refusals
        self._source = ConnectionSource(connection, check.name)
        self._wait_s = wait_s

    @contextmanager
    def write(self, token: int, holder: str = "") -> Iterator[C]:
        """Run the block in a fenced transaction: ``with fence.write(term.token) as cursor:``.

        The token is accepted unless it is lower than the highest one so far. If the block raises an
        exception, the transaction is rolled back, the fence is unchanged and the exception propagates. So
        does the driver's error if a deferred constraint or trigger rejects the commit.

        Don't commit or roll back inside the block. That ends the check, and no error undoes such a commit.

        Raises:
            StaleToken: The fence has seen a newer leader. Nothing was written.
            InvalidInput: An argument is invalid. Nothing was written.
            EngineUnavailable: The database or its lock was not available in time, or the transaction could
                not be serialized. Nothing was written.
            OutcomeUnknown: The commit was not confirmed, or the transaction ended inside the block.
        """
        check_token(token)
        check_holder(holder)
        reject_held(self.name)
        with self._transaction(partial(self._ask, token, holder)) as (cursor, row):
            pid = self._source.pid
            seen = seen_in(row)
            if not seen.refuses(token, holder):
                try:
                    yield cursor
                finally:
                    has_forked = os.getpid() != pid
                    if not has_forked:
                        self._finish(cursor)
                if has_forked:
                    raise opened_before_fork()
                self._check_still_open()
                self._commit()
                return
            self._commit_refusal()
        raise self.refusals.refuse(token, holder, seen)

    def prime(self, token: int, holder: str = "") -> None:
        """Durably raise the fence to `token` without writing. Errors are the same as for `write`."""
        with self.write(token, holder):
            pass

    def highest(self) -> int:
        """Return the highest accepted token, or 0. Can raise `InvalidInput` or `EngineUnavailable`."""
        row = self._kept()
        return seen_in(row).token if row else 0

    def refused(self) -> int:
        """Return the number of rejected writes across all processes. Errors are the same as for `highest`."""
        row = self._kept()
        return refused_in(row) if row else 0

    def close(self) -> None:
        """Close the connection if the fence opened it. The next use opens a new one.

        Raises:
            InvalidInput: It was called in a forked child, and the fence was given a connection.
            EngineUnavailable: Another thread is still in a `write` block.
        """
        source = self._source
        source.check_process()
        with source.fence_turn.taken(self._wait_s):
            if source.connect is None or source.current is None:
                return
            turn = source.connection_turn()  # the function may have returned it to other fences too
            turn.acquire(self.name, self._wait_s)
            try:
                source.close(is_usable=True)
            finally:
                turn.release()

    @property
    def _connection(self) -> Any:
        return self._source.current

    @contextmanager
    def _transaction[T](self, first: Callable[[C], T]) -> Iterator[tuple[C, T]]:
        """Begin a transaction with `first`. The block must end it, unless it raises.

        If the fence's own connection turns out to be lost or read-only, `first` is repeated once on a new one.
        """
        source = self._source
        source.check_process()
        pid = source.pid
        with source.fence_turn.taken(self._wait_s):
            for is_last_attempt in (source.current is None, True):
                if source.current is None:
                    self._open()
                turn = source.connection_turn()
                turn.acquire(self.name, self._wait_s)
                try:
                    begun = self._begin(first)
                except EngineUnavailable:
                    if is_last_attempt or source.current is not None:
                        raise
                else:
                    try:
                        yield begun
                    except BaseException:
                        if os.getpid() == pid:
                            self._roll_back()
                        raise
                    return
                finally:
                    if source.connect is not None and not self._keeps_connection and os.getpid() == pid:
                        source.close(is_usable=True)
                    turn.release()

    def _open(self) -> None:
        assert self._source.connect is not None
        self._source.check_pool()
        try:
            connection = self._source.connect()
        except Exception as error:  # the driver's error class is known only from a connection
            raise self._unavailable(error) from error
        self._source.adopt(connection)

    def _begin[T](self, first: Callable[[C], T]) -> tuple[C, T]:
        cursor = self._start()
        try:
            return cursor, first(cursor)
        except BaseException as error:
            self._roll_back()
            if isinstance(error.__cause__, Exception) and self._is_read_only(error.__cause__):
                self._source.close()  # after a switchover, the function reaches the new primary
            raise

    def _roll_back(self) -> None:
        try:
            if self._connection is not None:
                self._end("rollback")
        except Exception:  # the connection is lost or closed, which rolls back too
            self._source.close()

    def _commit_refusal(self) -> None:
        """Keep the count of rejected writes. The token is stale, whether that works or not."""
        try:
            self._commit()
        except Exception as error:
            self._roll_back()
            logger.warning("could not count a rejected write: %s", error)

    def _unavailable(self, error: Exception) -> IncumbentError:
        return EngineUnavailable(f"{self.name}: the database is not available: {error}")

    def _ended_early(self, causes: str) -> OutcomeUnknown:
        return OutcomeUnknown(
            f"{self.name}: the transaction ended inside the block, because of {causes}; its later writes were not "
            "fenced. Use a savepoint to recover from an error, and one write() for each commit"
        )

    def _is_read_only(self, error: Exception) -> bool:  # noqa: ARG002
        """Whether the driver's error means that the server accepts no writes."""
        return False

    def _check_still_open(self) -> None:  # noqa: B027
        """Raise unless the current transaction is the one with the check, if `_commit` can't tell."""

    def _finish(self, cursor: C) -> None:  # noqa: B027
        """Called when a block has ended, in any way."""

    @abstractmethod
    def _start(self) -> C:
        """Return a cursor for a new transaction. Raises InvalidInput, EngineUnavailable."""

    @abstractmethod
    def _ask(self, token: int, holder: str, cursor: C) -> Any:
        """Return the row of the check. Raises InvalidInput, EngineUnavailable."""

    @abstractmethod
    def _commit(self) -> None:
        """Raises OutcomeUnknown, unless the transaction is known to be committed or rolled back."""

    @abstractmethod
    def _end(self, how: str) -> None:
        """`how` is "commit" or "rollback". Raises the driver's errors."""

    @abstractmethod
    def _kept(self) -> Any:
        """Return the fence's row, or None."""
