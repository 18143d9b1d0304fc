"""Runs statements on a few connections to the first usable host. It never repeats one."""

import asyncio
import math
import socket
import sys
from collections.abc import Callable, Coroutine
from contextlib import closing
from contextvars import Context
from functools import partial
from hashlib import blake2b
from typing import Any, Final

from incumbent.engines.call_queue import CallQueue
from incumbent.engines.mysql.connection import (
    CONFLICTS,
    NO_TABLE,
    WRONG_PASSWORD,
    MysqlConnection,
    MysqlResult,
    error_code,
    translated,
)
from incumbent.engines.mysql.guarantees import MysqlServer
from incumbent.engines.mysql.settings import PORT, MysqlSettings
from incumbent.engines.renewal_lanes import uses_own_connection
from incumbent.engines.single_writer import SingleWriter
from incumbent.engines.url import Host
from incumbent.errors import EngineUnavailable, IncumbentError, InvalidInput, NotAllowed
from incumbent.net.address import is_loopback
from incumbent.net.pool import IDLE_S_MAX, ConnectionPool
from incumbent.net.resolver import resolve
from incumbent.net.shared_connections import SharedConnections
from incumbent.system.fork import OwningProcess
from incumbent.system.recent import Recent
from incumbent.system.response_timeout import ResponseTimeout, ResponseTimer
from incumbent.system.tasks import start_task
from incumbent.text import get_logger

logger = get_logger(__name__)

CONNECTIONS_MAX: Final = 4
"""For ordinary calls in a burst. Renewals have one more."""
ABANDONED_MAX: Final = 4
"""Statements of cancelled calls that may finish, so that their connections can be used again."""
FAILED_ADDRESSES_MAX: Final = 64
_STATEMENT_ERRORS: Final = CONFLICTS | {1064, 1142, 1146, 1205, 1227, 1305, 1370}
"""These leave the connection usable. The last two report a function that this version doesn't have."""
CHECK_SHARE: Final = 0.01
"""The share of an account's hourly limit that the address checks of one process may use."""


