"""A cache ring: every node is a candidate, the elected coordinator decides the view, and all nodes follow it.

The view is one cell, and only the coordinator's live term can write it. So a former coordinator cannot change it. The view's
epoch is the cell's version. It rises exactly when the content changes: a new coordinator that finds the same processes writes
nothing.

A candidate's value is a random ID of its process, which is empty up to 0.8.0. Each node compares these IDs itself to find out
whether its name belongs to it, because a coordinator of those releases only knows names.
"""

import asyncio
import hashlib
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import aclosing
from functools import partial
from typing import Final

from incumbent.engines.api import Roster
from incumbent.leadership.campaign.run import WaitingWork
from incumbent.leadership.campaign.work import LeaderWork
from incumbent.leadership.connect import Cluster, context_of
from incumbent.leadership.state.member_value import read_member
from incumbent.leadership.term import Term, notice_of
from incumbent.recipes.node_cluster import AnyCluster, NodeCluster
from incumbent.recipes.planned_cell import PlannedCell
from incumbent.recipes.view import View, decode, encode, is_current, withhold
from incumbent.system import callbacks
from incumbent.text import get_logger

logger = get_logger(__name__)

CELL: Final = "ring"


class Ring:
    """One node of a hash ring, which assigns keys to the live nodes.

    Run `serve` and `views` of one object concurrently. Your nodes should reject requests that carry an old
    view's epoch: the ring relies on this, and elects its coordinator with ``fenced=True``. If a key must
    never have two owners, use `CacheRing`.

    Args:
        cluster: An `incumbent.Client`, or another cluster object.
        name: The ring's name, shared by all its nodes.
        node: This node's name. If it is in use, this node owns no keys until the other one has gone.
    """

    def __init__(self, cluster: AnyCluster, name: str, *, node: str) -> None:
        self._name = name
        self._node = node
        self._process_id: bytes | None = None
        self._cluster = NodeCluster(cluster, self._attach)
        cluster.election(name, candidate=node)  # checks the names

    def _attach(self, cluster: Cluster) -> None:
        self._election = cluster.election(self._name, candidate=self._node, fenced=True)
        self._cell = self._cell_on(cluster)
        self._process_id = None  # a forked child must not keep its parent's

    def _cell_on(self, cluster: Cluster) -> PlannedCell[bytes]:
        return PlannedCell(context_of(cluster), self._name, self._name, CELL, bytes)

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
                if notice_of(term).keeps_term_without_work():
                    await asyncio.Event().wait()

        async with self._cluster.connected() as cluster:
            if self._process_id is None:
                self._process_id = context_of(cluster).environment.rng.randbytes(8).hex().encode()
            leader_work = LeaderWork(lead, awaits_thread=work is not None)
            while True:  # after a handover, campaign again
                await self._election.run(leader_work, value=self._process_id)

    async def views(self) -> AsyncGenerator[View]:
        """Yield the current view, if there is one, and then each newer one.

        Epochs never decrease, and rapid changes are merged. The last view stays valid while the engine is
        unavailable.

        While another process has this node's name, the first view is delayed. If that process takes the name
        over later, the views omit the name, and its keys have no owner. Such a view can repeat an epoch.

        Raises:
            InvalidInput: The engine stores something other than a ring under this name.
            EngineUnavailable: The cluster object was closed.
        """
        last: View | None = None
        async with self._cluster.for_reading() as cluster, aclosing(self._follow(cluster)) as changes:
            async for view, has_name in changes:
                if last is None and not has_name and self._node in view.nodes:
                    continue
                own_view = view if has_name else withhold(view, self._node)
                if own_view != last:
                    last = own_view
                    yield own_view

    async def _follow(self, cluster: Cluster) -> AsyncGenerator[tuple[View, bool]]:
        """Yield the newest view, and whether this process was the last to be seen with the node's name."""
        view: View | None = None
        holder: bytes | None = None
        async with aclosing(self._cell_on(cluster).cells_and_candidates()) as changes:
            async for cell, roster in changes:
                former = holder
                holder = _holders(roster).get(self._node, former)
                if holder not in (former, self._process_id):
                    logger.warning(
                        "ring %s: another process is running as %s, so this one owns no keys until that one has "
                        "stopped or its session has expired; use a unique name for each node",
                        self._name, self._node,
                    )  # fmt: skip
                if cell.value is not None and (view is None or cell.version > view.epoch):
                    view = decode(cell.value, cell.version)
                if view is not None:
                    yield view, holder is not None and holder == self._process_id

    async def _coordinate(self, term: Term) -> None:
        """Keep the view equal to the members for as long as the term lasts."""

        def planned(before: bytes | None, roster: Roster) -> bytes | None:
            holders = _holders(roster)
            nodes = tuple(sorted(holders))
            # A name that changes hands needs a new epoch, or its former process could pass as current.
            processes = _digest([holders[node] for node in nodes])
            if before is not None and is_current(before, nodes, processes):
                return None
            return encode(term.token, nodes, processes)

        await self._cell.keep(term, planned)


def _holders(roster: Roster) -> dict[str, bytes]:
    """Return the ID of the process that each name belongs to: the first in the queue.

    A process without an ID takes precedence, because its release acts as the node wherever it is in the queue.
    """
    holders: dict[str, bytes] = {}
    for member in roster.members:
        name, _, process_id = read_member(member)
        if name not in holders or not process_id:
            holders[name] = process_id
    return holders


def _digest(process_ids: list[bytes]) -> str:
    return hashlib.blake2b(b" ".join(process_ids), digest_size=8).hexdigest()
