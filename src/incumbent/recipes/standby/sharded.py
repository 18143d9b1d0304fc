"""A node that runs a state machine for each key, on a fixed number of standbys with preferred nodes."""

import os
from collections.abc import Callable, Collection, Iterable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, Final

from incumbent.engines.api import CellWrite, Engine
from incumbent.engines.inputs import prefixed_name
from incumbent.errors import InvalidInput, VersionConflict
from incumbent.leadership.campaign.preference import Preference
from incumbent.leadership.connect import Cluster, context_of
from incumbent.leadership.homes import on_running_loop
from incumbent.leadership.pruning import SHARDS_CELL
from incumbent.net.tls import TlsFiles
from incumbent.recipes.log.insync import REPLICAS_MAX
from incumbent.recipes.node_cluster import AnyCluster
from incumbent.recipes.standby.cell import CELL
from incumbent.recipes.standby.digests import is_pickle
from incumbent.recipes.standby.host import StandbyHost, code_checksum
from incumbent.recipes.standby.keys import SHARDS, KeyedMachines, read_shards, shard_names
from incumbent.recipes.standby.sequencer import StateMachine
from incumbent.recipes.standby.shared_port import ShardHost, SharedPort
from incumbent.recipes.standby.standby import MINIMUM, Standby
from incumbent.recipes.standby.status import ShardedStatus
from incumbent.recipes.tasks import first_end
from incumbent.system import callbacks

PREEMPT_S: Final = 1.0
"""The shortest term of a node that leads a shard in place of a preferred one."""


