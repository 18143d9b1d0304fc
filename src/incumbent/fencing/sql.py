"""The token check as one SQL statement, for use with any driver in your own transaction.

The statement locks the fence's row, stores the token if it is higher, and returns the row, which shows
whether the token was accepted. Other writers wait for that lock, so the check covers the whole transaction.
It works on PostgreSQL, and on SQLite 3.35 or newer.
"""

import re
from collections.abc import Mapping, Sequence
from typing import Any, Final, Literal

from incumbent.errors import InvalidInput, invariant
from incumbent.fencing.drivers import (
    INSIDE,
    SqlCursor,
    connection_of,
    is_in_transaction,
    is_pipelined,
    is_sqlite,
    libpq_status,
    sqlstate,
)
from incumbent.fencing.held_row import reject_held
from incumbent.fencing.limits import MAX_IDLE_S, PostgresLimits, check_max_idle, set_locals
from incumbent.fencing.refusals import OnRefused, Refusals
from incumbent.fencing.rule import HighestToken, check_holder, check_token, key_of

TABLE: Final = "incumbent_fence"
NO_TRANSACTION: Final = "25P01"
_IDENTIFIER: Final = re.compile(r"[A-Za-z_][A-Za-z0-9_]{0,62}(\.[A-Za-z_][A-Za-z0-9_]{0,62})?", re.ASCII)

ParamStyle = Literal["named", "pyformat", "format", "qmark", "dollar"]
"""The names of PEP 249. `named` is also for SQLAlchemy's ``text()``, `dollar` for asyncpg (``$1``)."""

_PLACES: Final[Mapping[ParamStyle, tuple[str, str, str]]] = {
    "named": (":name", ":token", ":holder"),
    "pyformat": ("%(name)s", "%(token)s", "%(holder)s"),
    "format": ("%s", "%s", "%s"),
    "qmark": ("?", "?", "?"),
    "dollar": ("$1", "$2", "$3"),
}
_BY_NAME: Final = frozenset({"named", "pyformat"})
_OF_SQLITE: Final = frozenset({"named", "qmark"})


class Check:
    """Builds the SQL that checks a token, and interprets its result. It has no connection of its own.

    Call `run` with a PEP 249 cursor, or `run_async` with an async connection. With any other driver, execute `text`
    with ``parameters(token)``, and pass the returned row to `read`. For SQLAlchemy, use `incumbent.fencing.sqlalchemy`.

    Args:
        name: The election's name.
        paramstyle: A PEP 249 parameter style. Use ``"format"`` for psycopg and Django, and ``"dollar"``
            for asyncpg.
        table: The table that stores the tokens, optionally with a schema. The default is ``incumbent_fence``.
        max_idle_s: On PostgreSQL, the longest pause between the statements that follow `run` or `run_async`.
            The server then disconnects the writer. The default is 20 seconds, and None sets no limit.
        on_refused: A function to call for each rejected write.

    Attributes:
        text: The statement that checks a token.
        schema: The statement that creates the table.

    Raises:
        InvalidInput: An argument is invalid.
    """

    def __init__(
        self,
        name: str,
        *,
        paramstyle: ParamStyle = "named",
        table: str = TABLE,
        max_idle_s: float | None = MAX_IDLE_S,
        on_refused: OnRefused | None = None,
    ) -> None:
        if paramstyle not in _PLACES:
            raise InvalidInput("paramstyle", f"{paramstyle!r} is unknown", f"use one of {', '.join(_PLACES)}")
        check_table(table)
        self.name = name
        self.refusals = Refusals(name, on_refused)
        self._key = key_of(name)
        self._paramstyle = paramstyle
        self._by_name = paramstyle in _BY_NAME
        self._max_idle_s = check_max_idle(max_idle_s)
        self._limits = PostgresLimits()
        self.schema: Final = (
            f"create table if not exists {table} (name text primary key, token bigint not null, "
            "holder text not null, refused bigint not null)"
        )
        self.text: Final = _statement(table, *_PLACES[paramstyle])
        self.state_text: Final = (
            f"select token, holder, refused from {table} where name = {_PLACES[paramstyle][0]}"  # noqa: S608 - an identifier, checked above
        )

    def parameters(self, token: int, holder: str = "") -> Mapping[str, Any] | Sequence[Any]:
        """Return the parameters for `text`: a mapping for named styles, and otherwise a sequence.

        Raises:
            InvalidInput: The token or holder is invalid.
        """
        reject_held(self.name)
        values = (self._key, check_token(token), check_holder(holder))
        return dict(zip(("name", "token", "holder"), values, strict=True)) if self._by_name else values

    @property
    def state_parameters(self) -> Mapping[str, Any] | Sequence[Any]:
        """The parameters of `state_text`, which reads the fence's row."""
        return {"name": self._key} if self._by_name else (self._key,)

    def read(self, row: Any, token: int, holder: str = "") -> None:
        """Check the row that `text` returned.

        Unlike `run`, this can't tell whether there is a transaction, and sets no idle limit.

        Raises:
            StaleToken: The fence has seen a newer leader. Roll back, so that nothing is written.
        """
        seen = seen_in(row)
        if seen.refuses(token, holder):
            raise self.refusals.refuse(token, holder, seen)

    def run(self, cursor: SqlCursor, token: int, holder: str = "") -> None:
        """Check the token in the cursor's current transaction.

        Call this before you read or write, and roll back if it raises. Driver errors propagate.

        Raises:
            StaleToken: The fence has seen a newer leader.
            InvalidInput: The token or holder is invalid, or there is no transaction.
        """
        if self._is_on_postgres(cursor):
            self._limits.apply(cursor, self._max_idle_s)
        self.verify(cursor, token, holder)

    async def run_async(self, connection: Any, token: int, holder: str = "") -> None:
        """Like `run`, for a connection of asyncpg or an ``AsyncConnection`` of psycopg."""
        parameters = self.parameters(token, holder)
        for statement in set_locals(self._max_idle_s):
            await connection.execute(statement)
        if hasattr(connection, "fetchrow"):  # asyncpg
            row = await connection.fetchrow(self.text, *parameters)
        else:
            cursor = await connection.execute(self.text, parameters)
            row = await cursor.fetchone()
        self.read(row, token, holder)
        if not is_in_transaction(connection):
            raise outside_transaction("connection")

    def verify(self, cursor: SqlCursor, token: int, holder: str = "") -> None:
        """Like `run`, for a caller that has set the limits."""
        self.read(self.ask(cursor, token, holder), token, holder)
        require_transaction(cursor)

    def _is_on_postgres(self, cursor: SqlCursor) -> bool:
        connection = connection_of(cursor)
        if connection is None:  # a wrapper hides it
            return self._paramstyle not in _OF_SQLITE
        return not is_sqlite(connection)

    def ask(self, cursor: SqlCursor, token: int, holder: str = "") -> Any:
        """Execute the check, and return its row without reading it, so that the caller can commit the count of a refusal."""
        cursor.execute(self.text, self.parameters(token, holder))
        rows = cursor.fetchall()  # all: a statement that is not read to its end keeps SQLite from committing
        invariant(len(rows) == 1, "the check returns one row", rows=len(rows))
        return rows[0]

    def state(self, cursor: SqlCursor) -> Any:
        """Return the fence's row, or None."""
        cursor.execute(self.state_text, self.state_parameters)
        return next(iter(cursor.fetchall()), None)


