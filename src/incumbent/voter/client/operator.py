"""What an operator can do with a cluster: a connection to one voter, and commands that need several voters or steps.

Every command can be repeated. It skips what is already done, and continues after an interruption.
"""

import asyncio
import json
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field
from typing import Any, Final

from incumbent.errors import (
    EngineUnavailable,
    IdentityMismatch,
    IncumbentError,
    InvalidInput,
    NotAllowed,
    OutcomeUnknown,
    ProtocolViolation,
)
from incumbent.ids import DiskId, NodeId, make_node_id, name_of
from incumbent.net.address import Address
from incumbent.net.dialing import first_to_respond
from incumbent.net.tls import Tls
from incumbent.system.tasks import gather
from incumbent.system.unmocked import sleep
from incumbent.voter.transport.connection import LIMITS, FrameConnection, NetworkLimits
from incumbent.voter.transport.frames import Bye, Frame, Hello, Refuse
from incumbent.voter.transport.greeting import VoterGreeting
from incumbent.voter.transport.operator_frames import (
    NOT_AN_OPERATOR,
    ChangeMembers,
    FetchState,
    HandOver,
    Initialize,
    Inspect,
    OperatorAnswer,
    OperatorRequest,
    TakeDigest,
    TakeSnapshot,
    Verb,
)

CHANGE_TIMEOUT_MIN_S: Final = 10.0
"""The leader has at least this long for a change of members, so that its reason for a rejection arrives."""
RETRY_S: Final = 0.1
NodeReport = dict[str, Any]


class OperatorConnection:
    """An operator's connection to one voter. Made by `dial`."""

    def __init__(self, cluster: str, address: Address, limits: NetworkLimits, secrets: Sequence[str]) -> None:
        self.address = address
        self._greeting = VoterGreeting(cluster, address, secrets)
        self._waiting: dict[int, asyncio.Future[OperatorAnswer]] = {}
        self._last = 0
        self._connection = FrameConnection(
            limits,
            on_connected=self._greeting.begin,
            on_frame=self._on_frame,
            on_closed=self._on_closed,
        )

    @classmethod
    @asynccontextmanager
    async def dial(
        cls,
        cluster: str,
        address: Address,
        tls: Tls | None = None,
        secrets: Sequence[str] = (),
        *,
        insecure: bool = False,
    ) -> AsyncIterator[OperatorConnection]:
        """Connect and exchange hellos. Raises EngineUnavailable, or the error that the voter's refusal stands for."""
        line = cls(cluster, address, LIMITS, secrets)
        try:
            await line._greeting.reach(line._connection, tls, LIMITS.connect_timeout_s, insecure=insecure)
            yield line
        finally:
            line._connection.abort()

    async def ask(self, verb: Verb) -> OperatorAnswer:
        """Send one request and return its answer. Raises OutcomeUnknown if the connection closed first."""
        self._last += 1
        future: asyncio.Future[OperatorAnswer] = asyncio.get_running_loop().create_future()
        self._waiting[self._last] = future
        try:
            if not self._connection.send(OperatorRequest(self._last, verb)):
                raise EngineUnavailable(
                    "the voter is not reading requests; check whether it is paused or overloaded"
                )
            return await future
        finally:
            del self._waiting[self._last]

    async def inspect(self) -> NodeReport:
        """The full report of this voter."""
        return _report(await self.ask(Inspect()))

    def _on_frame(self, connection: FrameConnection, frame: Frame) -> None:
        match frame:
            case Hello():
                self._greeting.accepts(connection, frame)
            case OperatorAnswer():
                future = self._waiting.get(frame.id)
                if future is not None and not future.done():
                    future.set_result(frame)
            case Refuse():
                self._greeting.refused(frame)
            case Bye():
                pass
            case _:
                raise ProtocolViolation("the voter sent an unexpected frame on an operator's connection")

    def _on_closed(self, connection: FrameConnection) -> None:
        self._greeting.closed(connection)
        for future in self._waiting.values():
            if not future.done():
                future.set_exception(
                    OutcomeUnknown(
                        "the voter disconnected before it responded; check the result with `incumbent cluster status`"
                    )
                )


