"""A cache ring: every node is a candidate, the elected coordinator decides the view, and all nodes follow it.

The view is one cell, and only the coordinator's live term can write it. So a former coordinator cannot change it. The view's
epoch is the cell's version. It rises exactly when the content changes: a new coordinator that finds the same nodes writes
nothing.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import aclosing
from functools import partial
from typing import Final

from incumbent.engines.api import Roster
from incumbent.leadership.campaign.run import WaitingWork
from incumbent.leadership.connect import Cluster, context_of
from incumbent.leadership.state.member_value import candidate_of
from incumbent.leadership.term import Term
from incumbent.recipes.node_cluster import AnyCluster, NodeCluster
from incumbent.recipes.planned_cell import PlannedCell
from incumbent.recipes.view import View, decode, encode
from incumbent.system import callbacks

CELL: Final = "ring"


class Ring:
    """One node of a hash ring, which assigns keys to the live nodes.

    Run `serve` and iterate over `views` concurrently. Your nodes should reject requests that carry an old
    view's epoch: the ring relies on this, and elects its coordinator with ``fenced=True``. If a key must
    never have two owners, use `CacheRing`.

    Args:
        cluster: An `incumbent.Client`, or another cluster object.
        name: The ring's name, shared by all its nodes.
        node: This node's name.
    """

    def __init__(self, cluster: AnyCluster, name: str, *, node: str) -> None:
        self._name = name
        self._node = node
        self._cluster = NodeCluster(cluster, self._attach)
        cluster.election(name, candidate=node)  # checks the names

    def _attach(self, cluster: Cluster) -> None:
        self._election = cluster.election(self._name, candidate=self._node, fenced=True)
        self._cell = self._cell_on(cluster)

    def _cell_on(self, cluster: Cluster) -> PlannedCell[View]:
        return PlannedCell(context_of(cluster), self._name, self._name, CELL, partial(decode, epoch=0))

    async def serve(self, work: Callable[[Term], Awaitable[object]] | None = None) -> None:
        """Take part as a node until cancelled, and act as the coordinator when elected.

        Args:
            work: An async function to run in each term as the coordinator, for example to set a `LeaderValue`.
                The term continues if it returns, and its exceptions propagate.
        """

        async def lead(term: Term) -> None:
            if work is None:
                return await self._coordinate(term)
            async with WaitingWork(partial(self._coordinate, term)):
                await callbacks.call_async("work", work, term)
                await asyncio.Event().wait()

        async with self._cluster.connected():
            await self._election.run(lead)

    async def views(self) -> AsyncGenerator[View, None]:
        """Yield the current view, if there is one, and then each newer one.

        Epochs always increase, and rapid changes are merged. The last view stays valid while the engine is
        unavailable.

        Raises:
            InvalidInput: The engine stores something other than a ring under this name.
            EngineUnavailable: The cluster object was closed.
        """
        seen = 0
        async with self._cluster.for_reading() as cluster, aclosing(self._cell_on(cluster).cells()) as cells:
            async for cell in cells:
                if cell.value is not None and cell.version > seen:
                    seen = cell.version
                    yield decode(cell.value, seen)

    async def _coordinate(self, term: Term) -> None:
        """The coordinator's work: keep the view equal to the members, as long as the term holds."""

        def planned(before: View | None, roster: Roster) -> bytes | None:
            nodes = tuple(sorted({candidate_of(member) for member in roster.members}))
            return None if before is not None and before.nodes == nodes else encode(term.token, nodes)

        await self._cell.keep(term, planned)
