"""Read and write nodes over kazoo's connection, with what all parts of one engine share: paths, history, time limits."""

import asyncio
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass, field
from typing import Any, Final

from kazoo import exceptions as kazoo_errors
from kazoo.client import KazooClient

from incumbent.engines.call_queue import CallQueue
from incumbent.engines.inputs import NeverUsed
from incumbent.engines.zookeeper import layout, wire
from incumbent.engines.zookeeper.history import ZooKeeperHistory
from incumbent.engines.zookeeper.hosts import ZooKeeperHosts
from incumbent.engines.zookeeper.kazoo_connection import KazooConnection
from incumbent.engines.zookeeper.layout import NodePaths
from incumbent.engines.zookeeper.pins import Pins
from incumbent.engines.zookeeper.refusals import refusal
from incumbent.engines.zookeeper.settings import ZooKeeperSettings
from incumbent.errors import EngineUnavailable, IncumbentError, OutcomeUnknown
from incumbent.system.fork import OwningProcess

CALLS_MAX: Final = 64
"""Calls for members, cells and watches that an engine has in flight. Calls for sessions don't count."""

Op = Callable[[KazooClient], Any]
NoNode: Final = kazoo_errors.NoNodeError
NodeExists: Final = kazoo_errors.NodeExistsError
BadVersion: Final = kazoo_errors.BadVersionError
NotEmpty: Final = kazoo_errors.NotEmptyError
NoAuth: Final = kazoo_errors.NoAuthError


class _NoParent(EngineUnavailable):
    """A node could not be made because the one above it is not there."""


@dataclass(frozen=True, slots=True)
class Incarnation:
    number: int
    counter: int  # of its node, for transactions to compare
    raised_at: int  # zxid; 0 = never


