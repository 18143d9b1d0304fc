"""Read cells, and write several in one transaction."""

import asyncio
import contextlib
from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final

from incumbent.engines.api import Cell, CellWrite, Claimed
from incumbent.engines.zookeeper import cells
from incumbent.engines.zookeeper.cells import StoredCell, TransactionTrace
from incumbent.engines.zookeeper.members import check_first
from incumbent.engines.zookeeper.store import (
    BadVersion,
    NodeExists,
    NoNode,
    Op,
    ZooKeeperStore,
    children,
    commit,
    exists,
    failure,
    get,
    unexpected,
)
from incumbent.errors import (
    EngineUnavailable,
    IncumbentError,
    NotAllowed,
    NotFirst,
    OutcomeUnknown,
    Overloaded,
    VersionConflict,
)

type Step = tuple[Any, ...]

GUARDS: Final = 2
"""Checks in front of a guarded transaction: of the member and of the incarnation."""


async def read_cell(store: ZooKeeperStore, group: str, name: str) -> Cell:
    deadline_s = store.deadline_s()
    path = store.paths.cell(group, name)
    while True:
        (found,) = await store.fresh(get(path), deadline_s=deadline_s)
        cell = inline(found)
        if cell is not None:
            return cell
        stored = stored_cell(found)
        (value,) = await store.read(get(f"{path}/{stored.apart_name}"), deadline_s=deadline_s)
        if not isinstance(value, Exception):
            return Cell(value[0], stored.version)
        if not isinstance(value, NoNode):
            raise unexpected(value)
        if store.now_s() >= deadline_s:  # the cell was overwritten during each attempt to read it
            raise EngineUnavailable("the cell changed during each attempt to read it")


def inline(found: Any) -> Cell | None:
    """The cell that was read; None when its value has a node of its own."""
    stored = stored_cell(found)
    return None if stored.apart else Cell(stored.value, stored.version)


