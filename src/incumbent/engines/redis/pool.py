"""Runs scripts on one pipelined connection: with a timeout, safe to cancel, and never unclear whether a script may have run."""

import asyncio
import os
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final
from weakref import WeakSet

import msgspec

from incumbent.engines.call_queue import CallQueue
from incumbent.engines.redis.connection import RedisConnection, translated
from incumbent.engines.redis.nodes import ClusterNodes, node_address
from incumbent.engines.redis.scripts import HELLO, MARKS_MAX, Script
from incumbent.engines.redis.sentinels import Sentinels
from incumbent.engines.redis.settings import RedisSettings
from incumbent.engines.redis.wire import ErrorReply, Word
from incumbent.errors import EngineUnavailable, IncumbentError, OutcomeUnknown
from incumbent.net.address import Address
from incumbent.net.pool import ConnectionPool
from incumbent.net.shared_connections import ConnectionShortage
from incumbent.system.fork import OwningProcess

IN_FLIGHT_MAX: Final = MARKS_MAX
"""Calls that are sent and not answered yet. With more, a join could be overtaken by more leaves than a session remembers."""
REDIRECTIONS_MAX: Final = 3
_ELSEWHERE: Final = ("MOVED", "READONLY", "MASTERDOWN", "LOADING", "NOREPLICAS")
"""Error codes of a server that does not have the data, or that may have been replaced."""
_LOGGED_OUT: Final = ("NOAUTH", "WRONGPASS")
"""Error codes on a connection whose credentials have expired. A new one reads the password file again."""
type Argument = Word | Callable[[], Word]
"""A function is called at the moment when the script is sent."""


class RedisHeader(msgspec.Struct, frozen=True):
    """Identifies the data, and how far it has come. Part of every answer."""

    uuid: str
    format: str
    incarnation: int
    revision: int
    longest_ms: int  # how long the longest session on the server lasts without a renewal
    inherited: int  # the revision that the primary had when it took over
    primary: str  # changes with every failover that a script has noticed
    restarted_us: int = 0  # when a script last noticed a restart
    kept: int = 0  # the revision at that time


