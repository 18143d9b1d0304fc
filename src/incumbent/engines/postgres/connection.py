"""A connection to a PostgreSQL server.

A transaction is sent as one text with its values in it. So it takes one round trip, and a connection pool may give each transaction
to another backend. Frequent queries use libpq directly, because psycopg's cursor takes as long as the server itself.
"""

import asyncio
import functools
import math
import socket
import time
from binascii import hexlify
from collections.abc import Callable, Sequence
from contextlib import suppress
from itertools import repeat
from typing import Any, Final

import psycopg
from psycopg import AsyncClientCursor, AsyncConnection
from psycopg.errors import error_from_result
from psycopg.pq import ConnStatus, Escaping, ExecStatus, TransactionStatus
from psycopg.pq.abc import PGresult

from incumbent.engines.postgres import without_wal
from incumbent.engines.postgres.refusals import refused, translated
from incumbent.engines.postgres.settings import HostParameters, PostgresSettings
from incumbent.errors import InvalidInput
from incumbent.system import readiness
from incumbent.text import get_logger

Rows = list[tuple[Any, ...]]
type Value = int | str | bytes | Sequence[int | str | bytes | None] | None
type Row = tuple[bytes | None, ...]
"""As text."""
CLOSE_TIMEOUT_S: Final = 1.0
RETIRED_S_MAX: Final = 5.0
"""How long a connection to a retired server is used for reading. The next one may reach its successor."""
_SUCCEEDED: Final = (ExecStatus.COMMAND_OK, ExecStatus.TUPLES_OK)
_READ_ONLY: Final = b"default_transaction_read_only"
_WHO: Final = (
    b"SELECT pg_backend_pid(), pg_is_in_recovery(), current_setting('default_transaction_read_only'), "
    b"extract(epoch FROM pg_postmaster_start_time()) || ' ' || current_database()"
)
_READ_ONLY_SOURCE: Final = b"SELECT source FROM pg_settings WHERE name = 'default_transaction_read_only'"
_OWN_SOURCES: Final = (b"user", b"database user", b"client", b"session")
"""These concern one role or connection. Any other source means that the server or the database was retired."""
_ROLE: Final = (
    b"SELECT count(*), bool_and(has_schema_privilege(r.oid, n.oid, 'USAGE')) "
    b"FROM pg_roles r LEFT JOIN pg_namespace n ON nspname = %s WHERE rolname = %s"
)