def _report(told: OperatorAnswer) -> NodeReport:
    if told.problem == NOT_AN_OPERATOR:
        raise NotAllowed(
            "this client is not allowed to operate the cluster; add an [[allow]] rule with operator = true"
        )
    if told.problem:
        raise (OutcomeUnknown if told.unknown else EngineUnavailable)(told.problem)
    report: NodeReport = json.loads(told.report)
    return report


@dataclass(slots=True)
class Operator:
    """Sends commands to a cluster through any of its nodes. `deadline` is the event loop's time at which every command gives up."""

    cluster: str
    endpoints: Sequence[Address]
    deadline: float
    # addresses by node name, as the nodes report them
    known: dict[str, Address] = field(default_factory=dict)
    tls: Tls | None = None
    secrets: Sequence[str] = ()
    # whether the secrets may be sent to other hosts without TLS
    insecure: bool = False
    # the endpoint to ask first, so that lost hosts delay only the first step of a command
    _responded: Address | None = field(default=None, init=False)

    # asking

    def _dial(self, address: Address) -> AbstractAsyncContextManager[OperatorConnection]:
        return OperatorConnection.dial(self.cluster, address, self.tls, self.secrets, insecure=self.insecure)

    async def inspect(self, address: Address) -> NodeReport:
        """The report of one node, in whatever state it is. Raises EngineUnavailable."""
        async with self._dial(address) as line:
            return await line.inspect()

    async def everyone(self) -> dict[str, NodeReport | str]:
        """The report of each node, by name; or a text that says why there is none."""
        first = await self._anyone()
        self.known |= {name: (host, port) for name, (host, port) in first["addresses"].items()}
        members = first.get("members", {})
        names = {name_of(NodeId(member)) for ids in members.values() for member in ids} or {first["node"]}

        async def one(name: str) -> NodeReport | str:
            try:
                return await self.inspect(self.known[name])
            except KeyError:
                return "its address is not known"
            except IncumbentError as error:
                return str(error)

        names_in_order = sorted(names)
        reports = await gather(*map(one, names_in_order))
        return dict(zip(names_in_order, reports, strict=True))

    async def digests(self) -> dict[str, NodeReport | str]:
        """The digest of each node's state, by name; or a text that says why there is none."""

        async def one(name: str, report: NodeReport | str) -> NodeReport | str:
            if isinstance(report, str):
                return report
            try:
                async with self._dial(self.known[name]) as line:
                    return _report(await line.ask(TakeDigest()))
            except IncumbentError as error:
                return str(error)

        reports = await self.everyone()
        taken = await gather(*(one(name, report) for name, report in reports.items()))
        return dict(zip(reports, taken, strict=True))

    async def _anyone(self) -> NodeReport:
        """The report of an endpoint that knows a leader, or else of one that is in a cluster. Other endpoints may have lost their disk or their
        network."""
        errors: list[Exception] = [EngineUnavailable("no endpoint was given")]
        leaderless: dict[Address, NodeReport] = {}

        async def ask(address: Address) -> tuple[Address, NodeReport]:
            report = await self.inspect(address)
            if report.get("leader") is None:
                leaderless[address] = report
                raise EngineUnavailable("no leader is known")
            return address, report

        def on_error(error: Exception) -> None:
            if not isinstance(error, IncumbentError):
                raise error
            errors.append(error)

        in_order = sorted(self.endpoints, key=lambda address: address != self._responded)
        if (found := await first_to_respond(ask, in_order, on_error)) is not None:
            self._responded, report = found
            return report
        if not leaderless:
            raise errors[-1]
        reports = [leaderless[address] for address in self.endpoints if address in leaderless]
        return max(reports, key=lambda report: report["formed"])

    async def of_leader(self, verb: Verb) -> OperatorAnswer:
        """Have the leader do `verb`. Follows redirects, and repeats until the deadline if a node is not ready yet."""
        trouble = "no leader is known"
        while asyncio.get_running_loop().time() < self.deadline:
            try:
                told = await self._try_leader(verb)
            except EngineUnavailable as error:
                trouble = str(error)
            else:
                if not told.problem or not told.retry:
                    _report(told)  # raises the problem
                    return told
                trouble = told.problem
            await sleep(RETRY_S)
        raise EngineUnavailable(f"gave up: {trouble}")

    async def _try_leader(self, verb: Verb) -> OperatorAnswer:
        address = await self._leader_address()
        async with self._dial(address) as line:
            if isinstance(verb, ChangeMembers):
                return await self._ask_for_change(line, verb)
            return await line.ask(verb)

    async def _ask_for_change(self, line: OperatorConnection, change: ChangeMembers) -> OperatorAnswer:
        """The leader responds once the change is committed, which may be never."""
        deadline = max(self.deadline, asyncio.get_running_loop().time() + CHANGE_TIMEOUT_MIN_S)
        try:
            async with asyncio.timeout_at(deadline):
                return await line.ask(change)
        except TimeoutError as error:
            raise OutcomeUnknown(
                "the change was not committed in time, but may still be; check `incumbent cluster status`"
            ) from error

    async def _leader_address(self) -> Address:
        report = await self._anyone()
        self.known |= {name: (host, port) for name, (host, port) in report["addresses"].items()}
        leader = report.get("leader")
        if not report["formed"]:
            raise EngineUnavailable(
                f"node {report['node']} is not in a cluster yet; form one with `incumbent cluster init`"
            )
        if leader is None or name_of(NodeId(leader)) not in self.known:
            raise EngineUnavailable(
                "no leader is known; if most voters are lost permanently, stop the others, and pass the data "
                "directory of one to `incumbent cluster restore`"
            )
        return self.known[name_of(NodeId(leader))]

    async def members(self) -> NodeReport:
        """The present members, as the leader reports them."""
        async with self._dial(await self._patient_leader()) as line:
            members: NodeReport = (await line.inspect())["members"]
        return members

    async def _patient_leader(self) -> Address:
        while True:
            try:
                return await self._leader_address()
            except EngineUnavailable:
                if asyncio.get_running_loop().time() >= self.deadline:
                    raise
                await sleep(RETRY_S)

    # verbs

    async def init(self, nodes: Mapping[str, Address], witnesses: Sequence[str]) -> None:
        """Form a cluster of these nodes. Each must run with an empty disk and have the given name."""
        async with AsyncExitStack() as stack:
            lines = {
                name: await stack.enter_async_context(self._dial(address)) for name, address in nodes.items()
            }
            ids: dict[str, NodeId] = {}
            for name, line in lines.items():
                report = await line.inspect()
                ids[name] = self._id_of(report, name, nodes[name])
            verb = Initialize(
                tuple(sorted(ids.values())),
                tuple(sorted(ids[name] for name in witnesses)),
                tuple(sorted(nodes.items())),
            )
            for name, line in lines.items():
                told = await line.ask(verb)
                if told.problem:
                    raise IdentityMismatch(f"node {name} rejected the request: {told.problem}")

    def _id_of(self, report: NodeReport, name: str, address: Address) -> NodeId:
        if report["node"] != name:
            host, port = address
            raise InvalidInput(
                "nodes",
                f"the node at {host}:{port} is {report['node']}, not {name}",
                "correct the name or the address",
            )
        return make_node_id(name, DiskId(report["disk"]))

    async def wait_for_leader(self, nodes: Mapping[str, Address]) -> list[str]:
        """Wait until each of these nodes knows a leader. Returns the names of those that don't at the deadline."""
        waiting = sorted(nodes)
        while True:
            has_leader = await gather(*(self._knows_leader(nodes[name]) for name in waiting))
            waiting = [name for name, knows in zip(waiting, has_leader, strict=True) if not knows]
            if not waiting or asyncio.get_running_loop().time() >= self.deadline:
                return waiting
            await sleep(RETRY_S)

    async def _knows_leader(self, address: Address) -> bool:
        try:
            async with asyncio.timeout(LIMITS.connect_timeout_s):
                report = await self.inspect(address)
        except IncumbentError, TimeoutError:
            return False
        return report.get("leader") is not None

    async def add(self, name: str, address: Address, *, witness: bool = False) -> NodeId:
        """Add a node with an empty disk as a learner."""
        new = self._id_of(await self.inspect(address), name, address)
        members = await self.members()
        if new in members["learners"] or new in members["voters"]:
            return new
        await self._change(
            members,
            learners={*members["learners"], new},
            new={name: address},
            witness={new} if witness else set(),
        )
        return new

    async def promote(self, name: str) -> None:
        """Make a learner a voter, once its log is nearly complete."""
        members = await self.members()
        node = self._member(members, name, "learners", also="voters")
        if node in members["voters"]:
            return
        await self._change(
            members, voters={*members["voters"], node}, learners={*members["learners"]} - {node}
        )

    async def demote(self, name: str) -> None:
        """Make a voter a learner."""
        members = await self.members()
        node = self._member(members, name, "voters", also="learners")
        if node in members["learners"]:
            return
        await self._change(
            members, voters={*members["voters"]} - {node}, learners={*members["learners"], node}
        )

    async def remove(self, name: str) -> list[NodeId]:
        """Remove every member with this name, and return their IDs."""
        members = await self.members()
        gone = {NodeId(m) for m in (*members["voters"], *members["learners"]) if name_of(NodeId(m)) == name}
        if not gone:
            return []
        if gone >= set(members["voters"]):
            raise InvalidInput("node", f"{name} is the last voter", "add another voter first")
        await self._change(
            members, voters={*members["voters"]} - gone, learners={*members["learners"]} - gone
        )
        return sorted(gone)

    async def replace(self, name: str, address: Address) -> list[NodeId]:
        """Replace the member `name` by the node at `address`, which has a new disk. The new node becomes a learner first. Once its log is nearly
        complete, one membership change makes it a voter and removes the old one. Returns the IDs of the removed members."""
        members = await self.members()
        former = {NodeId(m) for m in members["voters"] if name_of(NodeId(m)) == name}
        witness = bool(former & {NodeId(m) for m in members["witnesses"]})
        new = await self.add(name, address, witness=witness)
        members = await self.members()
        former = {NodeId(m) for m in members["voters"] if name_of(NodeId(m)) == name} - {new}
        stale = {NodeId(m) for m in members["learners"] if name_of(NodeId(m)) == name} - {new}
        if new in members["voters"] and not former and not stale:
            return []
        await self._change(
            members,
            voters={*members["voters"], new} - former,
            learners={*members["learners"]} - stale - {new},
        )
        return sorted(former | stale)

    async def transfer(self, name: str) -> None:
        """Make the voter `name` the leader."""
        members = await self.members()
        await self.of_leader(HandOver(self._member(members, name, "voters")))

    async def fetch_state(self) -> tuple[NodeReport, bytes]:
        """A snapshot of all acknowledged changes: its description, and the machine's state."""
        async with self._dial(await self._patient_leader()) as line:
            taken = _report(await line.ask(TakeSnapshot()))
            state = bytearray()
            while len(state) < taken["bytes"]:
                told = await line.ask(FetchState(taken["index"], len(state)))
                if told.problem or not told.report:
                    raise EngineUnavailable(told.problem or "the snapshot ended early")
                state += told.report
        return taken, bytes(state)

    def _member(self, members: NodeReport, name: str, role: str, also: str | None = None) -> NodeId:
        for kind in (role, also):
            for member in members[kind] if kind else ():
                if name_of(NodeId(member)) == name:
                    return NodeId(member)
        there = sorted({name_of(NodeId(m)) for m in members[role]})
        raise InvalidInput(
            "node",
            f"{name} is not one of the {role}: {', '.join(there) or 'there are none'}",
            "check the name with `incumbent cluster status`",
        )

    async def _change(
        self,
        members: NodeReport,
        *,
        voters: set[str] | None = None,
        learners: set[str] | None = None,
        new: Mapping[str, Address] | None = None,
        witness: set[NodeId] | None = None,
    ) -> None:
        """Request the new membership as a whole, and wait until it is in force and no joint phase is left."""
        wanted_voters = set(members["voters"]) if voters is None else voters
        wanted_learners = set(members["learners"]) if learners is None else learners
        everyone = wanted_voters | wanted_learners
        verb = ChangeMembers(
            tuple(sorted(map(NodeId, wanted_voters))),
            tuple(sorted(map(NodeId, wanted_learners))),
            tuple(sorted(NodeId(m) for m in {*members["witnesses"], *(witness or ())} if m in everyone)),
            tuple(sorted((new or {}).items())),
        )
        await self.of_leader(verb)
        while True:
            now = await self.members()
            if not now["outgoing"] and set(now["voters"]) == wanted_voters:
                return
            if asyncio.get_running_loop().time() >= self.deadline:
                raise OutcomeUnknown(
                    "the change has started but not finished; follow it with `incumbent cluster status`"
                )
            await sleep(RETRY_S)