@dataclass(slots=True)
class ZooKeeperStore:
    settings: ZooKeeperSettings
    paths: NodePaths
    kazoo: KazooConnection
    history: ZooKeeperHistory = field(default_factory=ZooKeeperHistory)
    hosts: ZooKeeperHosts = field(init=False)  # for the connections of sessions; kazoo keeps its own order
    call_timeout_s: float = field(init=False)
    owner: OwningProcess = field(default_factory=OwningProcess)
    calls: CallQueue = field(default_factory=lambda: CallQueue(CALLS_MAX))
    pins: Pins = field(default_factory=Pins)
    closed: bool = False
    only_reads: bool = False  # for commands that look: no node is created

    def __post_init__(self) -> None:
        self.hosts = ZooKeeperHosts(self.settings.hosts)
        self.call_timeout_s = self.settings.timeout_s

    def check_open(self) -> None:
        self.owner.check()
        if self.closed:
            raise EngineUnavailable("this engine is closed")

    def turn(self) -> AbstractAsyncContextManager[None]:
        """Wait until another call may be sent. Take deadlines inside the block."""
        self.check_open()
        return self.calls.turn()

    def deadline_s(self) -> float:
        return self.now_s() + self.call_timeout_s

    def now_s(self) -> float:
        """For timeouts of calls only. Leases are measured by other clocks."""
        return asyncio.get_running_loop().time()

    async def read(self, *ops: Op, deadline_s: float | None = None, denials: bool = False) -> list[Any]:
        """Raises EngineUnavailable, NotAllowed, Overloaded. With `denials`, NoAuth is a result like NoNode."""
        self.check_open()
        results, zxid = await self.kazoo.ask(
            *ops, writes=False, timeout=self._left_s(deadline_s), denials=denials
        )
        self.history.newest = max(self.history.newest, zxid)
        return results

    async def fresh(self, *ops: Op, deadline_s: float | None = None) -> list[Any]:
        """Read after a commit, so that everything that was acknowledged before shows.

        Raises as `read`.
        """
        self.check_open()
        asked_after = self.history.newest
        (barrier, *results), zxid = await self.kazoo.ask(
            commit(("check", self.paths.home, -1)), *ops, writes=False, timeout=self._left_s(deadline_s)
        )
        self.history.committed(asked_after, zxid)
        failed = failure(barrier)
        if failed is not None:
            if not isinstance(failed[1], NoNode):
                raise unexpected(failed[1])
            await self.found(deadline_s=deadline_s)  # the ensemble was emptied
            return await self.read(*ops, deadline_s=deadline_s)
        return results

    async def write(self, *ops: Op, deadline_s: float | None = None) -> list[Any]:
        """Raises OutcomeUnknown, EngineUnavailable, NotAllowed, Overloaded."""
        self.check_open()
        asked_after = self.history.newest
        results, zxid = await self.kazoo.ask(*ops, writes=True, timeout=self._left_s(deadline_s))
        self.history.committed(asked_after, zxid)
        return results

    async def found(self, *, deadline_s: float | None = None) -> None:
        """Create the engine's own nodes where they are missing. Raises NotAllowed when the user may not read them, and InvalidInput when
        they are missing and this engine only reads."""
        paths = self.paths
        incarnation, *others = await self.read(
            get(paths.incarnation), exists(paths.sessions), exists(paths.groups), deadline_s=deadline_s
        )
        if isinstance(incarnation, NoNode) or None in others:
            if self.only_reads:
                raise NeverUsed(f"the nodes below {paths.home}")
            await self._make_path(paths.home, deadline_s)
            await self.make(paths.sessions, paths.groups, deadline_s=deadline_s)
            await self.make(paths.incarnation, data=b"0", deadline_s=deadline_s)

    async def _make_path(self, path: str, deadline_s: float | None) -> None:
        """Try the lowest node first, since a user may have no rights on those above, not even to see that they exist."""
        missing = [path]
        while missing:
            try:
                await self.make(missing[-1], deadline_s=deadline_s)
                missing.pop()
            except _NoParent:
                missing.append(missing[-1].rpartition("/")[0])

    async def make(self, *paths: str, data: bytes = b"", deadline_s: float | None = None) -> None:
        """Create persistent nodes where they are missing, parents first. Raises as `write`."""

        def creation(path: str) -> Op:
            return lambda client: client.create_async(path, data)

        try:
            for result in await self.write(*map(creation, paths), deadline_s=deadline_s):
                if isinstance(result, NoNode):
                    raise _NoParent("incumbent's nodes are being removed")
                if isinstance(result, Exception) and not isinstance(result, NodeExists):
                    raise unexpected(result)
        except OutcomeUnknown as error:
            raise EngineUnavailable(f"could not create nodes: {error}") from error

    def incarnation(self, read: Any) -> Incarnation:
        """The incarnation, from what was read of its node. Raises IncarnationChanged."""
        if isinstance(read, Exception):
            if not isinstance(read, NoNode):
                raise unexpected(read)
            self.history.found(0)
            return Incarnation(0, -1, 0)
        data, stat = read
        number = layout.decode_incarnation(data)
        self.history.found(number)
        return Incarnation(number, stat.version, stat.mzxid if number else 0)

    def _left_s(self, deadline_s: float | None) -> float:
        return self.call_timeout_s if deadline_s is None else max(0.0, deadline_s - self.now_s())


def get(path: str) -> Op:
    return lambda client: client.get_async(path)


def exists(path: str) -> Op:
    return lambda client: client.exists_async(path)


def children(path: str) -> Op:
    return lambda client: client.get_children_async(path, include_data=True)


def as_read(answer: wire.WireAnswer) -> Any:
    """An answer from a session's connection in the form of kazoo's. Raises NotAllowed, SessionGone, OutcomeUnknown."""
    refused = refusal(answer.error)
    if refused is not None:
        raise refused
    return NoNode() if answer.error == wire.NO_NODE else (answer.held, answer.stat)


def commit(*steps: tuple[Any, ...]) -> Op:
    """A transaction: ("check", path, version), ("set_data", path, data, version), ("create", path), ("delete", path)."""

    def start(client: KazooClient) -> Any:
        transaction = client.transaction()
        for name, *arguments in steps:
            getattr(transaction, name)(*arguments)
        return transaction.commit_async()

    return start


def failure(result: Any) -> tuple[int, Exception] | None:
    """The index of the step that made a transaction fail, and its error; None when all steps were done."""
    if isinstance(result, Exception):
        return 0, result
    for at, step in enumerate(result):
        if isinstance(step, Exception) and not isinstance(step, kazoo_errors.RolledBackError):
            return at, step
    return None


def unexpected(error: Exception) -> IncumbentError:
    """The error to raise for an exception of kazoo's that the caller did not expect."""
    refused = refusal(getattr(error, "code", wire.OK))
    return OutcomeUnknown(f"ZooKeeper returned {error!r}") if refused is None else refused
