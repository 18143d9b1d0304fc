"""A client's connections to the voters: at most one to each, dialled when it is needed.

It also chooses the voter that relays a request if the wanted one can't be reached (`serving/relay.py`).
"""

import asyncio
from collections.abc import Callable, Coroutine, Mapping, Sequence
from contextlib import suppress
from contextvars import Context
from functools import partial
from random import Random
from typing import Any, Final

from incumbent.errors import EngineUnavailable, Overloaded
from incumbent.ids import NodeId, name_of
from incumbent.net.address import Address, show_address
from incumbent.net.dialing import NEXT_ADDRESS_S
from incumbent.system.tasks import start_task
from incumbent.voter.client.voter_connection import VoterConnection
from incumbent.voter.transport.formation import id_of
from incumbent.voter.transport.frames import Hello

REDIAL_S: Final = 0.5
"""The shortest time between two attempts to open a missing connection in the background."""

type Dial = Callable[[str, Address], Coroutine[Any, Any, VoterConnection]]


class VoterPool:
    """Knows the voters by name. `own` is the one in this process, which needs no connection."""

    def __init__(
        self, addresses: Mapping[str, Address], dial: Dial, own: NodeId | None, random: Random
    ) -> None:
        self.addresses = dict(addresses)
        self.relay: str | None = None  # the voter that relayed the last request
        self.is_closed = False
        self._dial = dial
        self._own = own
        self._random = random
        self._dials: dict[str, asyncio.Task[VoterConnection]] = {}
        self._retired: dict[str, VoterConnection] = {}  # by voter, the connection that was replaced last
        self._replaced = 0  # connections that were lost and dialled again
        # by voter without a connection, until when requests wait for it instead of using another
        self._awaited_until_s: dict[str, float] = {}
        self._redial_s: dict[str, float] = {}  # by voter, when `redial` may dial it again
        self._standby_checked_s = 0.0

    # --- what the voters report ------------------------------------------------------------------------------------

    def on_hello(self, hello: Hello) -> None:
        """Members change, and each voter's hello has the present addresses."""
        if hello.members:
            members = {name_of(member) for member in hello.members}
            known = {name: address for name, address in hello.addresses if name in members}
            if known:
                self.addresses = known

    def locate(self, leader: NodeId, address: Address | None) -> None:
        """A voter has heard from the leader that it reports, so its address for that leader is the current one."""
        name = name_of(leader)
        if address is not None:
            self.addresses[name] = address
        connection = self.get(name)
        if connection is not None and connection.hello is not None and id_of(connection.hello) != leader:
            self._retire(name, connection)  # another node runs at the leader's former address

    def on_new_leader(self, leader: str, former: str | None) -> None:
        """The new leader runs, whatever an earlier dial found. The former one may hang, so it must respond before it relays."""
        if former is None or former == leader:
            return
        self._awaited_until_s.pop(leader, None)
        if self.relay == former:
            self.relay = None
        if (connection := self.get(former)) is not None:
            connection.probe()

    # --- finding a connection --------------------------------------------------------------------------------------

    def get(self, name: str) -> VoterConnection | None:
        """Return the connection to this voter, if it is open."""
        task = self._dials.get(name)
        if task is None or not _has_connected(task):
            return None
        connection = task.result()
        return connection if connection.is_open else None

    def dial(self, name: str) -> asyncio.Task[VoterConnection]:
        """Return the task whose result is an open connection. Concurrent callers share it."""
        task = self._dials.get(name)
        if task is not None and task.done() and self.get(name) is None:
            self._replaced += _has_connected(task)
            task = None
        if task is None:
            dialling = self._dial(name, self.addresses[name])
            task = start_task(dialling, name=f"incumbent calls {name}", context=Context())
            task.add_done_callback(partial(self._on_dialled, name))
            self._dials[name] = task
        return task

    def _on_dialled(self, name: str, task: asyncio.Task[VoterConnection]) -> None:
        if _has_connected(task):
            self._awaited_until_s.pop(name, None)

    async def reach(self, wanted: str) -> tuple[str, VoterConnection]:
        """Return the connection to `wanted`. If that fails or takes long, return one to another voter, and keep dialling."""
        if (connection := self.get(wanted)) is not None:
            return wanted, connection
        now_s = asyncio.get_running_loop().time()
        wait_s = self._awaited_until_s.setdefault(wanted, now_s + NEXT_ADDRESS_S) - now_s
        if wait_s > 0:
            dial = self.dial(wanted)
            await asyncio.wait([dial], timeout=wait_s)
            if dial.done():
                with suppress(EngineUnavailable, Overloaded):
                    return wanted, dial.result()
        return await self._reach_any(wanted)

    async def _reach_any(self, wanted: str) -> tuple[str, VoterConnection]:
        """Return the best open connection, or else the first that opens. If none does, raise the error of `wanted`."""
        if self.is_closed or wanted not in self.addresses:
            raise EngineUnavailable(f"voter {wanted} has left the cluster, or this client is closed")
        if (found := self._best_open(wanted)) is not None:
            self.redial([wanted])
            return found
        dials = {name: self.dial(name) for name in (wanted, *self.remote_voters())}
        while (found := self._best_open(wanted)) is None:
            if not (pending := [dial for dial in dials.values() if not dial.done()]):
                return wanted, dials[wanted].result()
            await asyncio.wait(pending, return_when=asyncio.FIRST_COMPLETED)
        return found

    def _best_open(self, wanted: str) -> tuple[str, VoterConnection] | None:
        """Without a relay that has worked, the choice is random: a voter may be partitioned."""
        connections = {name: each for name in self.remote_voters() if (each := self.get(name))}
        for name in (wanted, self.relay):
            if name in connections:
                return name, connections[name]
        everybody = list(connections.items())
        responding = [(name, each) for name, each in everybody if not each.silent_for(0)]
        return self._random.choice(responding or everybody) if everybody else None

    def remote_voters(self) -> list[str]:
        own = None if self._own is None else name_of(self._own)
        return [name for name in self.addresses if name != own]

    # --- in the background -----------------------------------------------------------------------------------------

    def redial(self, names: Sequence[str]) -> None:
        """Dial missing connections, at a limited rate."""
        now_s = asyncio.get_running_loop().time()
        for name in names:
            if now_s >= self._redial_s.get(name, now_s) and not self.is_closed:
                self._redial_s[name] = now_s + REDIAL_S
                self.dial(name)

    def keep_standby(self, leader: str) -> None:
        """Keep a connection to a second voter. It announces the next leader if the present one vanishes without a word."""
        now_s = asyncio.get_running_loop().time()
        if self._own is not None or now_s - self._standby_checked_s < REDIAL_S:
            return
        self._standby_checked_s = now_s
        others = [name for name in self.addresses if name != leader]
        if others and not any(self.get(name) for name in others):
            self.dial(self._random.choice(others))

    # --- ending connections ----------------------------------------------------------------------------------------

    def on_timeout(self) -> None:
        """Use new connections. A balancer that forgot one may have forgotten the others, and each would cost a timeout."""
        for name in list(self._dials):
            if (connection := self.get(name)) is not None and connection.is_quiet:
                self._retire(name, connection)
        self._awaited_until_s = dict.fromkeys(self.addresses, asyncio.get_running_loop().time())

    def disconnect(self, seeds: Sequence[Address]) -> None:
        """Close the connections until the next request. That also tries `seeds`, because the voters may have changed by then."""
        for name in list(self._dials):
            if (connection := self.get(name)) is not None:
                self._retire(name, connection)
        self.addresses |= {show_address(seed): seed for seed in seeds if seed not in self.addresses.values()}

    def _retire(self, name: str, connection: VoterConnection) -> None:
        del self._dials[name]
        if name in self._retired:
            self._retired[name].abort()
        self._retired[name] = connection
        connection.retire()

    def count_lost(self) -> int:
        return self._replaced + sum(not connection.is_open for connection in self._connections())

    async def close(self) -> None:
        self.is_closed = True
        connections = [*self._connections(), *self._retired.values()]
        dials = list(self._dials.values())
        for dial in dials:
            dial.cancel()
        await asyncio.gather(*dials, *(each.close() for each in connections), return_exceptions=True)

    def _connections(self) -> list[VoterConnection]:
        return [task.result() for task in self._dials.values() if _has_connected(task)]


def _has_connected(task: asyncio.Task[VoterConnection]) -> bool:
    return task.done() and not task.cancelled() and task.exception() is None
