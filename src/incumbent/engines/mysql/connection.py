"""One connection, on which PyMySQL runs in a thread of its own, and the meaning of its errors."""

import asyncio
import math
import re
import socket
import ssl
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, Final, NamedTuple

import pymysql

from incumbent.engines.mysql.guarantees import RUN_SQL, VARIABLES, MysqlServer
from incumbent.engines.mysql.settings import MysqlSettings
from incumbent.engines.tls import ClientTls
from incumbent.engines.url import Host
from incumbent.errors import (
    EngineUnavailable,
    IncarnationChanged,
    IncumbentError,
    InvalidInput,
    NotAllowed,
    OutcomeUnknown,
    Unsupported,
)
from incumbent.net.sockets import configure_socket
from incumbent.system import native
from incumbent.system.threads import DaemonExecutor

CONFLICTS: Final = frozenset({1020, 1062, 1213})
"""The row changed, a duplicate key, and a deadlock or Galera's failed certification."""
NO_TABLE: Final = 1146
WRONG_PASSWORD: Final = 1045
_DENIED: Final = frozenset({1044, 1045, 1130, 1142, 1143, 1227, 1698, 1820, 1862, 3118, 3159, 4151})
_NOT_DONE: Final = frozenset({1205, 1290, 1792, 1836})
"""A lock timeout, and three ways of being read-only. Any other error of a write may have followed its commit."""
_NO_DATABASE: Final = frozenset({1049, 1102})
_NO_PLUGIN: Final = 2059
_CLIENT_SSL: Final = 0x800
_SESSION: Final = (
    "SET SESSION sql_mode = 'STRICT_ALL_TABLES,NO_ENGINE_SUBSTITUTION', autocommit = 1, sql_safe_updates = 0, "
    "sql_big_selects = 1, sql_select_limit = 1000000, wait_timeout = 28800, lock_wait_timeout = {0}, "
    "innodb_lock_wait_timeout = {0}"
)
_ISOLATION: Final = "SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ"
"""The only level that works with every format of the binary log."""
_GALERA: Final = "SET SESSION wsrep_sync_wait = 7, wsrep_dirty_reads = 0, wsrep_retry_autocommit = 0"


class MysqlResult(NamedTuple):
    rows: Sequence[Sequence[Any]]  # values are bytes or None
    changed: int
    address: bytes = b""


class MysqlConnection:
    """gevent ties a socket to the thread that created it. So the thread has its own copy, and the event loop keeps
    the original, with which it notices a closed connection and interrupts a hanging one."""

    def __init__(self, host: Host, family: int, *, is_secure: bool = False) -> None:
        self.host, self._is_secure = host, is_secure
        self.server = MysqlServer()
        self.identity, self.address, self.ip = "", b"", ""
        self.run = b""  # changes when the server restarts
        self.hourly_limit = math.inf  # of the account's logins or queries
        self._socket: socket.socket = native.original("socket", "socket")(family)
        self._socket.setblocking(False)
        self._thread = DaemonExecutor(1, "incumbent-mysql")
        self._driver: Any = None

    @property
    def is_usable(self) -> bool:
        """An idle connection has nothing to read, unless the server has closed it."""
        try:
            self._socket.recv(1, socket.MSG_PEEK)
        except OSError as error:
            return isinstance(error, BlockingIOError)
        return False

    async def open(self, address: str | tuple[str, int], settings: MysqlSettings) -> None:
        """Raises OSError and the driver's errors. Call `abort` after any."""
        await asyncio.get_running_loop().sock_connect(self._socket, address)
        configure_socket(self._socket)
        context = None if settings.tls.client is None else _context(settings.tls.client)
        password = settings.current_password().encode(errors="surrogateescape")
        descriptor = socket.dup(self._socket.fileno())
        # Never cancelled, because the thread has to close the descriptor. `shield` would log a late error.
        login = asyncio.wrap_future(
            self._thread.submit(self._log_in, descriptor, settings, password, context)
        )
        login.add_done_callback(lambda done: done.cancelled() or done.exception())
        await asyncio.wait([login])
        login.result()

    def send(self, statement: str, finish: Callable[[MysqlResult | Exception], None]) -> None:
        """Run a statement, and call `finish` on the event loop. A future would take two more passes of the loop."""
        self._thread.submit(self._respond, statement, asyncio.get_running_loop(), finish)

    def close(self) -> None:
        """Say goodbye, or the server would log an aborted connection."""
        if self._socket.fileno() >= 0:
            self._socket.close()
            self._thread.submit(self._quit)
            self._thread.shutdown(wait=False)

    def abort(self) -> None:
        with suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)
        self.close()

    # --- in the thread --------------------------------------------------------------------------------------------

    def _log_in(self, descriptor: int, settings: MysqlSettings, password: bytes, context: object) -> None:
        with socket.socket(fileno=descriptor) as own:
            own.settimeout(settings.timeout_s)
            is_encrypted = context is not None and (settings.tls.is_required or _offers_tls(own))
            self._driver = pymysql.Connection(
                host="localhost" if self.host.name.startswith("/") else self.host.name,
                user=settings.user,
                password=password,
                database=settings.database,
                ssl=context if is_encrypted else None,
                ssl_disabled=not is_encrypted,
                read_timeout=2 * settings.timeout_s,  # the event loop's timeout comes first
                write_timeout=2 * settings.timeout_s,
                autocommit=None,
                use_unicode=False,
                conv={},
                program_name="incumbent",
                defer_connect=True,
            )
            self._driver._secure = self._is_secure  # noqa: SLF001 - it only sets this for its own sockets
            self._driver.connect(socket.socket(fileno=own.detach()))
        self._run(_SESSION.format(math.ceil(settings.timeout_s)))
        self._run(_ISOLATION)
        variables = self._pairs(f"SHOW VARIABLES WHERE Variable_name IN {VARIABLES}")
        cluster = group = ""
        if variables.get("group_replication_group_name"):
            with suppress(pymysql.Error):  # it needs no privilege, and fails outside a group's majority
                self._run("SELECT group_replication_get_communication_protocol()")
                group = variables["group_replication_group_name"]
        if variables.get("wsrep_on") == "ON" and variables.get("wsrep_provider", "none") != "none":
            self._run(_GALERA)
            (state,) = self._pairs("SHOW STATUS LIKE 'wsrep_cluster_state_uuid'").values()
            cluster = re.sub(r"[^0-9a-f-]", "", state)
        if settings.recovers and not settings.follows_promotions:  # only then are there address checks
            with suppress(pymysql.Error):
                ((account,),) = self._run("SHOW CREATE USER CURRENT_USER()").rows
                limits = re.findall(rb"MAX_(?:CONNECTIONS|QUERIES)_PER_HOUR ([1-9]\d*)", account)
                self.hourly_limit = min(map(int, limits), default=math.inf)
        self.server = MysqlServer(variables, cluster, group)
        ((identity, self.run),) = self._run(f"SELECT {self.server.identity_sql}, {RUN_SQL}").rows
        self.identity = identity.decode()

    def _respond(
        self,
        statement: str,
        loop: asyncio.AbstractEventLoop,
        finish: Callable[[MysqlResult | Exception], None],
    ) -> None:
        try:
            result: MysqlResult | Exception = self._run(statement)
        except Exception as error:
            result = error
        loop.call_soon_threadsafe(finish, result)

    def _pairs(self, statement: str) -> dict[str, str]:
        return {name.decode(): value.decode(errors="replace") for name, value in self._run(statement).rows}

    def _run(self, statement: str) -> MysqlResult:
        cursor = self._driver.cursor()
        changed = cursor.execute(statement)
        return MysqlResult(cursor.fetchall(), changed, self.address)

    def _quit(self) -> None:
        if self._driver is not None:
            with suppress(pymysql.Error):
                self._driver.close()


