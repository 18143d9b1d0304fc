"""Runs scripts on a few connections: with a timeout, safe to cancel, and never unclear whether a script may have run."""

from __future__ import annotations

import asyncio
import os
from dataclasses import dataclass
from typing import Any, Final

from incumbent.engines.redis.connection import RedisConnection, translated
from incumbent.engines.redis.scripts import Script
from incumbent.engines.redis.settings import RedisSettings
from incumbent.engines.redis.wire import ErrorReply, Word
from incumbent.errors import EngineUnavailable, OutcomeUnknown, Overloaded
from incumbent.net.pool import ConnectionPool
from incumbent.system.fork import OwningProcess

CONNECTIONS_MAX: Final = 4
"""Connections for calls. Renewals and notifications have one more each."""
PENDING_MAX: Final = 1024
"""Calls that may wait for a connection."""
REDIRECTIONS_MAX: Final = 3
_ELSEWHERE: Final = ("MOVED", "READONLY", "CLUSTERDOWN", "MASTERDOWN", "LOADING")
"""Error codes of a server that does not have the data, or not any more."""


@dataclass(frozen=True, slots=True)
class RedisHeader:
    """Identifies the data, and how far it has come. Part of every answer."""

    uuid: str
    format: str
    incarnation: int
    revision: int


class RedisPool:
    """Up to `size` connections, opened when needed."""

    def __init__(self, settings: RedisSettings, size: int) -> None:
        self._settings = settings
        self._prefix = "{" + settings.namespace + "}"
        self._named = self.address = (settings.host, settings.port)
        self._places = asyncio.Semaphore(size)
        self._idle = ConnectionPool[RedisConnection](
            self._connect, is_usable=lambda link: link.is_idle, close=RedisConnection.close, idle_max=size
        )
        self._pending = 0
        self._owner = OwningProcess()
        self._candidate = os.urandom(16).hex()  # the identity of the data, if this client creates it

    @property
    def closed(self) -> bool:
        return self._idle.closed

    async def run(
        self, script: Script, *arguments: Word, reads: bool = False
    ) -> tuple[RedisHeader, list[Any]]:
        """Run the script, and return its answer. `reads`: it changes nothing that matters, so a lost answer means "not done".

        Raises EngineUnavailable (nothing was done), OutcomeUnknown (it was sent, no answer came), Overloaded, NotAllowed.
        """
        self._owner.check()
        if self.closed:
            raise EngineUnavailable("this engine is closed")
        if self._places.locked():
            await self._wait_for_a_place()
        else:
            await self._places.acquire()  # at once
        try:
            return await self._redirected(script, arguments)
        except OutcomeUnknown as error:
            self._idle.clear()  # they lead to the same server, and each would wait for a timeout of its own
            if reads:
                raise EngineUnavailable(str(error)) from error
            raise
        finally:
            self._places.release()

    async def close(self) -> None:
        self._idle.close()

    async def _wait_for_a_place(self) -> None:
        """Wait for a free connection, with a timeout."""
        if self._pending >= PENDING_MAX:
            raise Overloaded(f"{PENDING_MAX} calls are waiting for the server")
        self._pending += 1
        try:
            async with asyncio.timeout(self._settings.timeout_s):
                await self._places.acquire()
        except TimeoutError as error:
            raise EngineUnavailable("all connections are waiting for the server") from error
        finally:
            self._pending -= 1

    async def _redirected(self, script: Script, arguments: tuple[Word, ...]) -> tuple[RedisHeader, list[Any]]:
        for _ in range(REDIRECTIONS_MAX):
            link = await self._idle.take()
            try:
                answer = await self._evaluated(link, script, arguments)
            except ErrorReply as error:
                if error.code in _ELSEWHERE:
                    link.close()
                    self._idle.clear()
                    self.address = self._named  # the name may lead to another server by now
                else:
                    self._idle.give_back(link)
                match error.code:
                    case "MOVED":
                        self.address = _node(error, link)
                        continue
                    case "ASK" if script.alone:
                        answer = await self._asked(_node(error, link), script, arguments)
                    case _:
                        raise translated(error, self._settings) from error
            else:
                self._idle.give_back(link)
            return _read(answer)
        raise EngineUnavailable("the nodes of the Redis Cluster redirect again and again")

    async def _asked(self, address: tuple[str, int], script: Script, arguments: tuple[Word, ...]) -> Any:
        """Ask the node that the slot is moving to. The session's key has arrived there, so it can be renewed during the move."""
        link = RedisConnection(self._settings, *address)
        await link.open()
        try:
            await link.ask("ASKING")
            return await link.ask("EVAL", script.text, *self._words(script, arguments))
        except ErrorReply as error:
            raise translated(error, self._settings) from error
        finally:
            link.close()

    async def _evaluated(self, link: RedisConnection, script: Script, arguments: tuple[Word, ...]) -> Any:
        words = self._words(script, arguments)
        try:
            return await link.ask("EVALSHA", script.digest, *words)
        except ErrorReply as error:
            if error.code != "NOSCRIPT":
                raise
            return await link.ask("EVAL", script.text, *words)

    def _words(self, script: Script, arguments: tuple[Word, ...]) -> list[Word]:
        keys = script.names(self._prefix, arguments)
        return [len(keys), *keys, self._candidate, *arguments]

    async def _connect(self) -> RedisConnection:
        link = RedisConnection(self._settings, *self.address)
        try:
            await link.open()
        except EngineUnavailable:
            self.address = self._named  # start again from the address in the URL
            raise
        return link


def _read(answer: Any) -> tuple[RedisHeader, list[Any]]:
    """Split what a script answers. Raises OutcomeUnknown for anything else, which no Redis server sends."""
    try:
        head, *rest = answer
        uuid, version, incarnation, revision = head.decode().split(" ")
        return RedisHeader(uuid, version, int(incarnation), int(revision)), rest
    except (TypeError, ValueError, AttributeError) as error:
        raise OutcomeUnknown(f"what answers there is not a Redis server: it says {answer!r:.100}") from error


def _node(error: ErrorReply, link: RedisConnection) -> tuple[str, int]:
    """The address in "MOVED 3999 10.0.0.7:6379" or "ASK …". A node that does not know its own host leaves it out."""
    host, _, port = error.text.rpartition(" ")[2].rpartition(":")
    return (host if host not in ("", "?") else link.address[0], int(port))
