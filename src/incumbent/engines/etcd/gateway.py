"""Send requests to an etcd's JSON gateway: choose an endpoint, log in, and check which etcd answered.

When an endpoint does not answer in time, the next request goes to the next one. The caller decides about a repetition:
EngineUnavailable means certainly not done, OutcomeUnknown means sent and not answered.
"""

import asyncio
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final

import msgspec

from incumbent.engines.etcd.history import EtcdHistory
from incumbent.engines.etcd.login import LOGIN_S_MAX, Login
from incumbent.engines.etcd.refusals import EtcdRefusal, Json, RefusalReason, answer_of, reason_of
from incumbent.engines.etcd.settings import EtcdSettings
from incumbent.engines.etcd.wire import header_of
from incumbent.engines.tls import ClientTls
from incumbent.errors import (
    EngineUnavailable,
    InvalidInput,
    NotAllowed,
    OutcomeUnknown,
    Overloaded,
    ProtocolViolation,
    Unsupported,
)
from incumbent.net.address import Address, show_address
from incumbent.net.dialing import open_streams
from incumbent.net.http import LOST, HttpClient, HttpConnection, ResponseHead
from incumbent.net.sockets import configure_socket
from incumbent.ports import report_retry
from incumbent.system.response_timeout import ResponseTimeout
from incumbent.system.unmocked import sleep

ATTEMPT_S: Final = 1.0
"""How long one endpoint may take to answer, before the next one is asked."""
ATTEMPT_S_MAX: Final = 4.0
"""When no endpoint answers in time, as with slow disks, the time is doubled up to this."""
ALARM: Final = "/v3/maintenance/alarm"
SUSPECT_S: Final = 0.2
"""When a caller cancels after waiting this long, the next request goes to another endpoint."""
PAUSE_S: Final = 0.05
"""Pause before the endpoints are tried again, when none could be reached."""
CALLS_MAX: Final = 64
"""Calls for members and cells that an engine has in flight."""
CONNECTIONS_MAX: Final = CALLS_MAX + 32
"""Requests at one time for each endpoint. The surplus is for sessions and logins, so that a renewal never waits for
other calls. Watches have their own connections."""
OPENINGS_MAX: Final = 16
"""Streams that are being opened at one time."""