class PostgresConnection:
    """Used by one call at a time."""

    def __init__(self, connection: AsyncConnection[tuple[Any, ...]]) -> None:
        self._connection = connection
        self._cursor = AsyncClientCursor(connection)
        self._escaping = Escaping(connection.pgconn)
        self.unreplicated = False  # set to True when a commit stopped waiting for its standby
        self.pooled = False  # behind a connection pool: state of the server session may be lost
        self.follows = False  # the server is a standby
        self.database = b""  # with the server's start time: the same under every name, and behind a pool
        self.hides_wal = False  # see `without_wal`
        self.rings = False  # `schema` has found that it can use `ringing`
        self.read_only = False  # transactions are read-only by default
        self.retired = False  # that default is the server's or the database's
        self.generation = 0  # see `PostgresHosts.forget`
        self.place: HostParameters = {}
        self._has_unsent = False  # notifications, which would pile up in the server's memory
        self._opened_s = time.monotonic()
        self._reported = connection.pgconn.parameter_status(_READ_ONLY)  # since PostgreSQL 14
        self.set_role = b""  # begins every transaction
        connection.add_notice_handler(self._on_notice)

    @classmethod
    async def open(cls, settings: PostgresSettings, place: HostParameters) -> PostgresConnection:
        """The caller sets a timeout. Raises EngineUnavailable; NotAllowed and InvalidInput for a permanent refusal."""
        defaults = {"connect_timeout": math.ceil(settings.timeout_s), "password": settings.password.current()}
        parameters: dict[str, Any] = {**defaults, **settings.parameters, **place}
        try:
            connecting = AsyncConnection.connect(
                "",
                autocommit=True,
                prepare_threshold=None,
                client_encoding="utf8",
                **parameters,
            )
            connection = await readiness.on_selector_loop(connecting)
        except psycopg.Error as error:
            raise refused(error) from error
        link = cls(connection)
        link.place = place
        try:
            if settings.role is not None:
                await link._assume(settings.role, settings.schema)
            ((backend, follows, read_only, database),) = await link.exchange(
                b"%s; %s" % (_WHO, without_wal.PROBE), b"SELECT 1"
            )
            if read_only == b"on":
                ((source,),) = await link.exchange(_READ_ONLY_SOURCE, b"SELECT 1")
                link.retired = source not in _OWN_SOURCES
        except psycopg.Error as error:
            await link.close()
            raise translated(error) from error
        except BaseException:
            await link.close()
            raise
        link.pooled, link.follows = backend != b"%d" % connection.info.backend_pid, follows == b"t"
        link.read_only = read_only == b"on"
        link.database = database or b""
        return link

    @property
    def begin(self) -> str:
        """Starts a transaction. It overrides only a role's read-only default, so that a retired server rejects writes."""
        return "BEGIN READ WRITE" if self.read_only and not self.retired else "BEGIN"

    @property
    def is_outdated(self) -> bool:
        """Whether the server was retired, so that a new connection is needed to find its successor, or could not notify."""
        if self._has_unsent or (self.retired and time.monotonic() - self._opened_s > RETIRED_S_MAX):
            return True
        return self._connection.pgconn.parameter_status(_READ_ONLY) != self._reported

    async def _assume(self, role: str, schema: str) -> None:
        """Run later transactions as `role`. It is set in each one, because a pool does not keep it."""
        ((exists, has_access),) = await self.exchange(
            _ROLE % (self.literal(schema), self.literal(role)), b"SELECT 1"
        )
        if exists == b"0":
            raise InvalidInput("url", f"assume_role={role!r} does not exist", "specify an existing role")
        if has_access == b"f":  # 0.2.0 ignored Django's `assume_role`, so the login role may own the schema
            _warn_role_unused(role, schema)
        else:
            self.set_role = b"SET LOCAL ROLE %s; " % self.literal(role)

    async def run(self, statements: str, *values: object) -> list[Rows]:
        """The rows of each statement that returns rows. Raises psycopg.Error."""
        if self._connection.pgconn.transaction_status == TransactionStatus.IDLE:
            statements = self.set_role.decode().replace("%", "%%" if values else "%") + statements
        await readiness.on_selector_loop(self._cursor.execute(statements, values or None))
        found: list[Rows] = []
        while True:
            if self._cursor.description is not None:
                found.append(await self._cursor.fetchall())
            if not self._cursor.nextset():
                return found

    async def record(self, statement: str, *values: object) -> dict[str, Any]:
        """The single row of a statement, by column name. Raises psycopg.Error."""
        ((row,),) = await self.run(statement, *values)
        assert self._cursor.description is not None
        return dict(zip([column.name for column in self._cursor.description], row, strict=True))

    async def exchange(
        self, statements: bytes, end: bytes = b"COMMIT", on_progress: Callable[[], None] = lambda: None
    ) -> list[Row]:
        """Send statements, and return the single row of each one that has columns. The last one must report the tag `end`.

        `on_progress` is called for each row after the first. A rejected `without_wal.PROBE` only sets `hides_wal`.

        Raises psycopg.Error. After an error or a cancellation, close the connection or call `roll_back`. psycopg's own methods cannot be
        cancelled while the server is silent."""
        connection = self._connection.pgconn
        rows = list[Row]()
        last: bytes | None = None
        connection.send_query(self.set_role + statements)
        while connection.flush():
            await self._ready(sending=True)
            connection.consume_input()
        while (result := await self._next_result()) is not None:
            if last == b"COMMIT":  # only notifications follow, and watches also look without them
                self._has_unsent |= result.status not in _SUCCEEDED
                continue
            if result.status not in _SUCCEEDED:
                error = error_from_result(result)
                if (
                    rows
                    and statements.endswith(without_wal.PROBE)
                    and error.sqlstate in without_wal.REJECTIONS
                ):
                    self.hides_wal = True
                    continue
                raise error
            if result.nfields:
                if rows:
                    on_progress()
                rows.append(tuple(map(result.get_value, repeat(0), range(result.nfields))))
            last = result.command_status
        if not rows or last != end:
            raise psycopg.InterfaceError(f"the statements ended with {last!r}")
        return rows

    async def roll_back(self) -> bool:
        """End a transaction that the server has rejected. Returns whether the connection can be used again."""
        connection = self._connection.pgconn
        with suppress(psycopg.Error):
            while await self._next_result() is not None:
                pass
            connection.send_query(b"ROLLBACK")
            while await self._next_result() is not None:
                pass
        return connection.transaction_status == TransactionStatus.IDLE

    async def _next_result(self) -> PGresult | None:
        connection = self._connection.pgconn
        while connection.is_busy():
            await self._ready()
            connection.consume_input()
        return connection.get_result()

    async def notifications(self, timeout_s: float) -> list[tuple[bytes, str]]:
        """The channels and payloads of new notifications; waits up to that time for the first. Raises psycopg.Error.

        psycopg's own method, before 3.2.4, loses notifications that arrive during a query."""
        found = self._take_notifications()
        if not found:
            with suppress(TimeoutError):
                async with asyncio.timeout(timeout_s):
                    await self._ready()
            self._connection.pgconn.consume_input()
            found = self._take_notifications()
        return found

    def _take_notifications(self) -> list[tuple[bytes, str]]:
        return [(each.relname, each.extra.decode()) for each in iter(self._connection.pgconn.notifies, None)]

    @property
    def name(self) -> str:
        """The host and port that libpq has chosen."""
        return f"{self._connection.info.host}:{self._connection.info.port}"

    @property
    def plain_address(self) -> str:
        """The server's address; empty with TLS, and for a Unix socket."""
        connection = self._connection.pgconn
        return "" if connection.ssl_in_use else connection.hostaddr.decode()

    def literal(self, value: Value) -> bytes:
        """The value as an SQL literal, for a place where the server knows its type."""
        if value is None:
            return b"NULL"
        if isinstance(value, int):
            return b"%d" % value
        if isinstance(value, bytes):
            return b"E'\\\\x%s'" % hexlify(value)
        text = value.encode() if isinstance(value, str) else b"{%s}" % b",".join(map(_element, value))
        return bytes(self._escaping.escape_literal(text))

    async def _ready(self, *, sending: bool = False) -> None:
        loop, descriptor = asyncio.get_running_loop(), self._connection.pgconn.socket
        ready = loop.create_future()

        def on_ready() -> None:
            if not ready.done():
                ready.set_result(None)

        readiness.add_reader(descriptor, on_ready)
        if sending:
            readiness.add_writer(descriptor, on_ready)
        try:
            await ready
        finally:
            readiness.remove_reader(descriptor)
            if sending:
                readiness.remove_writer(descriptor)

    @property
    def usable(self) -> bool:
        """Whether the connection is still open. First reads what the server has sent: a last error, and the end of the stream."""
        connection = self._connection.pgconn
        with suppress(psycopg.Error):
            connection.consume_input()
            connection.consume_input()
        return connection.status == ConnStatus.OK

    def abort(self) -> None:
        """Make a waiting call fail now. Does not close the descriptor, which the event loop still uses."""
        with (
            suppress(OSError, psycopg.Error),
            socket.socket(fileno=socket.dup(self._connection.fileno())) as copy,
        ):
            copy.shutdown(socket.SHUT_RDWR)

    def drop(self) -> None:
        """Close without waiting for the server. Only while no query runs."""
        self._connection.pgconn.finish()

    async def close(self) -> None:
        with suppress(psycopg.Error, TimeoutError):
            async with asyncio.timeout(CLOSE_TIMEOUT_S):
                await self._connection.close()

    def _on_notice(self, notice: psycopg.errors.Diagnostic) -> None:
        # The function in PostgreSQL's source identifies the warning: its text is in the server's language.
        if notice.source_function == "SyncRepWaitForLSN":
            self.unreplicated = True


@functools.cache
def _warn_role_unused(role: str, schema: str) -> None:
    get_logger(__name__).warning(
        "assume_role: %s cannot use the schema %s, so the login role is used; make it the owner of the "
        "schema and of everything in it",
        role,
        schema,
    )


def _text(value: str | bytes) -> bytes:
    return value.encode() if isinstance(value, str) else b"\\x" + value.hex().encode()


def _element(value: int | str | bytes | None) -> bytes:
    """An element of an array literal."""
    match value:
        case None:
            return b"NULL"
        case int():
            return b"%d" % value
        case _:
            return b'"%s"' % _text(value).replace(b"\\", b"\\\\").replace(b'"', b'\\"')
