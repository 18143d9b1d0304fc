"""One replica of a replicated state machine. The elected one is active; the others copy it and take over where it stopped.

The election says which replica is active. One cell of the election's group says which replicas have every committed order, and only they
stand for election. The cell is written under the term that was won, so a former active replica changes nothing.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Iterable
from contextlib import AsyncExitStack, suppress
from functools import partial
from pathlib import Path
from typing import Final

import msgspec

from incumbent.durations import Duration, seconds
from incumbent.engines.api import Cell, CellWrite
from incumbent.errors import (
    IncarnationChanged,
    InvalidInput,
    LeadershipLost,
    MemberGone,
    NotFirst,
    ProtocolViolation,
    StaleToken,
    StateDiverged,
    VersionConflict,
)
from incumbent.leadership.connect import Cluster, context_of
from incumbent.leadership.session.lease import Reason
from incumbent.leadership.support.environment import TRANSIENT
from incumbent.leadership.term import Term
from incumbent.leadership.view.leader import Leader
from incumbent.leadership.view.watch import follow_group
from incumbent.recipes.connections.addresses import address_of, advertised_address, listen_address
from incumbent.recipes.connections.security import TlsMismatch
from incumbent.recipes.engine_needs import check_guarantees
from incumbent.recipes.log.insync import InSyncSet, decode_set, encode_set
from incumbent.recipes.log.messages import LogAcknowledged, LogPosition
from incumbent.recipes.standby.active import ActiveReplica
from incumbent.recipes.standby.frames import (
    VERSION,
    ClientJoins,
    JoinRefused,
    Orders,
    ReplicaJoins,
    ReplicaLeads,
    SessionCloses,
    SessionOpens,
    StandbyFrame,
    Subscribes,
)
from incumbent.recipes.standby.host import ReplicaListener, StandbyHost
from incumbent.recipes.standby.passive import FollowerRefused, PassiveReplica
from incumbent.recipes.standby.replica import ReplicaState
from incumbent.recipes.standby.sequencer import StateMachine, use_rules
from incumbent.recipes.standby.streams import FrameStream
from incumbent.recipes.tasks import first_end
from incumbent.runtime.tls import TlsFiles
from incumbent.text import get_logger

logger = get_logger("incumbent.standby")

CELL: Final = "in-sync"
RETRY_S: Final = 0.02
REFUSED_S: Final = 1.0
"""Between two attempts to follow a replica that refuses this one until somebody changes something."""
SNAPSHOT_EVERY: Final = 100_000
EARLY_FRAMES_MAX: Final = 2
"""A follower says who it is and where its log ends, and then waits."""


class Standby:
    """One replica of the state machine called `name`. Run `serve` in each of the processes.

    - `node`: this replica's name; it keeps its `directory`, which no other replica may have, for ever.
    - `listen`: where clients and the other replicas reach it, as ``host:port``.
    - `minimum`: how many replicas have to store an order before it counts; the first replica ever says it for all. With 1 an active replica
      that is alone goes on, and if it dies the others wait for it. With three replicas take 2: then any two of them go on.
    - `patience`: how long a replica that is connected and silent may hold orders back before the others go on without it.
    - `snapshot_every`: after how many orders the state is stored anew; the same for all replicas.
    - `tls`: certificates of one authority, on replicas and clients. Without it `listen` has to be a loopback address, or `insecure` True.
    - `force`: lead although this replica may lack orders that were acknowledged. For the one that is left when all that had everything are
      lost for good. Clients and replicas hear that a new history began; the other replicas take this one's state.
    - `host`: another disk and network, for simulations.

    Raises InvalidInput.
    """

    def __init__(
        self,
        cluster: Cluster,
        name: str,
        *,
        node: str,
        listen: str,
        directory: str | os.PathLike[str],
        machine: StateMachine,
        minimum: int = 1,
        patience: Duration = 1.0,
        snapshot_every: int = SNAPSHOT_EVERY,
        tls: TlsFiles | None = None,
        insecure: bool = False,
        force: bool = False,
        host: StandbyHost | None = None,
        address: str = "",
        node_names: Iterable[str] = (),
    ) -> None:
        self.name = name
        self.node = node
        self.address = listen_address(listen, is_secured=insecure or tls is not None)
        if minimum < 1 or snapshot_every < 1:
            field = "minimum" if minimum < 1 else "snapshot_every"
            raise InvalidInput(field, "is below 1", "give a positive number")
        check_guarantees(f"standby {name}", cluster.guarantees)
        self._advertised = advertised_address(address, listen)
        self._directory = Path(directory)
        self._machine = machine
        self._empty: bytes | None = None  # the state before the first order
        self._minimum = minimum
        self._patience_s = seconds("patience", patience)
        self._snapshot_every = snapshot_every
        self._host = host or StandbyHost(tls, node_names, is_node=True)
        self._force = force
        self._context = context_of(cluster)
        self._election = cluster.election(f"standby/{name}", candidate=node, fenced=True)
        self._engine = cluster.engine
        self._known = InSyncSet()
        self._version = 0
        self._changed = asyncio.Event()  # the cell, or who leads: replaced at each change
        self._role = asyncio.Lock()  # held while this replica follows, and while it is active
        self._elected = False
        self._active: ActiveReplica | None = None
        self._early: dict[FrameStream, list[StandbyFrame]] = {}  # of followers that read the cell first
        self._listener: ReplicaListener
        self._clients: dict[FrameStream, None] = {}  # in the order in which they came
        self._state: ReplicaState

    @property
    def is_active(self) -> bool:
        return self._active is not None

    @property
    def is_in_sync(self) -> bool:
        """Whether this replica is one of those that store every order before it counts, as far as it knows."""
        process = self._known.in_sync.get(self.node)
        return process is not None and process in self._state.journal.head.processes

    async def serve(self) -> None:
        """Be a replica until cancelled. Raises what ends one: StorageFailed, StateDiverged, an exception of the state machine."""
        while True:
            use_rules(self._machine, 1)
            if self._empty is None:
                self._empty = self._machine.dump()
            else:
                self._machine.load(self._empty)  # it has the orders of another history, or of the last call
            async with AsyncExitStack() as stack:
                journal = await self._host.open_journal(self._directory, self.name, self.node)
                self._state = await ReplicaState.open(journal, self._machine, self._snapshot_every)
                stack.callback(self._state.journal.close)
                self._listener = self._host.listen(self.address, self._accept)
                stack.push_async_callback(self._listener.close)
                try:
                    await first_end(self._state.run(), self._watch_set(), self._follow(), self._lead())
                except StateDiverged:
                    await self._state.journal.begin_history(
                        0
                    )  # it never leads, and takes another's state at the next start
                    raise
                except _OtherHistory:
                    pass
            await self._host.put_aside(self._directory)

    # --- the cell

    async def _watch_set(self) -> None:
        async def read() -> object:
            roster = await self._engine.roster(self._election.name)
            await self._read_set()
            return roster.cursor

        async for _ in follow_group(self._context, self._election.name, read, lambda cursor: cursor):
            pass

    async def _read_set(self) -> None:
        """A read returns at least the version that was known when it began, unless the engine was restored from a backup."""
        known = self._version
        cell = await self._engine.read_cell(self._election.name, CELL)
        self._heard(cell, restored=cell.version < known)

    def _heard(self, cell: Cell, *, restored: bool = False) -> None:
        if cell.version > self._version or not self._version or restored:
            self._version = cell.version
            self._known = InSyncSet() if cell.value is None else decode_set(cell.value)
            self._tell()

    def _tell(self) -> None:
        changed, self._changed = self._changed, asyncio.Event()
        changed.set()

    async def _write(self, term: Term, wanted: InSyncSet) -> InSyncSet:
        """Write the cell, until it is known what it holds. The same write is repeated when no answer came: whichever lands first, the other
        one is refused, so nothing of it can land later. Raises LeadershipLost."""
        while True:
            write = CellWrite(CELL, encode_set(wanted), self._version)
            try:
                (cell,) = await self._engine.write_cells(self._election.name, [write], term.claimed)
            except TRANSIENT:
                term.check()
                await asyncio.sleep(RETRY_S)
                continue
            except VersionConflict:
                await self._context.ask(self._read_set)
                return self._known
            except (NotFirst, MemberGone, IncarnationChanged) as error:
                term.check()
                raise LeadershipLost(Reason.SUPERSEDED, str(error)) from error
            self._heard(Cell(write.value, cell.version))
            return self._known

    # --- leading

    def _may_lead(self) -> bool:
        """A replica without records may found the set; later only those lead that have everything."""
        journal = self._state.journal
        if self._known.history == journal.head.history and self._known.may_lead(
            self.node, journal.head.processes
        ):
            return True
        return not self._known.in_sync and not self._known.eligible and not self._state.log.end

    async def _lead(self) -> None:
        """Stand for election for as long as this replica has every committed order."""
        if self._force:
            await self._begin_history()
        while True:
            while not self._may_lead():
                await self._changed.wait()
            campaigning = asyncio.ensure_future(self._campaign())
            try:
                while not campaigning.done() and (self._elected or self._may_lead()):
                    await _either(campaigning, self._changed)
            finally:
                campaigning.cancel()
                await asyncio.wait((campaigning,))
            if not campaigning.cancelled():
                campaigning.result()

    async def _begin_history(self) -> None:
        """Make this replica the only one that has everything, whatever it lacks. Raises InvalidInput while another one is active."""
        while True:
            cell = await self._context.ask(lambda: self._engine.read_cell(self._election.name, CELL))
            leader = await self._election.leader()
            if isinstance(leader, Leader) and leader.candidate != self.node:
                raise InvalidInput(
                    "force", f"{leader.candidate} is active", "stop it first, or do without force"
                )
            known = InSyncSet(minimum=self._minimum) if cell.value is None else decode_set(cell.value)
            process = self._state.journal.process
            wanted = msgspec.structs.replace(
                known, history=known.history + 1, leader="", in_sync={self.node: process}, eligible={}
            )
            write = CellWrite(CELL, encode_set(wanted), cell.version)
            try:
                await self._context.ask(partial(self._engine.write_cells, self._election.name, [write], None))
            except VersionConflict:
                continue  # also when a lost answer was a success: then once more
            break
        self._force = False
        await self._state.journal.begin_history(wanted.history)
        logger.warning(
            "standby %s: %s was forced to lead with %d records: orders that were acknowledged may be lost; history %d begins",
            self.name, self.node, self._state.log.end, wanted.history,
        )  # fmt: skip

    async def _campaign(self) -> None:
        try:
            async with self._election.campaign() as term:
                await self._serve_as_active(term)
        except LeadershipLost as lost:
            logger.info("standby %s: %s is not active any more: %s", self.name, self.node, lost.reason)

    async def _serve_as_active(self, term: Term) -> None:
        self._elected = True
        self._tell()
        try:
            async with self._role:
                known = await self._take_over(term)
                if known is None:
                    return  # another replica changed the set meanwhile: leave the queue, and look again
                logger.info("standby %s: %s is active, token %d", self.name, self.node, term.token)
                self._active = active = ActiveReplica(
                    self._state, self.node, known, lambda wanted: self._write(term, wanted), self._patience_s
                )
                self._tell_clients()
                early, self._early = self._early, {}
                for stream, frames in early.items():
                    stream.take(*frames)
                try:
                    await active.keep_set()
                finally:
                    self._active = None
                    active.end()
                    self._tell_clients()
        finally:
            self._elected = False
            early, self._early = self._early, {}
            for stream in early:
                stream.close()
            self._tell()

    async def _take_over(self, term: Term) -> InSyncSet | None:
        """Write this replica into the cell: from then on no other one can commit an order. None: it must not lead."""
        journal = self._state.journal
        while True:
            if not self._may_lead():
                return None
            before = self._known if self._known.epoch else InSyncSet(minimum=self._minimum)
            wanted = before.led_by(self.node, journal.process, epoch=term.token, address=self._advertised)
            written = await self._write(term, wanted)
            if written == wanted:
                if journal.head.history != written.history:
                    await journal.begin_history(written.history)
                return written

    # --- following

    async def _follow(self) -> None:
        """Copy the log of the replica that the cell names, whichever that is."""
        refused = ""
        while True:
            known, changed = self._known, self._changed
            if self._elected or not known.leader or known.leader == self.node:
                await changed.wait()
                continue
            pause_s = RETRY_S
            async with self._role:
                try:
                    await self._join_history(known.history)
                    passive = PassiveReplica(self._state, self.name, self.node, known.epoch)
                    await self._until_led_anew(passive, known)
                except (FollowerRefused, TlsMismatch) as error:
                    if isinstance(error, TlsMismatch) or error.lasts:
                        pause_s = REFUSED_S
                        if refused != str(error):
                            refused = str(error)
                            logger.warning("standby %s: %s cannot follow: %s", self.name, self.node, error)
                except (OSError, ProtocolViolation, StaleToken) as error:
                    logger.debug(
                        "standby %s: %s does not follow %s yet: %s", self.name, self.node, known.leader, error
                    )
            with suppress(TimeoutError):
                async with asyncio.timeout(pause_s):
                    await changed.wait()

    async def _until_led_anew(self, passive: PassiveReplica, known: InSyncSet) -> None:
        """Follow until the connection ends, this replica is elected, or the cell names another epoch."""
        following = asyncio.ensure_future(passive.follow(address_of("address", known.address), self._host))
        try:
            while not following.done() and not self._elected and self._known.epoch == known.epoch:
                await _either(following, self._changed)
        finally:
            following.cancel()
            await asyncio.wait((following,))
        if not following.cancelled():
            following.result()

    async def _join_history(self, history: int) -> None:
        """Records of another history are never mixed with these."""
        journal = self._state.journal
        if (
            journal.head.history >= history
        ):  # higher: this process began a history, and has not read the cell since
            return
        if self._state.log.end:
            logger.warning(
                "standby %s: %s has %d records of another history: they are put aside, and the leader's are taken",
                self.name, self.node, self._state.log.end,
            )  # fmt: skip
            raise _OtherHistory
        await journal.begin_history(history)
        self._tell()  # it may lead now, if nothing was acknowledged yet

    # --- connections

    def _accept(self) -> FrameStream:
        return FrameStream(self._take, on_closed=self._closed, on_drained=self._drained)

    def _take(self, stream: FrameStream, frame: StandbyFrame) -> None:
        active, node = self._active, stream.follower
        if active is None and self._elected and isinstance(frame, ReplicaJoins | LogPosition):
            # This replica was written into the cell, and begins in a moment.
            waiting = self._early.setdefault(stream, [])
            if len(waiting) == EARLY_FRAMES_MAX:
                raise ProtocolViolation("a follower has to wait for an answer")
            waiting.append(frame)
            return
        match frame:
            case ReplicaJoins():
                problem = (
                    self._host.security.not_a_node(stream)
                    or self._refusal(frame.version, frame.name)
                    or (active.refusal(frame) if active else "")
                )
                if (
                    problem
                    or active is None
                    or frame.epoch != active.epoch
                    or frame.history != self._known.history
                ):
                    stream.send(
                        JoinRefused(problem or "this replica does not lead that epoch", retry=not problem)
                    )
                    stream.close()
                    return
                stream.follower = frame.node
                self._listener.introduced(stream)
                active.follower_joined(stream, frame)
            case ClientJoins():
                if problem := self._refusal(frame.version, frame.name):
                    stream.send(JoinRefused(problem, retry=False))
                    stream.close()
                    return
                self._clients[stream] = None
                self._listener.introduced(stream)
                stream.send(self._leads())
            case LogPosition() | LogAcknowledged() if node and active is not None:
                active.follower_said(node, frame)
            case SessionOpens() | SessionCloses() | Orders() | Subscribes() if stream in self._clients:
                self._serve_client(stream, frame)
            case _:
                raise ProtocolViolation(f"{type(frame).__name__} is out of place")

    def _serve_client(
        self, stream: FrameStream, frame: SessionOpens | SessionCloses | Orders | Subscribes
    ) -> None:
        """What comes to a replica that is not active is dropped: the client was told, and sends it again to the one that is."""
        active = self._active
        if active is None:
            return
        match frame:
            case SessionOpens():
                active.opens(stream, frame)
            case SessionCloses():
                active.closes(frame)
            case Orders():
                active.orders(stream, frame)
            case Subscribes():
                active.subscribes(stream, frame)

    def _refusal(self, version: int, name: str) -> str:
        if version != VERSION:
            return f"version {version} is spoken there, {VERSION} here: use one release everywhere"
        return "" if name == self.name else f"this is a replica of {self.name!r}, not of {name!r}"

    def _leads(self) -> ReplicaLeads:
        return ReplicaLeads(self._active is not None, self._known.epoch, self._known.history)

    def _tell_clients(self) -> None:
        for stream in self._clients:
            stream.send(self._leads())

    def _closed(self, stream: FrameStream) -> None:
        self._listener.ended(stream)
        self._clients.pop(stream, None)
        self._early.pop(stream, None)
        if self._active is not None:
            self._active.client_left(stream)
            if stream.follower:
                self._active.follower_left(stream.follower, stream)

    def _drained(self, stream: FrameStream) -> None:
        if self._active is not None:
            self._active.drained(stream)


class _OtherHistory(Exception):
    """The directory has records of another history than the cell."""


async def _either(task: asyncio.Future[None], event: asyncio.Event) -> None:
    """Until the task ends or the event is set."""
    waiting = asyncio.ensure_future(event.wait())
    try:
        await asyncio.wait((task, waiting), return_when=asyncio.FIRST_COMPLETED)
    finally:
        waiting.cancel()