class ShardedStandby:
    """One node of a group that runs a state machine for each key. Its client is `ShardedClient`.

    Keys are hashed onto shards, and each shard is a `Standby`. Every node has a copy of all shards, and leads
    its share of them.

    Args:
        cluster: An `incumbent.Client`, or another cluster object.
        name: The name that all nodes and clients share.
        node: This node's name, which must stay the same across restarts.
        nodes: The names of all nodes, at least `minimum`. They determine the preferred node of each shard.
        listen: The ``host:port`` to bind.
        directory: This node's data directory.
        machine: A class or function that returns a new state machine for one key. It may run in a thread.
        shards: The number of shards, which can't be changed later.
        minimum: The number of nodes that must store a command before it is committed. See `Standby`.
        tls: Certificates for mutual TLS.
        node_names: See `Standby`.
        force: The numbers of the shards to lead even if this node lacks acknowledged commands.
        options: Passed to each `Standby`: `lower_minimum`, `patience`, `snapshot_every`, `address`, `insecure`
            and `accept_changed_outputs`.

    Raises:
        InvalidInput: An argument is invalid.
    """

    def __init__(
        self,
        cluster: AnyCluster,
        name: str,
        *,
        node: str,
        nodes: Iterable[str],
        listen: str,
        directory: str | os.PathLike[str],
        machine: Callable[[], StateMachine],
        shards: int = SHARDS,
        minimum: int = MINIMUM,
        tls: TlsFiles | None = None,
        node_names: Iterable[str] = (),
        force: Collection[int] = (),
        **options: Any,
    ) -> None:
        names, nodes = shard_names(name, shards), sorted(set(nodes))
        prefixed_name("standby/", name, names[-1].removeprefix(name))  # checks the longest name
        if node not in nodes or len(nodes) > REPLICAS_MAX:
            raise InvalidInput("nodes", f"is {nodes}", f"list up to {REPLICAS_MAX} names, including {node!r}")
        if minimum > len(nodes):
            raise InvalidInput(
                "minimum",
                f"is {minimum}, but nodes lists only {len(nodes)}, so no command could be committed",
                f"list more nodes, or pass minimum={len(nodes)} to accept fewer copies of each command",
            )
        if not callable(machine) or callbacks.call("machine", machine) is machine():  # type: ignore[redundant-expr]
            raise InvalidInput("machine", "does not create a new state machine", "pass the class itself")
        if not isinstance(force, Collection) or not set(force) <= set(range(shards)):  # type: ignore[redundant-expr]
            raise InvalidInput("force", f"is {force!r}", "list the numbers of the shards, as in force=[0]")
        self._cluster = cluster
        self._group = f"standby/{name}"
        self._directory = Path(directory)
        self._port = SharedPort(name, StandbyHost(tls, node_names, is_node=True))
        self._shards = [
            _Shard(
                cluster, shard, KeyedMachines(machine), priority_of(node, nodes, number), node=node,
                listen=listen, directory=self._directory / Path(shard).name, tls=tls,
                host=ShardHost(self._port, shard), force=number in force, minimum=minimum, **options,
            )
            for number, shard in enumerate(names)
        ]  # fmt: skip
        for shard in self._shards:
            shard._siblings = self._shards  # noqa: SLF001

    def status(self) -> ShardedStatus:
        """Return the node's readiness and gauges. It is ready when all its shards are."""
        each = [shard.status() for shard in self._shards]
        return ShardedStatus(
            problem=next((f"shard {n}: {one.problem}" for n, one in enumerate(each) if one.problem), ""),
            active=any(one.active for one in each),
            in_sync=min(one.in_sync for one in each),
            minimum=min(one.minimum for one in each),
            committed=sum(one.committed for one in each),
            unapplied=sum(one.unapplied for one in each),
            rules_version=min(one.rules_version for one in each),
            failed_dumps=sum(one.failed_dumps for one in each),
            active_shards=sum(one.active for one in each),
            active_keys=sum(len(shard.keyed.machines) for shard in self._shards if shard.is_active),
        )

    async def serve(self) -> None:
        """Run the node until cancelled, or until a shard raises one of the errors of `Standby.serve`.

        Raises:
            InvalidInput: The group or the directory has a different number of shards.
        """
        async with on_running_loop(self._cluster) as cluster:
            for shard in self._shards:  # before any of them serves, because they refer to each other
                shard.use(cluster)
            await context_of(cluster).ask(partial(self._check_mapping, cluster.engine))
            listener = self._port.listen(self._shards[0].address)
            try:
                await first_end(*(shard.serve() for shard in self._shards))
            finally:
                await listener.close()

    async def _check_mapping(self, engine: Engine) -> None:
        """The directory comes first, so that a wrong count is not stored in an engine that was emptied."""
        count = str(len(self._shards))
        cell = await engine.read_cell(self._group, SHARDS_CELL)
        if cell.value is None and (await engine.read_cell(self._group, CELL)).value is not None:
            raise InvalidInput("name", "belongs to a Standby without shards", "use another name")
        stored = next((path.name.removeprefix("0-of-") for path in self._directory.glob("0-of-*")), count)
        if stored == count:
            if cell.value is None:
                write = CellWrite(SHARDS_CELL, count.encode(), cell.version)
                with suppress(VersionConflict):
                    await engine.write_cells(self._group, [write], None)
            stored = str(len(await read_shards(engine, self._group)))
        if stored != count:
            raise InvalidInput("shards", f"is {count}, but the data has {stored}", f"pass shards={stored}")


def priority_of(node: str, nodes: list[str], shard: int) -> int:
    """Each node is preferred for an equal share. If it fails, its shards go to different nodes."""
    lap, first = divmod(shard, len(nodes))
    distance = (nodes.index(node) - first) % len(nodes)
    return (distance + lap) % (len(nodes) - 1) if distance else len(nodes) - 1


class _Shard(Standby):
    _batch_records = 256  # a shard gets only a part of the traffic, which would make many small writes
    _dumps_can_stop = False  # with a dump that isn't reproducible, each shard could stop a different node

    def __init__(
        self, cluster: AnyCluster, name: str, keyed: KeyedMachines, priority: int, **rest: Any
    ) -> None:
        super().__init__(cluster, name, machine=keyed, **rest)
        self.keyed, self._preference = keyed, Preference(priority=priority, preempt_delay=PREEMPT_S)
        self._code = code_checksum(type(keyed.new()))

    def use(self, cluster: Cluster) -> None:
        self._cluster.use(cluster)

    def _dumps_with_pickle(self) -> bool:
        return is_pickle(callbacks.call("dump", self.keyed.new().dump))