@dataclass(frozen=True, slots=True)
class ZooKeeperCellStep:
    store: ZooKeeperStore
    group: str
    writes: Sequence[CellWrite]
    claimed: Claimed | None
    writer: bytes  # random, this step's own
    _pins: list[str] = field(default_factory=list, init=False)

    async def do(self) -> tuple[Cell, ...]:
        """Write the cells, at most once. Raises NotFirst, VersionConflict, EngineUnavailable, OutcomeUnknown."""
        deadline_s = self.store.deadline_s()
        try:
            written = await self._until_decided(deadline_s)
        except Exception, asyncio.CancelledError:
            for path in self._pins:
                self.store.kazoo.send(commit(("delete", path)), partial(self._unpinned, path))
            raise
        for path in self._pins:
            self.store.pins.release(path)
        return written

    def _unpinned(self, path: str, result: Any) -> None:
        failed = failure(result)
        if failed is None or isinstance(failed[1], NoNode):
            self.store.pins.release(path)

    async def _guard_against_pruning(self, deadline_s: float) -> list[Step]:
        """Return steps that make the transaction fail if a cell is pruned from now on.

        ZooKeeper compares a node's counter, and that starts again when a cell is pruned and rewritten. So each cell whose
        version is compared gets a *pin*, an empty node that pruning deletes too. A guarded write needs none, because a group
        with a member is not pruned.

        A quota or an ACL may forbid a pin, and operators must still be able to act then. Such a write checks the counter
        of all prunes instead. It is only the second choice, because release 0.3.0 doesn't raise that counter, and because
        the prune of any other group makes the write start again.
        """
        compared = [write for write in self.writes if write.expected_version and self.claimed is None]
        pinned = [await self._pin(f"{self._path(w)}/{self.writer.hex()}.pin", deadline_s) for w in compared]
        steps: list[Step] = [("delete", path) for path in self._pins]
        if all(pinned):
            return steps
        groups = self.store.paths.groups
        (stat,) = await self.store.read(exists(groups), deadline_s=deadline_s)
        return [*steps, ("check", groups, 0 if stat is None else stat.version)]

    async def _pin(self, path: str, deadline_s: float) -> bool:
        """Returns False if the pin may not be created."""
        is_new = path not in self._pins
        if is_new:
            if not self.store.pins.reserve(path):
                return False
            self._pins.append(path)
        try:
            (result,) = await self.store.write(_creation(path, b"", ephemeral=True), deadline_s=deadline_s)
        except OutcomeUnknown as error:
            raise EngineUnavailable(str(error)) from error  # no cell was written
        except (EngineUnavailable, Overloaded, NotAllowed) as error:
            if is_new:
                self._pins.remove(path)
                self.store.pins.release(path)
            if isinstance(error, EngineUnavailable):
                raise
            return False
        if isinstance(result, Exception) and not isinstance(result, NodeExists | NoNode):
            raise unexpected(result)
        return True

    async def _until_decided(self, deadline_s: float) -> tuple[Cell, ...]:
        # The first read may come from a server that lags behind. The transaction compares again, so that is enough to succeed. Before
        # the step is refused, the cells are read again behind a commit.
        fresh = False
        while True:
            incarnation = -1
            if self.claimed is not None:
                incarnation = await check_first(self.store, self.claimed, deadline_s)
            unpruned = await self._guard_against_pruning(deadline_s)
            before = await self._look(fresh=fresh, deadline_s=deadline_s)
            if not all(stored.fits(write) for stored, write in zip(before, self.writes, strict=True)):
                if fresh:
                    raise self._conflict()
                fresh = True
                continue
            if any(stored.counter is None for stored in before):
                await self._make_nodes(deadline_s)
                continue
            done = await self._try(before, incarnation, unpruned, deadline_s)
            if done is not None:
                return done
            fresh = True
            if self.store.now_s() >= deadline_s:
                raise EngineUnavailable("the cells changed during each attempt to write them")

    async def _try(
        self, before: list[StoredCell], incarnation: int, unpruned: list[Step], deadline_s: float
    ) -> tuple[Cell, ...] | None:
        """The cells; None when nothing was done and another attempt may succeed. Raises NotFirst, OutcomeUnknown."""
        if not await self._put_apart(before, deadline_s):
            return None
        try:
            (result,) = await self.store.write(
                commit(*self._transaction(before, incarnation), *unpruned), deadline_s=deadline_s
            )
        except OutcomeUnknown as error:
            return await self._settle(before, error)
        failed = failure(result)
        if failed is None:
            at = GUARDS if self.claimed is not None else 0
            version = max(stat.mzxid for stat in result[at : at + len(self.writes)])
            return tuple(cells.written(write, version) for write in self.writes)
        step, why = failed
        await self._take_back(deadline_s)
        if self.claimed is not None and step == 0 and isinstance(why, NoNode):
            raise NotFirst(f"member {self.claimed.member.id} has left, was removed, or its session ended")
        if not isinstance(why, NoNode | NodeExists | BadVersion):
            raise unexpected(why)
        return None

    def _transaction(self, before: list[StoredCell], incarnation: int) -> list[Step]:
        paths = self.store.paths
        steps = list[Step]()
        if self.claimed is not None:
            member = self.claimed.member
            steps += [
                ("check", paths.member(self.group, member.id), -1),
                ("check", paths.incarnation, incarnation),
            ]
        for write, stored in zip(self.writes, before, strict=True):
            data = cells.encode(write.value, self.writer)
            steps.append(("set_data", self._path(write), data, stored.counter))
        steps.append(("set_data", paths.change_node(self.group), b"", -1))
        for write, stored in zip(self.writes, before, strict=True):
            if cells.lies_apart(write.value):  # the node with the value must still be there
                steps.append(("check", f"{self._path(write)}/{self.writer.hex()}", -1))
            if stored.apart:
                steps.append(("delete", f"{self._path(write)}/{stored.apart_name}"))
        return steps

    async def _settle(self, before: list[StoredCell], lost: OutcomeUnknown) -> tuple[Cell, ...] | None:
        """Find out what became of a transaction whose answer was lost. ZooKeeper keeps the order of requests, so once a later request was
        answered, the transaction was done or never will be."""
        try:
            now = await self._look(fresh=True, deadline_s=self.store.deadline_s())
        except (EngineUnavailable, OutcomeUnknown) as error:
            raise lost from error
        match cells.trace(self.writer, before, now):
            case TransactionTrace.DONE:
                version = max(stored.version for stored in now if stored.writer == self.writer)
                return tuple(cells.written(write, version) for write in self.writes)
            case TransactionTrace.NOT_DONE:
                return None
            case TransactionTrace.LOST:
                raise lost

    async def _look(self, *, fresh: bool, deadline_s: float) -> list[StoredCell]:
        ops = [get(self._path(write)) for write in self.writes]
        ask = self.store.fresh if fresh else self.store.read
        return [stored_cell(found) for found in await ask(*ops, deadline_s=deadline_s)]

    async def _make_nodes(self, deadline_s: float) -> None:
        await self.store.make(
            self.store.paths.change_node(self.group), *map(self._path, self.writes), deadline_s=deadline_s
        )

    async def _put_apart(self, before: list[StoredCell], deadline_s: float) -> bool:
        """Create the nodes with large values, before the transaction that names them. Delete those that no transaction names: one that is
        older than the cell belongs to a writer whose comparison failed, or will fail. Returns False if a cell was pruned meanwhile."""
        ops = list[Op]()
        for write, stored in zip(self.writes, before, strict=True):
            if cells.lies_apart(write.value):
                await self._sweep(write, stored, deadline_s)
                ops.append(_creation(f"{self._path(write)}/{self.writer.hex()}", write.value or b""))
        for op in ops:  # one by one, because all together may exceed what a server reads in one request
            (result,) = await self._write_or_unavailable(op, deadline_s)
            if isinstance(result, NoNode):
                await self._take_back(deadline_s)
                return False
            if isinstance(result, Exception) and not isinstance(result, NodeExists):
                raise unexpected(result)
        return True

    async def _sweep(self, write: CellWrite, stored: StoredCell, deadline_s: float) -> None:
        path = self._path(write)
        (found,) = await self.store.read(children(path), deadline_s=deadline_s)
        if isinstance(found, NoNode):
            return
        if isinstance(found, Exception):
            raise unexpected(found)
        for name in found[0]:
            if name == stored.apart_name or name.startswith(self.writer.hex()):
                continue
            (node,) = await self.store.read(get(f"{path}/{name}"), deadline_s=deadline_s)
            if not isinstance(node, Exception) and node[1].czxid < stored.version:
                await self._write_or_unavailable(commit(("delete", f"{path}/{name}")), deadline_s)

    async def _take_back(self, deadline_s: float) -> None:
        """Delete the large values of a transaction that was refused. The next writer deletes what is left."""
        for write in self.writes:
            if cells.lies_apart(write.value):
                with contextlib.suppress(IncumbentError):
                    path = f"{self._path(write)}/{self.writer.hex()}"
                    await self.store.write(commit(("delete", path)), deadline_s=deadline_s)

    async def _write_or_unavailable(self, op: Op, deadline_s: float) -> list[Any]:
        """Send a request that is harmless when done twice."""
        try:
            return await self.store.write(op, deadline_s=deadline_s)
        except OutcomeUnknown as error:
            raise EngineUnavailable(str(error)) from error

    def _path(self, write: CellWrite) -> str:
        return self.store.paths.cell(self.group, write.name)

    def _conflict(self) -> VersionConflict:
        named = ", ".join(repr(w.name[:40]) for w in self.writes if w.expected_version is not None)
        return VersionConflict(f"at least one of the cells {named} does not have the expected version")


def _creation(path: str, value: bytes, *, ephemeral: bool = False) -> Op:
    return lambda client: client.create_async(path, value, ephemeral=ephemeral)


def stored_cell(found: Any) -> StoredCell:
    if isinstance(found, NoNode):
        return StoredCell()
    if isinstance(found, Exception):
        raise unexpected(found)
    data, stat = found
    return StoredCell.of(data, stat.version, stat.mzxid, stat.czxid)