def _context(tls: ClientTls) -> ssl.SSLContext:
    try:
        return tls.blocking_context()
    except InvalidInput as error:  # the URL may spell the option differently
        raise InvalidInput(
            "url", f"the TLS file {error.problem}", "specify readable PEM files in UTF-8"
        ) from error


def _offers_tls(connection: socket.socket) -> bool:
    """PyMySQL can prefer TLS itself, but then loads the system's certificates for every connection."""
    greeting = connection.recv(1024, socket.MSG_PEEK)[4:]
    # After the version come the connection's ID and a part of the salt.
    flags = greeting.partition(b"\0")[2][13:15]
    return len(flags) < 2 or bool(int.from_bytes(flags, "little") & _CLIENT_SSL)


def error_code(error: BaseException) -> int:
    """The server's or the driver's number for an error, or 0."""
    is_numbered = isinstance(error, pymysql.Error) and error.args and isinstance(error.args[0], int)
    return error.args[0] if is_numbered else 0


def translated(
    error: Exception, settings: MysqlSettings, *, is_write: bool = False, has_connected: bool = True
) -> IncumbentError:
    code = error_code(error)
    words = (
        f"{error.args[-1]} (error {code})"
        if code
        else str(error) or f"no response in {settings.timeout_s:g} s"
    )
    if code in _DENIED:
        needed = f"; GRANT SELECT, INSERT, UPDATE, DELETE ON {settings.database}.{settings.table}, and CREATE until it exists"
        return NotAllowed(f"{settings.shown}: {words}{needed if code in (1142, 1143) else ''}")
    if code in _NO_DATABASE and not has_connected:
        return InvalidInput(
            "url", f"the database {settings.database!r} does not exist", "create it, or correct the URL"
        )
    if code == NO_TABLE:
        return IncarnationChanged(
            f"the table {settings.table} was dropped, or the URL lists a server that never had it; to create it again, run `incumbent engine bump URL --above TOKEN` as a user with CREATE"
        )
    if code == _NO_PLUGIN or "package is required" in words or "'pynacl'" in words:
        return Unsupported(
            f'{settings.shown}: cannot log in: {words}; use TLS, or pip install "PyMySQL[rsa,ed25519]"'
        )
    if is_write and code not in _NOT_DONE:
        return OutcomeUnknown(f"{settings.shown}: {words}")
    return EngineUnavailable(f"{settings.shown}: {words}")
