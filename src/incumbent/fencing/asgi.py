"""ASGI middleware that rejects requests from a former leader. It requires an asyncio event loop."""

import asyncio
import sys
import threading
from collections.abc import AsyncIterator, Awaitable, Callable
from concurrent import futures
from contextlib import asynccontextmanager, suppress
from http import HTTPStatus
from typing import Any, Final

from incumbent.errors import (
    EngineError,
    EngineUnavailable,
    OutcomeUnknown,
    Overloaded,
    StaleToken,
    Unsupported,
)
from incumbent.fencing.api import Fence
from incumbent.fencing.asgi_bodies import (
    KeptResponse,
    Message,
    Receive,
    Scope,
    Send,
    receive_body,
    without_file_responses,
)
from incumbent.fencing.http import (
    ADMITTED,
    HOLDER_HEADER,
    TOKEN_HEADER,
    Admitted,
    ErrorResponse,
    RequestCheck,
    Required,
    declared_length,
    not_allowed,
)
from incumbent.fencing.spool import MAX_BODY_BYTES, Spool, check_max_body
from incumbent.fencing.turn import WAIT_S, check_wait
from incumbent.system import callbacks
from incumbent.system.awaited_calls import AwaitedCalls
from incumbent.system.threads import DaemonExecutor

__all__ = ["Application", "Fenced", "Message", "Receive", "Scope", "Send"]

Application = Callable[[Scope, Receive, Send], Awaitable[None]]

WAITERS_MAX: Final = 1000
"""Requests of one worker that may wait for the fence. The next one is answered 503."""
POLICY_VIOLATION: Final = 1008
"""RFC 6455, 7.4.1."""


class Fenced:
    """The ASGI version of `incumbent.fencing.wsgi.Fenced`: ``app = Fenced(app, fence)``.

    The accepted token is in ``scope["incumbent.fencing"]``. Requests are checked one at a time, in a separate
    thread. Lifespan events pass through.

    Args:
        app: The application to wrap.
        fence: The fence that stores the highest token.
        exclusive: Hold the fence's lock until the application has returned, which includes Starlette's background
            tasks, and only then send the response. Pass False if every handler checks the token again in its
            own transaction.
        max_body_bytes: The largest request, and with `exclusive` the largest response. The default is 64 MiB.
        required: Which requests must carry a token: ``"writes"``, ``"always"`` or ``"never"``.
        pass_websockets: Let WebSockets through unchecked, in which case the application must check each
            message. By default they are rejected, because a check on opening doesn't cover later messages.
        wait_s: How long a request waits for the fence before it gets a 503. The default is 5 seconds.
        allows: An async function that receives the scope before the token is checked. If it returns False,
            the response is 403 and the fence is unchanged. Without it, authenticate clients before this
            middleware, because any request with a higher token raises the fence.

    Raises:
        InvalidInput: An argument is invalid.
        Unsupported: `exclusive` is set, and the fence has no lock.
    """

    def __init__(
        self,
        app: Application,
        fence: Fence,
        *,
        exclusive: bool = True,
        max_body_bytes: int = MAX_BODY_BYTES,
        required: str = Required.WRITES,
        pass_websockets: bool = False,
        wait_s: float = WAIT_S,
        allows: Callable[[Scope], Awaitable[bool]] | None = None,
    ) -> None:
        self._app = app
        self._allows = allows
        self._max_body_bytes = check_max_body(max_body_bytes)
        self._pass_websockets = pass_websockets
        self._wait_s = check_wait(wait_s)
        self._door = RequestCheck(fence, exclusive=exclusive, required=required)
        self._fence = self._door.fence
        self._turn = asyncio.Lock()
        self._waiting = 0
        self._thread = DaemonExecutor(1, "incumbent-fence")

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        match scope["type"]:
            case "http":
                await self._http(scope, receive, send)
            case "websocket" if not self._pass_websockets:
                await receive()  # websocket.connect
                await send({"type": "websocket.close", "code": POLICY_VIOLATION, "reason": "not fenced"})
            case "lifespan" | "websocket":
                await self._app(scope, receive, send)
            case other:
                raise Unsupported(f"{self._fence.name}: requests of type {other!r} cannot be fenced")

    async def _http(self, scope: Scope, receive: Receive, send: Send) -> None:
        found = self._door.read(scope["method"], _lines(scope, TOKEN_HEADER), _lines(scope, HOLDER_HEADER))
        if isinstance(found, ErrorResponse):
            await _reply(found, scope, send)
        elif found is None:
            await self._app(scope, receive, send)
        elif self._allows is not None and not await callbacks.call_async(
            "allows", self._allows, scope, is_check=True
        ):
            await _reply(not_allowed(), scope, send)
        else:
            await self._admit(found, scope, receive, send)

    async def _admit(self, admitted: Admitted, scope: Scope, receive: Receive, send: Send) -> None:
        with Spool(self._max_body_bytes) as body:
            try:
                for line in _lines(scope, "Content-Length"):
                    body.expect(declared_length(line) or 0)
                replay = await receive_body(receive, body)
            except EngineError as error:
                await _reply(self._door.answer(error), scope, send)
                return
            if replay is None:
                return
            run = self._run_exclusively if self._door.holds_lock(scope["method"]) else self._run_after_check
            await run(admitted, {**scope, ADMITTED: admitted}, replay, send)

    async def _run_after_check(self, admitted: Admitted, scope: Scope, receive: Receive, send: Send) -> None:
        try:
            async with self._its_turn():
                await self._in_thread(lambda: self._fence.prime(admitted.token, admitted.holder))
        except (StaleToken, EngineError, OutcomeUnknown) as error:
            await _reply(self._door.answer(error), scope, send)
            return
        await self._run(scope, receive, send)

    async def _run_exclusively(self, admitted: Admitted, scope: Scope, receive: Receive, send: Send) -> None:
        """The response waits until the lock is released, so that a client that doesn't read it can't keep the lock."""
        ran = False
        failure: Exception | None = None
        with Spool(self._max_body_bytes) as body:
            response = KeptResponse(body, receive)
            try:
                async with self._its_turn(), self._held(admitted):
                    ran = True
                    try:
                        with self._door.handling():
                            await self._run(without_file_responses(scope), response.receive, response.send)
                    except Exception as error:
                        failure = error
            except (StaleToken, EngineError, OutcomeUnknown) as error:
                if ran:
                    raise self._door.lock_lost(error) from failure or error
                await _reply(self._door.answer(error), scope, send)
                return
            if not isinstance(failure, StaleToken):  # which contradicts the response
                await response.pass_on(send)
        if failure is not None:
            raise failure

    async def _run(self, scope: Scope, receive: Receive, send: Send) -> None:
        response = _Response(self._door, scope, send)
        try:
            await self._app(scope, receive, response.send)
        except StaleToken as stale:  # raised by the application's own check
            if not response.has_begun:
                await response.reject(stale)
            elif not response.is_rejection:
                raise

    @asynccontextmanager
    async def _its_turn(self) -> AsyncIterator[None]:
        if self._waiting >= WAITERS_MAX:
            raise Overloaded(f"{self._fence.name}: {WAITERS_MAX} requests are already waiting for the fence")
        self._waiting += 1
        try:
            async with asyncio.timeout(self._wait_s):
                await self._turn.acquire()
        except TimeoutError as error:
            raise EngineUnavailable(
                f"{self._fence.name}: timed out after {self._wait_s} s waiting for earlier requests to finish"
            ) from error
        finally:
            self._waiting -= 1
        try:
            yield
        finally:
            self._turn.release()

    @asynccontextmanager
    async def _held(self, admitted: Admitted) -> AsyncIterator[None]:
        """Hold the fence's lock in a thread. The thread releases it also when this task is cancelled, at any point."""
        loop = asyncio.get_running_loop()
        entered = asyncio.Event()
        leave = threading.Event()
        threads = _HandlerThreads()

        def hold() -> None:
            self._fence.prime(admitted.token, admitted.holder)  # durable before the application does anything
            with self._fence.write(admitted.token, admitted.holder):
                loop.call_soon_threadsafe(entered.set)
                leave.wait()
                threads.wait()

        holding = loop.run_in_executor(self._thread, hold)
        holding.add_done_callback(lambda _: entered.set())
        try:
            await entered.wait()
            if not holding.done():
                with threads:
                    yield
        finally:
            leave.set()
            await asyncio.wait({holding})
            failed = holding.exception()
        if failed is not None:
            raise failed

    async def _in_thread(self, act: Callable[[], None]) -> None:
        # Shielded: a cancelled request keeps its turn until the thread is free again.
        acting = asyncio.get_running_loop().run_in_executor(self._thread, act)
        try:
            await asyncio.shield(acting)
        except asyncio.CancelledError:
            await asyncio.wait({acting})
            acting.exception()  # retrieved, or asyncio logs it: the request was cancelled, so nothing waits for it
            raise