class Gateway:
    """Call `close` when done."""

    def __init__(self, settings: EtcdSettings, history: EtcdHistory, root: str = "") -> None:
        self.settings = settings
        self.history = history
        self._root = (
            root  # prefix of this client's keys, named in the error when the user has no right to them
        )
        self.closed = False
        self._files = None if settings.tls is None else ClientTls(*settings.tls)
        self._tls = self._context()
        self._clients = self._connect()
        self._places = {each: asyncio.Semaphore(CONNECTIONS_MAX) for each in settings.endpoints}
        self._openings = asyncio.Semaphore(OPENINGS_MAX)
        self._at = 0  # index of the endpoint that is asked first
        self._silences = 0  # requests in a row that were sent and not answered in time
        self.login = Login(
            settings, lambda path, body, timeout_s: self._post(self.endpoint, path, body, timeout_s, "")
        )

    @property
    def endpoint(self) -> Address:
        return self.settings.endpoints[self._at]

    @property
    def attempt_s(self) -> float:
        """How long one endpoint may take to answer, as adjusted to recent silences."""
        rounds = self._silences // len(self.settings.endpoints)
        return min(ATTEMPT_S * 2.0**rounds, ATTEMPT_S_MAX)

    def leave(self, endpoint: Address) -> None:
        """Ask the endpoint after this one first from now on, over a new connection: a firewall may have forgotten them all."""
        if endpoint == self.endpoint:
            self._at = (self._at + 1) % len(self.settings.endpoints)
            self._clients[self.endpoint].close_idle()

    async def ask(self, path: str, body: Json, *, timeout_s: float, linearizable: bool = True) -> Json:
        """Send the request to the endpoints in turn until one takes it, and return its answer.

        Raises EngineUnavailable, Overloaded (certainly not done), OutcomeUnknown, NotAllowed, Unsupported, InvalidInput,
        IncarnationChanged, and the EtcdRefusals that only the caller can judge.
        """
        deadline = _now_s() + timeout_s
        tried = 0
        while True:
            try:
                return await self.ask_at(
                    self.endpoint, path, body, timeout_s=deadline - _now_s(), linearizable=linearizable
                )
            except EngineUnavailable as error:
                tried += 1
                if self.closed or _now_s() >= deadline:
                    raise
                trouble = error
                report_retry(error)
            if tried % len(self.settings.endpoints) == 0:
                if _now_s() + 2 * PAUSE_S >= deadline:
                    raise trouble
                await sleep(PAUSE_S)

    async def read(self, path: str, body: Json, *, timeout_s: float, linearizable: bool = True) -> Json:
        """As `ask`, for requests that change nothing: they are repeated when an answer was lost. Never raises OutcomeUnknown."""
        deadline = _now_s() + timeout_s
        while True:
            try:
                return await self.ask(path, body, timeout_s=deadline - _now_s(), linearizable=linearizable)
            except OutcomeUnknown as error:
                if _now_s() + PAUSE_S >= deadline:
                    raise EngineUnavailable(str(error)) from error
                report_retry(error)
                await sleep(PAUSE_S)

    async def ask_at(
        self,
        endpoint: Address,
        path: str,
        body: Json,
        *,
        timeout_s: float,
        attempt_s: float | None = None,
        linearizable: bool = True,
    ) -> Json:
        """Send to this endpoint, with at most `attempt_s` for the answer. The rest of the time is for a login. Raises as `ask`."""
        deadline = _now_s() + timeout_s

        async def ask_as(token: str) -> Json:
            wait_s = min(attempt_s or self.attempt_s, deadline - _now_s())
            return await self._ask_once(endpoint, path, body, wait_s, token, linearizable=linearizable)

        token = await self.logged_in(timeout_s)
        try:
            return await ask_as(token)
        except EtcdRefusal as refusal:
            if not self.settings.user or reason_of(refusal) is not RefusalReason.TOKEN_BAD:
                raise self._translated(refusal, endpoint) from refusal
        self.login.forget(token)  # an expired token of the login ends no session
        try:
            return await ask_as(await self.logged_in(deadline - _now_s()))
        except EtcdRefusal as refusal:
            raise self._translated(refusal, endpoint) from refusal

    async def logged_in(self, timeout_s: float) -> str:
        """The login's token. Raises EngineUnavailable, NotAllowed, Unsupported."""
        try:
            return await self.login.token(timeout_s)
        except EtcdRefusal as refusal:
            raise self._translated(refusal, self.endpoint) from refusal

    async def version_at(self, endpoint: Address, timeout_s: float) -> str:
        """The version of that etcd, which every user may ask for. "" when it is not told, as behind a proxy for the gateway's paths only."""
        client = await self._client(endpoint)
        try:
            reply = await client.request("GET", "/version", {}, b"", timeout=timeout_s)
            return str(answer_of(reply.status, reply.body).get("etcdserver", ""))
        except EngineUnavailable, OutcomeUnknown, EtcdRefusal:
            return ""

    @asynccontextmanager
    async def stream(
        self, endpoint: Address, path: str, body: bytes
    ) -> AsyncIterator[tuple[HttpConnection, ResponseHead]]:
        """A connection on which answers keep coming. Raises EngineUnavailable when it cannot be opened. Reading from it raises what is
        in LOST."""
        token = await self.logged_in(LOGIN_S_MAX)
        # etcd ends a stream that asks for it once its member has lost the leader.
        headers = {**_headers(token), "Grpc-Metadata-hasleader": "true"}
        # On a connection that it may reuse, Go discards the unread requests in the body when it sends the first response.
        headers["Connection"] = "close"
        connection: HttpConnection | None = None
        try:
            async with self._openings, ResponseTimeout(self.attempt_s):
                (host, port), tls = endpoint, self._context()
                name = None if tls is None else host
                reader, writer = await open_streams(
                    lambda at: asyncio.open_connection(at, port, ssl=tls, server_hostname=name), host
                )
                configure_socket(writer.transport)
                connection = HttpConnection(reader, writer)
                await connection.send("POST", show_address(endpoint), path, headers, body)
                head = await connection.head()
        except BaseException as error:
            if connection is not None:
                connection.close()
            if not isinstance(error, LOST):
                raise
            self.leave(endpoint)
            raise EngineUnavailable(f"{show_address(endpoint)} cannot be reached: {_words(error)}") from error
        try:
            yield connection, head
        finally:
            connection.close()

    def count_lost_connections(self) -> int:
        return sum(client.count_lost_connections() for client in self._clients.values())

    def close_idle(self) -> None:
        for client in self._clients.values():
            client.close_idle()

    async def close(self) -> None:
        self.closed = True
        await self.login.close()
        for client in self._clients.values():
            await client.close()

    # --- one request ----------------------------------------------------------------------------------------------

    async def _ask_once(
        self, endpoint: Address, path: str, body: Json, wait_s: float, token: str, *, linearizable: bool
    ) -> Json:
        """Raises as `_post`, and IncarnationChanged."""
        mark = self.history.mark()
        told = await self._post(endpoint, path, body, wait_s, token)
        if "header" not in told and path == ALARM:  # up to 3.4
            return told
        try:
            header = header_of(told)
        except ProtocolViolation as error:
            self.leave(endpoint)
            raise OutcomeUnknown(
                f"{show_address(endpoint)} did not send a valid etcd response: {error}"
            ) from error
        self.history.see(mark, header, linearizable=linearizable, endpoint=show_address(endpoint))
        return told

    async def _post(self, endpoint: Address, path: str, body: Json, timeout_s: float, token: str) -> Json:
        """Raises EngineUnavailable when it was certainly not sent, OutcomeUnknown, Refusal."""
        if self.closed:
            raise EngineUnavailable("this engine is closed")
        data, began_s = msgspec.json.encode(body), _now_s()
        await self._take_place(endpoint, timeout_s)
        try:
            client = await self._client(endpoint)
            reply = await client.request("POST", path, _headers(token), data, timeout=timeout_s)
        except EngineUnavailable:
            self.leave(endpoint)
            raise
        except OutcomeUnknown:
            self.leave(endpoint)
            self._silences += _now_s() - began_s >= timeout_s >= ATTEMPT_S
            raise
        except asyncio.CancelledError:
            if _now_s() - began_s > SUSPECT_S:
                self.leave(endpoint)
            raise
        finally:
            self._places[endpoint].release()
        if _now_s() - began_s < ATTEMPT_S:
            self._silences = 0
        return answer_of(reply.status, reply.body)

    async def _take_place(self, endpoint: Address, timeout_s: float) -> None:
        """Wait for a free slot at the endpoint. The caller must release it. Raises EngineUnavailable."""
        if not self._places[endpoint].locked():
            await self._places[endpoint].acquire()  # returns at once, so it needs no timer
            return
        try:
            async with asyncio.timeout(timeout_s):
                await self._places[endpoint].acquire()
        except TimeoutError as error:
            raise EngineUnavailable(
                f"{CONNECTIONS_MAX} requests to {show_address(endpoint)} are already in progress"
            ) from error

    def _translated(self, refusal: EtcdRefusal, endpoint: Address) -> Exception:
        """The error that a refusal stands for; the refusal itself where only the caller can judge it."""
        words = f"{show_address(endpoint)}: {refusal.words}"
        what = reason_of(refusal)
        match what:
            case RefusalReason.TOKEN_BAD if self.settings.user:
                return EngineUnavailable(words)
            case RefusalReason.TOKEN_BAD:
                return NotAllowed(f"{words}; etcd requires authentication: use etcd://user:password@host")
            case RefusalReason.DENIED:
                below = f"below {self._root!r}" if self._root else "on the keys of its elections"
                return NotAllowed(
                    f"{words}; grant one of the roles of {self.settings.user!r} readwrite permission {below}"
                )
            case RefusalReason.NAMED_CERTIFICATE:
                return NotAllowed(
                    f"{words}; with authentication enabled, etcd's gateway only accepts client certificates "
                    "without a common name"
                )
            case RefusalReason.HOST_UNKNOWN:
                return NotAllowed(f"{words} Start it with --host-whitelist={endpoint[0]}, or enable TLS")
            case RefusalReason.TOO_LARGE:
                return InvalidInput(
                    "writes",
                    "exceed etcd's request size limit",
                    "write less, or raise --max-request-bytes",
                )
            case RefusalReason.TOO_MANY_OPERATIONS:
                return InvalidInput(
                    "writes",
                    "exceed etcd's limit of operations in a transaction",
                    "write less, or raise --max-txn-ops",
                )
            case RefusalReason.INVALID:
                return Unsupported(words)
            case RefusalReason.UNSERVED:
                return Unsupported(
                    f"{words}; specify a port on which etcd 3.4 or newer serves its JSON gateway (check "
                    "--listen-client-http-urls and --enable-grpc-gateway)"
                )
            case RefusalReason.BUSY:
                return Overloaded(words)
            case RefusalReason.CORRUPT:
                return EngineUnavailable(
                    f"{words}; etcd's members have inconsistent data: replace the member that differs from "
                    "the others"
                )
            case RefusalReason.NOT_DONE:
                self.leave(endpoint)
                return EngineUnavailable(words)
            case RefusalReason.UNKNOWN:
                self.leave(endpoint)
                return OutcomeUnknown(words)
            case _:
                return refusal

    async def _client(self, endpoint: Address) -> HttpClient:
        """HTTP clients with the present certificates."""
        tls = self._context()
        if tls is not self._tls:
            former, self._tls = self._clients, tls
            self._clients = self._connect()
            for client in former.values():
                await client.close()  # closes idle connections; requests under way finish
        return self._clients[endpoint]

    def _context(self) -> ssl.SSLContext | None:
        return None if self._files is None else self._files.context()

    def _connect(self) -> dict[Address, HttpClient]:
        return {
            each: HttpClient(*each, self._tls, idle_max=CONNECTIONS_MAX) for each in self.settings.endpoints
        }


def _headers(token: str) -> dict[str, str]:
    headers = {"Content-Type": "application/json"}
    if token:
        headers["Authorization"] = token
    return headers


def _words(error: BaseException) -> str:
    return str(error) or type(error).__name__


def _now_s() -> float:
    """For timeouts of calls only. Leases are measured by other clocks."""
    return asyncio.get_running_loop().time()