class MysqlPool:
    def __init__(self, settings: MysqlSettings, *, keeps_connections: bool = False) -> None:
        self.settings = settings.completed()
        self.server = MysqlServer()  # of the latest connection
        self.silent_hosts: set[Host] = set()  # those to which the last attempt to connect failed
        self.read_only_servers: dict[Host, str] = {}  # as of the last attempt to connect
        self.rotates_without_table = False
        self.single_writer = SingleWriter()
        self.refuse_second_writer: Callable[[Host, MysqlServer], Coroutine[Any, Any, None]] | None = None
        self._hosts = list(self.settings.hosts)  # in the order in which they are tried
        self._failed_s = Recent[str, float](FAILED_ADDRESSES_MAX)  # the latest to fail is tried last
        self._queues = {False: CallQueue(CONNECTIONS_MAX), True: CallQueue(1)}  # by urgency
        self._connections = SharedConnections(
            self._new_pool(CONNECTIONS_MAX, math.inf if keeps_connections else IDLE_S_MAX),
            self._new_pool(1, math.inf),
        )
        self._idle = self._connections.idle
        self._busy: dict[MysqlConnection, bool] = {}  # whether each is the one for renewals
        self._retired: set[MysqlConnection] = set()  # busy ones that must not be used again
        self._abandoned: set[MysqlConnection] = set()  # busy ones whose caller was cancelled
        self._last_host, self._last_ip = self._hosts[0], ""  # of the latest response
        self._renewing: MysqlConnection | None = None
        self._checked_s, self._checks = 0.0, set[asyncio.Task[None]]()
        self._has_warned = False  # of a failed check, since the last one that succeeded
        self._is_ender = keeps_connections
        self._rejected: dict[Host, str] = {}  # passwords, until a login to that host succeeds
        self._owner = OwningProcess()

    async def run(
        self,
        statement: str | Callable[[MysqlServer], str],
        *,
        writes_on: str | None = None,
        urgent: bool = False,
    ) -> MysqlResult:
        """`writes_on` is the identity of the server that may run this write, or "" for any. A conflict changes no row."""
        self._owner.check()
        if urgent and uses_own_connection.get():
            with closing(MysqlPool(self.settings)) as own:
                own._hosts = self._hosts  # noqa: SLF001  - so that both learn which host has failed
                own.single_writer = self.single_writer
                own.refuse_second_writer = self.refuse_second_writer
                return await own.run(statement, writes_on=writes_on)
        async with self._queues[urgent].turn():
            connection = await self._connections.take(urgent=urgent)
            if self._idle[urgent].closed or (writes_on and writes_on != connection.identity):
                self._connections.drop(connection)
                connection.close()
                self.drop_connections()
                raise EngineUnavailable(f"{self.settings.shown} is closed, or now leads to another server")
            text = statement if isinstance(statement, str) else statement(connection.server)
            response = self._send(connection, text, urgent=urgent)
            try:
                return await response
            except asyncio.CancelledError:
                if response.cancelled() and connection in self._busy:
                    self._abandon(connection)
                raise
            except Exception as error:
                if writes_on and error_code(error) in CONFLICTS:
                    return MysqlResult((), 0)
                if error_code(error) == NO_TABLE and self.rotates_without_table:
                    self.reconnect()
                raise translated(error, self.settings, is_write=writes_on is not None) from error

    def count_lost_connections(self) -> int:
        return sum(pool.count_lost() for pool in self._idle.values())

    def reconnect(self) -> None:
        """Drop all connections, and try the other hosts and IP addresses before the one that responded last."""
        self._try_last(self._last_host)
        self._failed_s[self._last_ip] = asyncio.get_running_loop().time()
        self.drop_connections()

    def check_address(self, every_s: float) -> None:
        """An open connection stays on the old server when an address moves, so only a new one shows the move."""

        async def check(current: MysqlConnection) -> None:
            try:
                async with ResponseTimeout(self.settings.timeout_s):
                    opening = self.settings.password.log_in(partial(self._open_optional, current.host))
                    with closing(await opening) as fresh:
                        if fresh.identity != current.identity and fresh.address == current.address:
                            self.drop_connections()
                self._has_warned = False
            except Exception as error:  # renewals must continue while the server accepts no connections
                cause = error if isinstance(error, IncumbentError) else translated(error, self.settings)
                log = logger.debug
                if not isinstance(cause, EngineUnavailable) and not self._has_warned:
                    log, self._has_warned = logger.warning, True
                log("cannot check whether the address has moved to another server: %s", cause)

        now_s, current = asyncio.get_running_loop().time(), self._renewing
        if current:
            every_s = max(every_s, 3600 / (CHECK_SHARE * current.hourly_limit))
        if current and current.address and not current.server.quorum and now_s >= self._checked_s + every_s:
            self._checked_s = now_s
            self._checks = {each for each in self._checks if not each.done()}
            self._checks.add(start_task(check(current), name="incumbent-address", context=Context()))

    def close(self) -> None:
        for check in self._checks:
            check.cancel()
        for idle in self._idle.values():
            idle.close()
        for connection in self._busy:
            connection.abort()

    def _send(self, connection: MysqlConnection, text: str, *, urgent: bool) -> asyncio.Future[MysqlResult]:
        """The timeout and the return of the connection don't depend on the caller, who may be cancelled."""
        loop = asyncio.get_running_loop()
        outcome: asyncio.Future[MysqlResult] = loop.create_future()

        def finish(result: MysqlResult | Exception) -> None:
            if timer.cancelled():
                return
            timer.cancel()
            # The caller wakes first, so that no other call comes between the two statements of a renewal.
            if not outcome.cancelled():
                if isinstance(result, Exception):
                    outcome.set_exception(result)
                else:
                    outcome.set_result(result)
            self._release(connection, result if isinstance(result, Exception) else None)

        self._busy[connection] = self._connections.is_reserved(connection)
        if urgent and connection is not self._renewing:
            self._renewing, self._checked_s = connection, loop.time()
        timer = ResponseTimer(self.settings.timeout_s, lambda: finish(TimeoutError()))
        if self._busy[connection] and not urgent:  # a renewal may be waiting
            connection.send("SET SESSION innodb_lock_wait_timeout = 1", lambda _: None)
        connection.send(text, finish)
        return outcome

    def _release(self, connection: MysqlConnection, error: Exception | None) -> None:
        is_retired, urgent = connection in self._retired, self._busy.pop(connection)
        self._retired.discard(connection)
        self._abandoned.discard(connection)
        if error is not None and error_code(error) not in _STATEMENT_ERRORS:
            connection.abort()
            if not is_retired:  # a balancer may have forgotten the others too
                self._try_last(connection.host)
                self.drop_connections(also_urgent=urgent)
        elif is_retired:
            connection.close()
        else:
            self._last_host, self._last_ip = connection.host, connection.ip
            self._connections.give_back(connection)
            return
        self._connections.drop(connection)

    def _abandon(self, connection: MysqlConnection) -> None:
        self._abandoned.add(connection)
        if len(self._abandoned) > ABANDONED_MAX:
            self._retired.add(connection)
            connection.abort()

    def drop_connections(self, *, also_urgent: bool = True) -> None:
        """A slow statement must not cost the renewals their connection, because the server may have no other."""
        self.single_writer.forget()
        self._retired |= {each for each, urgent in self._busy.items() if also_urgent or not urgent}
        for urgent in {False, also_urgent}:
            self._idle[urgent].clear()

    def _try_last(self, host: Host) -> None:
        self._hosts.sort(key=lambda each: each == host)
        self.single_writer.forget()

    def _new_pool(self, size: int, idle_s: float) -> ConnectionPool[MysqlConnection]:
        return ConnectionPool(
            partial(self.settings.password.log_in, self._connect),
            is_usable=self._is_usable,
            close=MysqlConnection.close,
            idle_max=size,
            idle_s=idle_s,
        )

    def _is_usable(self, connection: MysqlConnection) -> bool:
        if not (is_usable := connection.is_usable):
            self.single_writer.forget()
        return is_usable

    async def _check_single_writer(self, connection: MysqlConnection) -> None:
        if self.refuse_second_writer is None:
            return
        refuse = partial(self.refuse_second_writer, connection.host, connection.server)
        try:
            await self.single_writer.check((connection.host, connection.run), refuse)
        except BaseException:
            connection.close()
            raise

    async def _connect(self) -> MysqlConnection:
        if self._idle[False].closed:
            raise EngineUnavailable("this engine is closed")
        errors: list[IncumbentError] = []
        for host in tuple(self._hosts):
            try:
                async with ResponseTimeout(self.settings.timeout_s):
                    connection = await (self._open_optional if self._is_ender else self._open)(host)
            except InvalidInput:
                raise
            except asyncio.CancelledError:
                self._try_last(host)  # a renewal gives up before the timeout
                raise
            except Exception as error:
                self._try_last(host)
                if not isinstance(error, IncumbentError):  # unlike a read-only one
                    self.silent_hosts.add(host)
                explain = partial(translated, has_connected=bool(self.server.variables))
                errors.append(error if isinstance(error, IncumbentError) else explain(error, self.settings))
                errors[-1].__cause__ = None if error is errors[-1] else error
            else:
                self.server = connection.server
                self.silent_hosts.discard(host)
                await self._check_single_writer(connection)
                return connection
        raise min(errors, key=lambda error: isinstance(error, EngineUnavailable))  # a permanent one first

    async def _open_optional(self, host: Host) -> MysqlConnection:
        """Never repeats a rejected login, because a few of them can lock the account."""
        if (password := self.settings.current_password()) == self._rejected.get(host):
            raise NotAllowed(f"{self.settings.shown}: the server has already rejected these credentials")
        try:
            return await self._open(host)
        except Exception as error:
            if isinstance(cause := translated(error, self.settings), NotAllowed):
                self._rejected[host] = password
                raise cause from error
            raise

    async def _open(self, host: Host) -> MysqlConnection:
        self.read_only_servers.pop(host, None)
        if sys.platform != "win32" and host.name.startswith("/"):
            try:  # behind a proxy's socket, the server expects an encrypted password; on its own, a plain one
                return await self._open_at(host, socket.AF_UNIX, host.name)
            except Exception as error:
                if error_code(error) != WRONG_PASSWORD:
                    raise
            return await self._open_at(host, socket.AF_UNIX, host.name, is_secure=True)
        found = await resolve(host.name)
        *others, last = (
            partial(
                self._open_at,
                host,
                socket.AF_INET6 if ":" in each else socket.AF_INET,
                (each, host.port or PORT),
                is_one_of_many=sum((":" in other) == (":" in each) for other in found) > 1,
            )
            for each in sorted(found, key=lambda each: self._failed_s.get(each, 0))
        )
        for attempt in others:
            try:
                async with ResponseTimeout(self.settings.timeout_s / 2):
                    return await attempt()
            except OSError, EngineUnavailable:
                continue
        return await last()

    async def _open_at(
        self,
        host: Host,
        family: int,
        address: str | tuple[str, int],
        *,
        is_secure: bool = False,
        is_one_of_many: bool = False,
    ) -> MysqlConnection:
        connection = MysqlConnection(host, family, is_secure=is_secure)
        connection.ip = address[0] if is_one_of_many else ""
        try:
            await connection.open(address, self.settings)
        except BaseException:
            self._failed_s[address[0]] = asyncio.get_running_loop().time()
            connection.abort()
            raise
        self._rejected.pop(host, None)
        if connection.server.is_read_only:
            connection.close()
            self.read_only_servers[host] = connection.identity
            raise read_only(self.settings)
        if self.settings.recovers:
            # The same text must not stand for a primary here and its replica there.
            is_local = (
                not address.startswith("/cloudsql/") if isinstance(address, str) else is_loopback(address[0])
            )
            name = f"{host} {socket.gethostname() if is_local else ''} {connection.ip}"
            if connection.server.quorum:  # a copy of a group can have the same name
                name = f"{connection.server.quorum} {sorted(map(str, self.settings.hosts))}"
            connection.address = blake2b(ascii(name).encode(), digest_size=8).digest()
        return connection


def read_only(settings: MysqlSettings) -> EngineUnavailable:
    return EngineUnavailable(
        f"{settings.shown}: the server is read-only; connect to the primary, and don't let a proxy send reads to a replica"
    )
