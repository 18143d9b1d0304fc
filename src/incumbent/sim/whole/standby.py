"""A world with a standby: its replicas are led by real elections, and lose their processes, links and disks.

In some runs the engine is restored or emptied, or one journal loses its last write, instead of whole disks.

Clients send orders meanwhile. `OrderJudge` checks that no acknowledged order is lost, and that no place of the log has two contents.
"""

import asyncio
import itertools
from collections.abc import Callable
from contextlib import aclosing, suppress
from dataclasses import replace
from functools import partial
from random import Random
from typing import Final, NamedTuple

from incumbent.engines.api import CellWrite
from incumbent.engines.cluster.engine import ClusterEngine
from incumbent.errors import Compacted, InvalidInput, InvariantViolated, VersionConflict, invariant
from incumbent.ids import NodeId
from incumbent.leadership.connect import Cluster, connect, context_of
from incumbent.recipes.standby import Standby, StandbyClient
from incumbent.recipes.standby.cell import CELL
from incumbent.recipes.tasks import first_end
from incumbent.sim.disk import SimDisk
from incumbent.sim.network import MS
from incumbent.sim.voter import SimVoter
from incumbent.sim.whole.candidate import environment_of
from incumbent.sim.whole.orders import BAD_ORDER, OrderJudge, RecordedOrders
from incumbent.sim.whole.process import Process
from incumbent.sim.whole.standby_host import JournalStorage, SimStandbyHost
from incumbent.sim.whole.streams import SimConnections
from incumbent.sim.whole.voter import WholeVoter
from incumbent.sim.whole.world import CANDIDATES, TTL_S, WholeWorld
from incumbent.sim.world import WorldConfig

NAME: Final = "orders"
GROUP: Final = f"standby/{NAME}"
PORT: Final = 8000
CLIENTS: Final = 2
SENDERS: Final = 2
"""Orders that one client has under way."""
THINK_MAX_S: Final = 0.1
LOSES_DISK: Final = 0.2
"""The share of crashes after which a replica's journal is gone, as far as the others have everything."""
BAD_ORDERS: Final = 0.02
TORN_RECORDS_MAX: Final = 8
SLOW_FSYNC_NS: Final = 40 * MS
POWER_CUTS: Final = 0.25
"""The share of crashes that take all replicas at once."""
POWER_BACK_MAX_NS: Final = 300 * MS
WITHIN_NS: Final = 30_000 * MS
"""After healing, each client gets an answer, and each replica has all orders, within this time."""


