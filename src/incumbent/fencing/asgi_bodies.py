"""Receives an ASGI request's body before the fence is locked, and keeps its response until the lock is released."""

import asyncio
from collections.abc import Awaitable, Callable, MutableMapping
from typing import Any, Final

from incumbent.fencing.spool import Spool

Scope = MutableMapping[str, Any]
Message = MutableMapping[str, Any]
Receive = Callable[[], Awaitable[Message]]
Send = Callable[[Message], Awaitable[None]]

_FILE_EXTENSIONS: Final = ("http.response.pathsend", "http.response.zerocopysend")


async def receive_body(receive: Receive, body: Spool) -> Receive | None:
    """Store the whole body, and return a function that replays it, or None if the client has disconnected."""
    has_more = True
    while has_more:
        message = await receive()
        if message["type"] == "http.disconnect":
            return None
        body.write(message.get("body", b""))
        has_more = message.get("more_body", False)
    pieces = body.pieces()

    async def replay() -> Message:
        for piece, has_more in pieces:
            return {"type": "http.request", "body": piece, "more_body": has_more}
        return await receive()

    return replay


def without_file_responses(scope: Scope) -> Scope:
    """The application may close or delete a file before its kept response is sent, so it must send the contents."""
    extensions = scope.get("extensions") or {}
    kept = {name: value for name, value in extensions.items() if name not in _FILE_EXTENSIONS}
    return {**scope, "extensions": kept}


class KeptResponse:
    """Stands in for the server while the application responds."""

    def __init__(self, body: Spool, receive: Receive) -> None:
        self._body = body
        self._receive = receive
        self._receivers: set[asyncio.Timeout] = set()
        self._head: list[Message] = []
        self._trailers: list[Message] = []
        self._is_complete = False

    async def receive(self) -> Message:
        """Report a disconnect once the response is complete, as a server does. The application may wait for that."""
        if not self._is_complete:
            try:
                async with asyncio.timeout(None) as interruption:
                    self._receivers.add(interruption)
                    try:
                        return await self._receive()
                    finally:
                        self._receivers.discard(interruption)
            except TimeoutError:
                if not self._is_complete:
                    raise
        return {"type": "http.disconnect"}

    async def send(self, message: Message) -> None:
        if message["type"] == "http.response.body":
            self._body.write(message.get("body", b""))
            self._is_complete = not message.get("more_body", False)
            while self._is_complete and self._receivers:
                self._receivers.pop().reschedule(0)
        elif self._is_complete:
            self._trailers.append(message)
        else:
            self._head.append(message)

    async def pass_on(self, send: Send) -> None:
        """Send the response. Of an incomplete one nothing is sent, so the server reports an error."""
        if not self._is_complete:
            return
        for message in self._head:
            await send(message)
        for piece, has_more in self._body.pieces():
            await send({"type": "http.response.body", "body": piece, "more_body": has_more})
        for message in self._trailers:
            await send(message)
