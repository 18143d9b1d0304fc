"""What the SQLAlchemy fence does differently on each database: its check, its limits and the meaning of errors."""

from abc import ABC, abstractmethod
from typing import Any, Final

from sqlalchemy import Connection, text

from incumbent.errors import Unsupported
from incumbent.fencing import mysql, postgres, sql
from incumbent.fencing.drivers import mysql_code, sqlstate
from incumbent.fencing.limits import PostgresLimits, check_max_idle, mysql_limits
from incumbent.fencing.refusals import Refusals
from incumbent.fencing.sqlfence import TokenCheck
from incumbent.fencing.turn import check_wait

OWN_STATEMENT: Final = "incumbent_fence"
"""The execution option that marks the fence's statements."""
_UNCERTAIN: Final = ("08", "40003", "57", "58", "XX")
"""PostgreSQL's errors for a lost connection, an unknown completion, an operator's intervention and a failing server."""
_OPTIONS: Final = {OWN_STATEMENT: True, "stream_results": False, "yield_per": None}


class ConnectionCursor:
    """The cursor that the checks expect. It executes through SQLAlchemy, which logs, and notices a lost connection."""

    def __init__(self, connection: Connection) -> None:
        self._owner = connection
        self._rows: list[Any] = []

    @property
    def connection(self) -> Any:
        """The driver's connection, as in PEP 249."""
        return self._owner.connection.driver_connection

    def execute(self, statement: str, parameters: Any = None, /) -> list[Any]:
        if parameters is None:
            result = self._owner.exec_driver_sql(statement, execution_options=_OPTIONS)
        else:
            result = self._owner.execute(text(statement), parameters, execution_options=_OPTIONS)
        self._rows = list(result) if result.returns_rows else []
        return self._rows

    def fetchall(self) -> list[Any]:
        return self._rows


class FenceDialect(ABC):
    """One fence on one kind of database. The errors that its methods take are the driver's."""

    def __init__(self, check: TokenCheck, table: str) -> None:
        self.check = check
        self.table = table

    @abstractmethod
    def limit(self, cursor: ConnectionCursor) -> str | None:
        """Limit the transaction's waits and pauses. Return the statement that undoes this, if its end doesn't."""

    def verify(self, cursor: ConnectionCursor, token: int, holder: str) -> None:
        """Raises StaleToken, InvalidInput outside a transaction, and SQLAlchemy's errors."""
        self.check.run(cursor, token, holder)

    @abstractmethod
    def lacks_table(self, error: BaseException) -> bool: ...

    @abstractmethod
    def rejects_commit(self, error: BaseException) -> bool:
        """Whether this error of a commit proves that nothing was written."""


class SqliteDialect(FenceDialect):
    def __init__(self, name: str, table: str) -> None:
        super().__init__(sql.Check(name, table=table), table)

    def limit(self, cursor: ConnectionCursor) -> None:
        """SQLite has no server that could end a transaction."""

    def lacks_table(self, error: BaseException) -> bool:
        return "no such table" in str(error)

    def rejects_commit(self, error: BaseException) -> bool:
        return getattr(error, "sqlite_errorname", "").startswith(("SQLITE_BUSY", "SQLITE_CONSTRAINT"))


class PostgresDialect(FenceDialect):
    def __init__(self, name: str, table: str, wait_s: float, max_idle_s: float | None) -> None:
        self._statements = sql.Check(name, table=table)
        super().__init__(self._statements, table)
        self._limits = PostgresLimits()
        self._wait_s = wait_s
        self._max_idle_s = max_idle_s

    def limit(self, cursor: ConnectionCursor) -> None:
        self._limits.apply(cursor, self._max_idle_s, self._wait_s)

    def verify(self, cursor: ConnectionCursor, token: int, holder: str) -> None:
        self._statements.verify(cursor, token, holder)

    def lacks_table(self, error: BaseException) -> bool:
        return sqlstate(error) == postgres.UNDEFINED_TABLE

    def rejects_commit(self, error: BaseException) -> bool:
        state = sqlstate(error)
        return state is not None and not state.startswith(_UNCERTAIN)


class MysqlDialect(FenceDialect):
    def __init__(self, name: str, table: str, wait_s: float, max_idle_s: float | None) -> None:
        super().__init__(mysql.Check(name, table=table), table)
        self._settings = mysql_limits(max_idle_s, wait_s)

    def limit(self, cursor: ConnectionCursor) -> str:
        restore = mysql.statement_to_restore(self._settings, cursor.execute)
        cursor.execute(mysql.statement_to_set(self._settings))
        return restore

    def lacks_table(self, error: BaseException) -> bool:
        return mysql_code(error) == mysql.NO_TABLE

    def rejects_commit(self, error: BaseException) -> bool:
        return mysql_code(error) in mysql.ROLLED_BACK


class Dialects:
    """One fence's settings, for each kind of database. Raises InvalidInput."""

    def __init__(
        self, name: str, table: str, wait_s: float, max_idle_s: float | None, refusals: Refusals
    ) -> None:
        check_wait(wait_s)
        check_max_idle(max_idle_s)
        on_mysql = MysqlDialect(name, table, wait_s, max_idle_s)
        self._by_name: dict[str, FenceDialect] = {
            "postgresql": PostgresDialect(name, table, wait_s, max_idle_s),
            "mysql": on_mysql,
            "mariadb": on_mysql,
            "sqlite": SqliteDialect(name, table),
        }
        for dialect in self._by_name.values():
            dialect.check.refusals = refusals

    def of(self, connection: Connection) -> FenceDialect:
        """Raises Unsupported."""
        kind = connection.dialect.name
        if kind not in self._by_name:
            raise Unsupported(f"the fence doesn't support {kind}; use one of {', '.join(self._by_name)}")
        return self._by_name[kind]