class _HandlerThreads(AwaitedCalls):
    """A cancelled handler's `asyncio.to_thread` call continues, and must not write after a successor's request."""

    def __init__(self) -> None:
        super().__init__()
        self._abandoned = list[futures.Future[Any]]()

    def on_abandoned(self, execution: futures.Future[Any]) -> None:
        self._abandoned.append(execution)

    def wait(self) -> None:
        """Unlike `futures.wait`, this also returns for a call that was cancelled before it began."""
        for execution in self._abandoned:
            with suppress(futures.CancelledError):
                execution.exception()


class _Response:
    """Passes on the application's response, unless that reports its own `StaleToken` as a server error.

    Starlette and FastAPI send their 500 while they handle the exception, and only then raise it again.
    """

    def __init__(self, check: RequestCheck, scope: Scope, send: Send) -> None:
        self._check = check
        self._scope = scope
        self._send = send
        self.has_begun = False
        self.is_rejection = False

    async def send(self, message: Message) -> None:
        if self.is_rejection:
            return
        error = sys.exception()
        if message.get("status") == HTTPStatus.INTERNAL_SERVER_ERROR and isinstance(error, StaleToken):
            await self.reject(error)
            return
        self.has_begun = True
        await self._send(message)

    async def reject(self, stale: StaleToken) -> None:
        self.has_begun = True
        self.is_rejection = True
        await _reply(self._check.answer(stale), self._scope, self._send)


def _lines(scope: Scope, header: str) -> list[str]:
    wanted = header.lower().encode()
    return [
        value.decode(errors="surrogateescape") for name, value in scope["headers"] if name.lower() == wanted
    ]


async def _reply(answer: ErrorResponse, scope: Scope, send: Send) -> None:
    headers = [(name.lower().encode(), value.encode()) for name, value in answer.headers]
    await send({"type": "http.response.start", "status": answer.status.value, "headers": headers})
    body = b"" if scope["method"] == "HEAD" else answer.body  # RFC 9110, 9.3.2
    await send({"type": "http.response.body", "body": body})
