"""Connects to the server in the URL, or to any working node of its Redis Cluster, but never to a server outside it."""

import asyncio
from contextvars import Context
from functools import partial
from typing import Any, Final

from incumbent.engines.redis.connection import RedisConnection, translated
from incumbent.engines.redis.settings import RedisSettings
from incumbent.engines.redis.wire import ErrorReply
from incumbent.errors import EngineUnavailable, InvalidInput, OutcomeUnknown
from incumbent.net.address import Address, show_address
from incumbent.system.tasks import start_task

LEARNED_MAX: Final = 8
"""Addresses that are kept besides those in the URL. Any one working node redirects to the right one."""
NEXT_NODE_S: Final = 0.1
"""After this time, the next address is tried too. A renewal gives up long before a connection times out."""
STRAGGLERS_S: Final = 0.25
"""How long to wait for other nodes once one has reported that the cluster is down. That one may be partitioned."""
COMPARE_S: Final = 1.0
"""How long the first connection waits for the URL's other hosts, to check that they are in the same cluster."""
_UUID: Final = "return redis.call('HMGET', KEYS[1], 'uuid')[1]"


class _ClusterDown(EngineUnavailable):
    """The node responds, but serves no keys."""


class _OtherServer(EngineUnavailable):
    """The server is not a node of the known cluster."""


class ClusterNodes:
    """What is known about the nodes. It keeps no connection open."""

    epoch = ""  # only Sentinels count failovers

    def __init__(self, settings: RedisSettings) -> None:
        self._settings, self._named = settings, settings.addresses
        self._learned: list[Address] = []
        self._ids: set[bytes] = set()  # of the nodes; they identify the cluster
        self._uuid: bytes | None = None  # of the data; without CLUSTER SLOTS, it identifies one node
        self._may_list = True
        self._is_plain = False  # the URL's only host is not in a cluster
        self._is_compared = len(self._named) == 1

    async def connect(self, moved_to: Address | None = None) -> RedisConnection:
        """`moved_to` is the target of a redirection. Raises EngineUnavailable, NotAllowed, InvalidInput."""
        if moved_to is not None or self._is_plain:
            return await self._open(moved_to or self._named[0], is_fallback=False)
        attempts: list[asyncio.Task[RedisConnection]] = []
        link: RedisConnection | None = None
        found = partial(_outcomes, attempts)
        try:
            for address in dict.fromkeys((*self._named, *self._learned)):  # the URL first: a name may move
                opening = self._open(address, is_fallback=address not in self._named)
                attempts.append(start_task(opening, context=Context()))
                if self._is_compared:
                    await asyncio.wait(attempts[-1:], timeout=NEXT_NODE_S)
                if found(RedisConnection):
                    break
            pending = set(attempts)
            while pending and not found(RedisConnection, _ClusterDown):
                _, pending = await asyncio.wait(pending, return_when=asyncio.FIRST_COMPLETED)
            if not (self._is_compared and found(RedisConnection)):
                await asyncio.wait(attempts, timeout=STRAGGLERS_S if self._is_compared else COMPARE_S)
            if not self._is_compared and (others := found(_OtherServer)):
                fix = "list several hosts only for one Redis Cluster; specify one primary, or add master_name if the hosts are Sentinels"
                raise InvalidInput("url", str(others[0]), fix)
            if not found(RedisConnection):
                raise self._failure(attempts)
            connections: list[RedisConnection] = found(RedisConnection)
            link = connections[0]
            self._is_compared = True
            return link
        finally:
            for attempt in attempts:
                attempt.cancel()
            for spare in found(RedisConnection):
                if spare is not link:
                    spare.close()

    async def close(self) -> None:
        """There is nothing to close, unlike with Sentinels."""

    def _failure(self, attempts: list[asyncio.Task[RedisConnection]]) -> Exception:
        """Only a host in the URL can cause a permanent error. Any other address may be outdated."""
        named: list[Exception] = _outcomes(attempts[: len(self._named)], Exception)
        if sum(isinstance(each, _OtherServer) for each in named) == len(self._named) > 1:
            self._ids, self._is_compared = set(), False  # the cluster was replaced, so start again
        prefix, errors = f"{self._settings.shown}: ", _outcomes(attempts, Exception)
        reasons = "; ".join(dict.fromkeys(str(each).removeprefix(prefix) for each in errors))
        lasting = [each for each in named if not isinstance(each, EngineUnavailable)]
        return lasting[0] if lasting else EngineUnavailable(prefix + reasons)

    async def _open(self, address: Address, *, is_fallback: bool) -> RedisConnection:
        link = RedisConnection(self._settings, *address)
        await link.open()
        try:
            if not self._is_plain:
                await self._check(link, is_fallback=is_fallback)
        except BaseException:
            link.close()
            raise
        return link

    async def _check(self, link: RedisConnection, *, is_fallback: bool) -> None:
        """Verify that the server is a working node of the cluster, and learn the other nodes from it."""
        name, is_only_host = show_address(link.address), self._named == (link.address,)
        hello = await link.ask_optional("HELLO", 2)  # needs no permission
        if not (isinstance(hello, list) and b"cluster" in hello):
            if not is_only_host:
                raise _OtherServer(f"{name} is not a node of a Redis Cluster")
            self._is_plain = True
            return
        uuid = await self._read_uuid(link)
        slots = await link.ask_optional("CLUSTER", "SLOTS") if self._may_list else None
        nodes = [node for shard in slots or () for node in shard[2:]]
        ids = {each for node in nodes for each in node[2:3]}
        is_known = bool(ids & self._ids) if ids else uuid is not None and uuid == self._uuid
        if not is_known and (is_fallback or (ids and self._ids and not is_only_host)):
            raise _OtherServer(f"{name} does not seem to be in the same Redis Cluster as the other nodes")
        self._ids, self._uuid = ids or self._ids, uuid or self._uuid
        self._may_list = bool(self._ids)
        listed = [node_address((host or b"").decode(), port, link) for host, port, *_ in nodes]
        self._learned = list(dict.fromkeys((link.address, *(listed or self._learned))))[:LEARNED_MAX]

    async def _read_uuid(self, link: RedisConnection) -> Any:
        """None if another node has the data, or there is none yet."""
        try:
            return await link.ask("EVAL", _UUID, 1, "{" + self._settings.namespace + "}meta")
        except OutcomeUnknown as error:
            raise EngineUnavailable(str(error)) from error
        except ErrorReply as error:
            if error.code == "CLUSTERDOWN":
                raise _ClusterDown(f"{self._settings.shown}: {error}") from error
            if error.code not in ("MOVED", "ASK"):
                raise translated(error, self._settings) from error
        return None


def _outcomes(attempts: list[asyncio.Task[RedisConnection]], *kinds: type) -> list[Any]:
    """The connections or errors of these types, of the attempts that have finished."""
    outcomes = (
        each.exception() or each.result() for each in attempts if each.done() and not each.cancelled()
    )
    return [each for each in outcomes if isinstance(each, kinds)]


def node_address(host: str, port: int, link: RedisConnection) -> Address:
    """An address that `link` has reported. A node that does not know its own host leaves it out."""
    return (host if host not in ("", "?") else link.address[0], port)
