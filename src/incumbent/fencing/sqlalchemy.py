"""A fence for SQLAlchemy's connections and ORM sessions, sync and async, on PostgreSQL, MySQL, MariaDB and SQLite.

It stores its tokens as the other fences for those databases do, so they can protect the same data.
"""

from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import (
    AbstractAsyncContextManager,
    AbstractContextManager,
    asynccontextmanager,
    contextmanager,
)
from functools import partial
from typing import Any, Protocol, overload

from sqlalchemy import Connection, Engine, event
from sqlalchemy.orm import Session, SessionTransaction, sessionmaker

# Importing this needs greenlet, which sync programs may lack.
lazy from sqlalchemy.ext.asyncio import AsyncConnection, AsyncEngine, AsyncSession, async_sessionmaker

from incumbent.errors import InvalidInput
from incumbent.fencing.limits import MAX_IDLE_S
from incumbent.fencing.refusals import OnRefused, Refusals
from incumbent.fencing.rule import check_holder, check_token
from incumbent.fencing.sql import TABLE
from incumbent.fencing.sqlalchemy_dialects import Dialects
from incumbent.fencing.sqlalchemy_guard import TransactionGuard
from incumbent.fencing.turn import WAIT_S

_Protect = Callable[[Connection], None]


class HasToken(Protocol):
    """A term, or anything else with a fencing token."""

    @property
    def token(self) -> int:
        """The fencing token."""
        ...


class Fence:
    """Protects a database from the former leaders of one election. Threads and tasks can share the fence.

    Args:
        name: The election's name.
        table: The table that stores the tokens. The default is ``incumbent_fence``.
        wait_s: How long a transaction waits for another writer, or for any other lock. The default is 5 seconds.
            SQLite uses the connection's ``timeout`` instead.
        max_idle_s: The longest pause between the statements of a transaction. The server then disconnects the
            writer, so that a paused or lost one can't block its successor. The default is 20 seconds, and None
            sets no limit. SQLite has none.
        on_refused: A function to call for each rejected transaction.

    Raises:
        InvalidInput: An argument is invalid.
    """

    def __init__(
        self,
        name: str,
        *,
        table: str = TABLE,
        wait_s: float = WAIT_S,
        max_idle_s: float | None = MAX_IDLE_S,
        on_refused: OnRefused | None = None,
    ) -> None:
        self.name = name
        self.refusals = Refusals(name, on_refused)
        self._dialects = Dialects(name, table, wait_s, max_idle_s, self.refusals)

    def create_table(self, connection: Connection) -> None:
        """Create the table in the connection's transaction, if it does not exist.

        In async code, write ``await connection.run_sync(fence.create_table)``. In Alembic, pass ``op.get_bind()``.
        """
        if not isinstance(connection, Connection):
            raise InvalidInput(
                "connection",
                f"has the type {type(connection).__name__}",
                "pass the connection of `with engine.begin()`, or use `await connection.run_sync(fence.create_table)`",
            )
        connection.exec_driver_sql(self._dialects.of(connection).check.schema)

    @overload
    def begin(
        self, source: Engine, term: HasToken | int, holder: str = ""
    ) -> AbstractContextManager[Connection]: ...

    @overload
    def begin[S: Session](
        self, source: sessionmaker[S], term: HasToken | int, holder: str = ""
    ) -> AbstractContextManager[S]: ...

    @overload
    def begin(
        self, source: AsyncEngine, term: HasToken | int, holder: str = ""
    ) -> AbstractAsyncContextManager[AsyncConnection]: ...

    @overload
    def begin[S: AsyncSession](
        self, source: async_sessionmaker[S], term: HasToken | int, holder: str = ""
    ) -> AbstractAsyncContextManager[S]: ...

    def begin(self, source: Any, term: HasToken | int, holder: str = "") -> Any:
        """Run the block in a fenced transaction: ``with fence.begin(engine, term) as connection:``.

        The transaction is committed when the block ends, and rolled back if the block raises an exception. You can
        also commit or roll back inside the block. The next statement then begins a transaction with a new check, and
        can raise the errors below. Errors of your own statements are SQLAlchemy's.

        Listeners for the engine's ``commit`` event run after a fenced commit.

        Args:
            source: An ``Engine`` for a connection, or a ``sessionmaker`` for an ORM session. With an
                ``AsyncEngine`` or an ``async_sessionmaker``, use ``async with``.
            term: The term, or its token.
            holder: The candidate's name, if known. The fence rejects an equal token from another holder.

        Raises:
            StaleToken: The fence has seen a newer leader. The transaction wrote nothing.
            InvalidInput: An argument is invalid, the table is missing, or the connection uses autocommit.
            EngineUnavailable: The database or its lock was not available in time. The transaction wrote nothing.
            OutcomeUnknown: The commit was not confirmed, or a statement ended the transaction.
            Unsupported: The database is of another kind.
        """
        token = check_token(term if isinstance(term, int) else getattr(term, "token", term))  # type: ignore[arg-type]
        protect = partial(self._protect, token, check_holder(holder))
        if isinstance(source, Engine):
            return _connection(source, protect)
        if isinstance(source, sessionmaker):
            return _session(source, protect)
        if hasattr(source, "sync_engine") and hasattr(source, "connect"):
            return _async_connection(source, protect)
        if hasattr(getattr(source, "class_", None), "sync_session_class"):
            return _async_session(source, protect)
        raise InvalidInput(
            "source",
            f"has the type {type(source).__name__}",
            "pass an Engine, a sessionmaker, an AsyncEngine or an async_sessionmaker",
        )

    def _protect(self, token: int, holder: str, connection: Connection) -> None:
        guard = TransactionGuard(connection, self._dialects.of(connection), token, holder)
        guard.check()


@contextmanager
def _connection(engine: Engine, protect: _Protect) -> Iterator[Connection]:
    with engine.connect() as connection:
        protect(connection)
        yield connection
        connection.commit()


@asynccontextmanager
async def _async_connection(engine: AsyncEngine, protect: _Protect) -> AsyncIterator[AsyncConnection]:
    async with engine.connect() as connection:
        await connection.run_sync(protect)
        yield connection
        await connection.commit()


@contextmanager
def _session(factory: sessionmaker[Any], protect: _Protect) -> Iterator[Session]:
    with factory(close_resets_only=False) as session:  # so that it can't be used after the block
        _begin_session(session, protect)
        yield session
        if session.in_transaction():
            session.commit()


@asynccontextmanager
async def _async_session(factory: async_sessionmaker[Any], protect: _Protect) -> AsyncIterator[AsyncSession]:
    async with factory(close_resets_only=False) as session:
        await session.run_sync(_begin_session, protect)
        yield session
        if session.in_transaction():
            await session.commit()


def _begin_session(session: Session, protect: _Protect) -> None:
    """Protect each connection that the session takes, which is a new one for each transaction and database."""
    if session.twophase:
        raise InvalidInput("source", "has twophase=True, whose commit can't be fenced", "remove that option")
    if any(isinstance(bind, Connection) for bind in (session.bind, *session.binds.values())):
        raise InvalidInput(
            "source",
            "is bound to a connection, whose transaction the fence doesn't control",
            "bind it to an engine",
        )

    def on_begin(_: Session, transaction: SessionTransaction, connection: Connection) -> None:
        if not transaction.nested:
            protect(connection)

    event.listen(session, "after_begin", on_begin)
    session.begin()
    if session.bind is not None:
        session.connection()  # so that a former leader doesn't enter the block