class RedisPool:
    """Sends up to `size` calls at once, on a connection that is opened when needed.

    Pass the first pool's `servers` to the other pools of an engine, so that they share what is known.
    Only the first pool closes it.
    """

    def __init__(
        self, settings: RedisSettings, size: int, servers: ClusterNodes | Sentinels | None = None
    ) -> None:
        self._settings = settings
        self.servers = servers or (Sentinels(settings) if settings.sentinel else ClusterNodes(settings))
        self._is_first = servers is None
        self._prefix = "{" + settings.namespace + "}"
        self.address = (settings.host, settings.port)  # of the last connection for calls
        self._moved_to: Address | None = None  # only for the next connection
        self._size = size
        self._queue = CallQueue(size)
        self._connecting = asyncio.Lock()
        self._link: RedisConnection | None = None  # shared while there are calls, then kept in `_idle`
        self._idle = ConnectionPool[RedisConnection](
            self._connect, is_usable=lambda link: link.is_idle, close=RedisConnection.close, idle_max=1
        )
        self.other: RedisPool | None = None  # its connection is used while none can be opened
        self.shortage = ConnectionShortage()
        self._lent = WeakSet[RedisConnection]()  # opened by `connect`
        self._failures = 0  # how often the server could not be reached
        self._last_failure = ""
        self._owner = OwningProcess()
        self._candidate = os.urandom(16).hex()  # the identity of the data, if this client creates it

    @property
    def closed(self) -> bool:
        return self._idle.closed

    async def run(
        self, script: Script, *arguments: Argument, reads: bool = False
    ) -> tuple[RedisHeader, list[Any]]:
        """Run the script, and return its answer. `reads`: it changes nothing that matters, so a lost answer means "not done".

        A call waits for its turn as long as the server keeps answering the calls before it.
        Raises EngineUnavailable (nothing was done), OutcomeUnknown (it was sent, no answer came), Overloaded, NotAllowed.
        """
        self._owner.check()
        try:
            async with self._queue.turn():
                try:
                    return await self._redirected(script, arguments, self._failures)
                except asyncio.CancelledError:
                    # The caller may have given up on a dead connection. Keep it only if other calls may be using it.
                    if self._link is not None and self._size == 1:
                        self._link.close()
                    raise
        except OutcomeUnknown as error:
            self._note_failure(error)
            if reads:
                raise EngineUnavailable(str(error)) from error
            raise
        finally:
            if self._link is not None and not self._queue.in_flight:
                link, self._link = self._link, None
                if link.is_idle:
                    self._idle.give_back(link)
                elif (
                    link.is_open
                    and self.other is not None
                    and self.other.open_link is None
                    and not self.closed
                ):
                    self._link = link  # renewals may need it, and it closes itself if the server is silent
                else:
                    link.close()

    async def connect(self) -> RedisConnection:
        """Open a connection for another purpose, to the primary or any node of a Redis Cluster. The caller closes it."""
        link = await self.servers.connect()
        self._lent.add(link)
        return link

    @property
    def open_link(self) -> RedisConnection | None:
        return next((each for each in (self._link, *self._idle) if each is not None and each.is_open), None)

    def count_lost_connections(self) -> int:
        return self._failures + self._idle.count_lost()

    def share_with(self, other: RedisPool) -> None:
        self.other, other.other, self.shortage = other, self, other.shortage

    def _borrow(self) -> RedisConnection | None:
        """Return the other pool's connection for one call, if this one can't open its own."""
        if self.other is None or not self.shortage.may_borrow(urgent=self._size == 1):
            return None
        if (link := self.other.open_link) is not None:
            link.is_shared = True
            self.shortage.warn()
        return link

    async def reconnect(self, timeout_s: float) -> bool:
        """Replace the connection with a new one. Returns False, and keeps the old one, if none can be opened in that time."""
        with suppress(IncumbentError, TimeoutError, ErrorReply):
            async with asyncio.timeout(timeout_s), self._queue.turn():
                link = await self._working_link()
                self.disconnect()
                self._idle.give_back(link)
                return True
        return False

    async def _working_link(self, moved_to: Address | None = None) -> RedisConnection:
        """A new connection that can run our scripts. A server at `maxclients` accepts one, and then closes it."""
        link = await self.servers.connect(moved_to)
        try:
            await self._evaluated(link, HELLO, ())
        except BaseException as error:
            link.close()
            if isinstance(error, ErrorReply) and error.code == "MOVED" and moved_to is None:
                return await self._working_link(_node(error, link))
            raise
        return link

    def disconnect(self) -> None:
        """Close all connections, including those that `connect` returned. The next call starts from the address in the URL."""
        self._moved_to = None
        self._idle.clear()
        for link in self._lent:
            link.close()
        if self._link is not None:
            self._link.close()

    async def close(self) -> None:
        self._idle.close()
        self.disconnect()
        if self._is_first:
            await self.servers.close()

    def _note_failure(self, error: Exception) -> None:
        self._failures += 1
        self._last_failure = str(error)

    async def _open_link(self, failures: int) -> RedisConnection:
        """Calls that waited during a failure fail too. Otherwise each would wait for a timeout of its own."""
        async with self._connecting:
            if self._link is None or not self._link.is_open:
                if self._failures != failures:
                    raise EngineUnavailable(self._last_failure)
                if not self.closed:
                    self._link = await self._idle.take()
            if self._link is None or self.closed:
                raise EngineUnavailable("this engine is closed")  # `run` closes the connection
            return self._link

    async def _redirected(
        self, script: Script, arguments: tuple[Argument, ...], failures: int
    ) -> tuple[RedisHeader, list[Any]]:
        for _ in range(REDIRECTIONS_MAX):
            link = self._link
            if link is None and not self._connecting.locked():
                link = self._link = self._idle.take_idle()
            elif link is not None and (not link.is_open or self.closed):
                link = None
            if link is None:
                try:
                    link = self._borrow() or await self._open_link(failures)
                except EngineUnavailable:
                    if (link := self._borrow()) is None:
                        raise
            try:
                answer = await self._evaluated(link, script, arguments)
            except asyncio.CancelledError:
                if self._size == 1:
                    self.shortage.connect_next()  # a borrowed connection may be dead
                raise
            except ErrorReply as error:
                if error.code in _ELSEWHERE or error.code in _LOGGED_OUT:
                    link.close()  # the name may lead to another server by now
                elif error.code == "CLUSTERDOWN":
                    await self._leave_if_partitioned(link)
                match error.code:
                    case "MOVED":
                        self._moved_to = _node(error, link)
                        continue
                    case "ASK" if script.alone:
                        answer = await self._asked(_node(error, link), script, arguments)
                    case _:
                        raise translated(error, self._settings) from error
            head, rest = _read(answer)
            if self._size == 1:
                self.shortage.renewed()
            if head.uuid == self._candidate and head.revision:
                self._candidate = os.urandom(
                    16
                ).hex()  # if this data is lost, its successor must look different
            return head, rest
        raise EngineUnavailable("the nodes of the Redis Cluster redirected the request too many times")

    async def _leave_if_partitioned(self, link: RedisConnection) -> None:
        """Keep the connection unless another node works. Usually all are waiting for the failover of another shard."""
        if not self._connecting.locked():
            async with self._connecting:
                self._idle.give_back(await self.servers.connect())
                link.close()

    async def _asked(self, address: Address, script: Script, arguments: tuple[Argument, ...]) -> Any:
        """Ask the node that the slot is moving to. The session's key has arrived there, so it can be renewed during the move."""
        link = await self.servers.connect(address)
        try:
            await link.ask("ASKING")
            text = f"ARGV.importing = true {script.text}"  # sessions that are missing here have not expired
            return await link.ask("EVAL", text, *self._words(script, arguments))
        except ErrorReply as error:
            raise translated(error, self._settings) from error
        finally:
            link.close()

    async def _evaluated(self, link: RedisConnection, script: Script, arguments: tuple[Argument, ...]) -> Any:
        words = self._words(script, arguments)
        try:
            return await link.ask("EVALSHA", script.digest, *words)
        except ErrorReply as error:
            if error.code != "NOSCRIPT":
                raise
            return await link.ask("EVAL", script.text, *words)

    def _words(self, script: Script, arguments: tuple[Argument, ...]) -> list[Word]:
        keys = script.names(self._prefix, arguments)
        return [
            len(keys),
            *keys,
            f"{self._candidate}{self.servers.epoch}",
            *[each() if callable(each) else each for each in arguments],
        ]

    async def _connect(self) -> RedisConnection:
        try:
            with self.shortage.connecting():
                link = await self.servers.connect(self._moved_to)
        except EngineUnavailable as error:
            self._note_failure(error)
            raise
        finally:
            self._moved_to = None  # also if a renewal gives up, since only another node knows the successor
        self.address = link.address
        return link


def _read(answer: Any) -> tuple[RedisHeader, list[Any]]:
    """Split what a script answers. Raises OutcomeUnknown for anything else, which no Redis server sends."""
    try:
        head, *rest = answer
        uuid, version, incarnation, revision, longest, inherited, replid, epoch, *more = head.decode().split()
        counters = int(incarnation), int(revision), int(longest), int(inherited)
        return RedisHeader(uuid, version, *counters, f"{replid} {epoch}", *map(int, more)), rest
    except (TypeError, ValueError, AttributeError) as error:
        raise OutcomeUnknown(f"the server is not Redis: it responded with {answer!r:.100}") from error


def _node(error: ErrorReply, link: RedisConnection) -> Address:
    """The address in "MOVED 3999 10.0.0.7:6379" or "ASK …"."""
    host, _, port = error.text.rpartition(" ")[2].rpartition(":")
    return node_address(host, int(port), link)
