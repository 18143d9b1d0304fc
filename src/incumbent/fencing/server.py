"""The common part of the fences for PostgreSQL and MySQL: a server, which any PEP 249 driver can reach and lose."""

from abc import abstractmethod
from contextlib import suppress
from copy import copy
from typing import Any, Final, Self

from incumbent.errors import EngineUnavailable, IncumbentError, InvalidInput, OutcomeUnknown
from incumbent.fencing.limits import check_max_idle
from incumbent.fencing.sqlfence import SqlFence, TokenCheck
from incumbent.fencing.turn import check_wait


class ServerFence(SqlFence[Any]):
    """`connection` is a connection, or a function that opens one."""

    def __init__(
        self, check: TokenCheck, connection: Any, table: str, wait_s: float, max_idle_s: float | None
    ) -> None:
        super().__init__(check, connection, check_wait(wait_s))
        self._max_idle_s = check_max_idle(max_idle_s)
        self.schema: Final = check.schema
        self._table = table
        self._error = _error_class(connection)

    def create_table(self) -> None:
        """Create the table if it does not exist. Raises EngineUnavailable."""
        with self._transaction(self._create):
            try:
                self._commit()
            except IncumbentError:
                raise
            except self._error as error:
                raise self._cannot_create(error) from error

    def without_idle_limit(self) -> Self:
        """Return this fence, with the same connection, for blocks whose writes a disconnect wouldn't undo."""
        unlimited = copy(self)
        unlimited._max_idle_s = None  # noqa: SLF001
        return unlimited

    def _create(self, cursor: Any) -> None:
        try:
            cursor.execute(self.schema)
        except self._error as error:
            raise self._cannot_create(error) from error

    def _kept(self) -> Any:
        with self._transaction(self._read_state) as (_, row):
            try:
                self._commit()  # a rollback would undo settings that the caller has made, such as `search_path`
            except OutcomeUnknown as error:
                raise EngineUnavailable(str(error)) from error  # nothing was written
        return row

    def _read_state(self, cursor: Any) -> Any:
        try:
            return self._check.state(cursor)
        except self._error as error:
            raise self._untouched(error) from error

    def _ask(self, token: int, holder: str, cursor: Any) -> Any:
        try:
            return self._run_check(cursor, token, holder)
        except self._error as error:
            raise self._untouched(error) from error

    def _run_check(self, cursor: Any, token: int, holder: str) -> Any:
        return self._check.ask(cursor, token, holder)

    def _start(self) -> Any:
        self._error = _error_class(self._connection)
        try:
            return self._start_on_server()
        except InvalidInput:
            raise
        except self._error as error:
            self._source.close()
            raise self._unavailable(error) from error

    def _execute(self, statement: str) -> Any:
        """Run a statement on a cursor of its own, and return its rows, if any."""
        cursor = self._connection.cursor()
        try:
            cursor.execute(statement)
            return cursor.fetchall() if cursor.description else None
        finally:
            with suppress(self._error):
                cursor.close()

    def _cannot_create(self, error: Exception) -> EngineUnavailable:
        return EngineUnavailable(f"{self.name}: the table cannot be created: {error}")

    def _no_table(self) -> InvalidInput:
        return InvalidInput(
            "table", f"{self._table} does not exist", "run create_table(), or your migrations"
        )

    def _in_transaction(self) -> InvalidInput:
        return InvalidInput(
            "connection", "is already in a transaction", "end it first, or use check() inside it"
        )

    @abstractmethod
    def _check_still_open(self) -> None: ...

    @abstractmethod
    def _start_on_server(self) -> Any:
        """Begin a transaction, and return a cursor. Raises InvalidInput and the driver's errors."""

    @abstractmethod
    def _untouched(self, error: Exception) -> IncumbentError:
        """The error to raise for a driver's error before the commit: nothing was written."""


def _error_class(connection: Any) -> type[Exception]:
    return getattr(connection, "Error", Exception)  # an optional extension of PEP 249