class StandbyWorld(WholeWorld):
    def __init__(self, setting: WorldConfig) -> None:
        super().__init__(replace(setting, clients=1, retriers=0))
        self.judge = OrderJudge()
        self._random = self.kernel.stream("standby")
        self._patience_s = self._random.choice((0.2, 1.0))
        self._snapshot_every = self._random.choice((10, 50, 100_000))
        self._disk_factor = self._random.choice((1, 10))
        names = self.names[: min(CANDIDATES, setting.nodes)]
        self._minimum = len(names) // 2 + 1
        homes = {("127.0.0.1", PORT + number): name for number, name in enumerate(names)}
        self.connections = SimConnections(self.kernel, self.network, homes)
        self.addresses = {name: f"{host}:{port}" for (host, port), name in homes.items()}
        self._disks = {name: SimDisk() for name in names}
        self._replicas: dict[NodeId, SimReplica] = {}  # the present process of each
        self._renewed: set[NodeId] = set()  # replicas that lost their disk, and may lack orders since
        # One kind of loss in a run: together they can leave a decision that only an operator may make.
        self._loses = self._random.choice(("disks", "cell", "last write")) if self._minimum > 1 else "disks"
        self._backups: list[bytes | None] = [None]  # earlier values of the cell
        self._must_restore = self._was_restored = False
        self._clients = [OrderClient(self, number) for number in range(CLIENTS)]

    # --- replicas

    async def application(self, voter: WholeVoter, engine: ClusterEngine, random: Random) -> None:
        name, process = voter.me, voter.process
        assert process is not None
        storage = JournalStorage(
            self._disks[name], self.kernel, lambda: self._journal_ns(voter), self.judge.stores
        )
        if self._loses == "last write" and name == self.names[0]:
            storage.tears = self._random.randint(1, TORN_RECORDS_MAX)
        machine = RecordedOrders(self.judge)
        world = environment_of(voter, self.kernel, random)
        async with connect(engine=engine, ttl=TTL_S, world=world) as cluster:
            await self._restore_cell(cluster)
            standby = Standby(
                cluster, NAME, node=name, listen=self.addresses[name], directory=name, machine=machine,
                minimum=self._minimum, patience=self._patience_s, snapshot_every=self._snapshot_every,
                host=SimStandbyHost(name, process, self.connections, storage),
            )  # fmt: skip
            self._replicas[name] = SimReplica(process, storage, machine, standby)
            await first_end(standby.serve(), self._back_up_cell(cluster))

    async def _back_up_cell(self, cluster: Cluster) -> None:
        while self._loses == "cell" and not self._was_restored:
            cell = await context_of(cluster).ask(partial(cluster.engine.read_cell, GROUP, CELL))
            if cell.value not in self._backups:
                self._backups.append(cell.value)
            await asyncio.sleep(TTL_S / 2)
        await asyncio.Event().wait()

    async def _restore_cell(self, cluster: Cluster) -> None:
        """After a power cut, and before any replica starts."""
        ask, engine = context_of(cluster).ask, cluster.engine
        while self._must_restore:
            cell = await ask(partial(engine.read_cell, GROUP, CELL))
            if self._must_restore:
                write = CellWrite(CELL, self._random.choice(self._backups), cell.version)
                with suppress(VersionConflict):
                    await ask(partial(engine.write_cells, GROUP, [write], None))
                    self._must_restore = False

    def _journal_ns(self, voter: WholeVoter) -> int:
        """The journal may lie on a slower disk than the voter's log. So a power cut finds more that was sent and not stored."""
        return min(self._fsync_ns(voter) * self._disk_factor, max(SLOW_FSYNC_NS, self._fsync_ns(voter)))

    def crashed(self, voter: SimVoter) -> None:
        super().crashed(voter)
        replica = self._replicas.pop(voter.me, None)
        if replica is None:
            return
        self.connections.ended(replica.process)
        replica.storage.crash(kept=self._random.random() < 0.5)
        if self._random.random() < LOSES_DISK and not voter.gone and self._may_lack(voter.me):
            self._disks[voter.me] = SimDisk()
            self._renewed.add(voter.me)
        elif self._random.random() < POWER_CUTS:
            if self._loses == "cell" and self.judge.acknowledged and not self._was_restored:
                self._must_restore = self._was_restored = True
            for name in tuple(self._replicas):
                self.kernel.after(0, self._cut_power, self.voters[name])

    def _cut_power(self, voter: SimVoter) -> None:
        if voter.node is not None:
            voter.crash()
            self.kernel.after(int(self._random.random() * POWER_BACK_MAX_NS), self._restart, voter)

    def _restart(self, voter: SimVoter) -> None:
        if voter.node is None and not voter.gone:
            voter.start()

    def may_lose(self, voter: SimVoter) -> bool:
        return super().may_lose(voter) and (voter.me not in self._disks or self._may_lack(voter.me))

    def _may_lack(self, name: NodeId) -> bool:
        """Whether enough replicas have every order if this one loses its disk."""
        if self._loses != "disks":
            return False
        for one in tuple(self._renewed):
            if one in self._replicas and self._replicas[one].standby.is_in_sync:
                self._renewed.remove(one)
        gone = {one for one in self._disks if self.voters[one].gone}
        return len(gone | self._renewed | {name}) < self._minimum

    # --- at the end

    def demand_more(self) -> None:
        """Each client gets an answer, and then each replica has all orders."""
        before = [client.answers for client in self._clients]
        self._until(
            lambda: all(
                client.answers > answers for client, answers in zip(self._clients, before, strict=True)
            ),
            "liveness: an order gets no answer after healing",
        )
        end = len(self.judge.applied)
        self._until(
            lambda: all(len(one.machine.orders) >= end for one in self._replicas.values()),
            "liveness: a replica still lacks orders after healing",
        )
        self.judge.ends()
        self.orders = len(self.judge.acknowledged)
        self.elections.leaderships = len(self.judge.epochs)

    def _until(self, condition: Callable[[], bool], otherwise: str) -> None:
        until_ns = self.kernel.now_ns + WITHIN_NS
        while not condition():
            invariant(self.kernel.now_ns < until_ns, otherwise)
            self.run_for(100 * MS)

    def close(self) -> None:
        super().close()
        for client in self._clients:
            client.process.kill()


class SimReplica(NamedTuple):
    process: Process
    storage: JournalStorage
    machine: RecordedOrders
    standby: Standby


class OrderClient:
    """Sends orders and reads outputs, in a process that never ends. An error of the client is a failure of the run."""

    def __init__(self, world: StandbyWorld, number: int) -> None:
        self.answers = 0
        home = world.whole[world.names[number % world.setting.nodes]]
        self.process = Process(world.kernel, home.now_ns, home.real_delay_ns)
        self._number = number
        self._judge = world.judge
        self._random = world.kernel.stream(f"orders {number}")
        host = SimStandbyHost(home.me, self.process, world.connections)
        self._client = StandbyClient(NAME, world.addresses.values(), host=host)
        self.process.spawn(self._order())
        self.process.spawn(self._listen())
        world.kernel.after(0, self.process.run)

    async def _order(self) -> None:
        async with self._client:
            await asyncio.gather(*(self._send(sender) for sender in range(SENDERS)))

    async def _send(self, sender: int) -> None:
        for count in itertools.count():
            if self._random.random() < BAD_ORDERS:
                with suppress(InvalidInput):
                    await self._client.send(BAD_ORDER)
                    raise InvariantViolated("log: an order that raised was acknowledged")
            order = b"%d.%d.%d" % (self._number, sender, count)
            (output,) = await self._client.send(order)
            self._judge.answered(order, output)
            self.answers += 1
            await asyncio.sleep(self._random.random() * THINK_MAX_S)

    async def _listen(self) -> None:
        """Each output comes once and in order. What is not kept any more is left out."""
        number = token = 0
        while True:
            try:
                async with aclosing(self._client.outputs(number)) as outputs:
                    async for output in outputs:
                        invariant(output.number == number, "log: an output is missing, or came twice")
                        invariant(output.token >= token, "log: an output of a former leader came late")
                        self._judge.published(number, output.data)
                        number, token = number + 1, output.token
            except Compacted:
                number = len(self._judge.applied)