def require_transaction(cursor: SqlCursor) -> None:
    """Raise InvalidInput outside a transaction. Call this after the check, before which a driver may begin one."""
    if not _has_transaction(cursor):
        raise outside_transaction("cursor")


def _has_transaction(cursor: SqlCursor) -> bool:
    connection = connection_of(cursor)
    if is_pipelined(connection):
        with connection.pipeline():  # its end waits for the server's status
            pass
        return libpq_status(connection) in INSIDE
    if (is_inside := is_in_transaction(connection)) is not None:
        return is_inside
    try:
        cursor.execute("savepoint incumbent_check")
    except Exception as error:
        if sqlstate(error) != NO_TRANSACTION:
            raise
        return False
    cursor.execute("release savepoint incumbent_check")
    return True


def outside_transaction(field: str) -> InvalidInput:
    return InvalidInput(
        field,
        "is not in a transaction, so the check would protect nothing",
        "begin one first, or turn off autocommit (in Django: use connections[alias] inside atomic(using=alias))",
    )


def check_table(table: str) -> str:
    """Return `table` unchanged, after checking that it is safe to put into an SQL statement.

    Raises:
        InvalidInput: It is not ``name`` or ``schema.name``, in ASCII letters, digits and underscores.
    """
    if not _IDENTIFIER.fullmatch(table):
        raise InvalidInput(
            "table", f"{table[:40]!r} is not a valid table name", "use ASCII letters, digits and '_', optionally prefixed with a schema"
        )  # fmt: skip
    return table


def seen_in(row: Any) -> HighestToken:
    """Return the highest accepted token and its holder from a row that a check returned.

    The row is a sequence that begins with those two values, or a mapping with the keys ``token`` and ``holder``.
    """
    if isinstance(row, Mapping):
        return HighestToken(int(row["token"]), str(row["holder"]))
    return HighestToken(int(row[0]), str(row[1]))


def refused_in(row: Any) -> int:
    return int(row["refused"] if isinstance(row, Mapping) else row[2])


def _statement(table: str, name: str, token: str, holder: str) -> str:
    """The rule of `incumbent.fencing.rule` in SQL. `f` is the fence's row, `excluded` the row with the write's token."""
    higher = "excluded.token > f.token"
    same = "excluded.token = f.token"
    compatible = "(f.holder = '' or excluded.holder = '' or f.holder = excluded.holder)"
    return (
        f"insert into {table} as f (name, token, holder, refused) values ({name}, {token}, {holder}, 0) "  # noqa: S608 - an identifier, checked above
        "on conflict (name) do update set "
        f"token = case when {higher} then excluded.token else f.token end, "
        f"holder = case when {higher} or ({same} and f.holder = '') then excluded.holder else f.holder end, "
        f"refused = f.refused + case when {higher} or ({same} and {compatible}) then 0 else 1 end "
        "returning token, holder, refused"
    )
