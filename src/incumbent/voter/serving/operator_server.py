"""Answers the requests of operators. `operator` is the side that asks.

Every change goes through the Raft log, so a request to the wrong voter, or a repeated one, does no harm: a follower names the leader, and
a membership that is already in force is not changed.
"""

import asyncio
import json
from collections.abc import Awaitable, Callable
from importlib.metadata import version
from typing import Final, assert_never

from incumbent.consensus.api import Membership, MembershipChange, Snapshot
from incumbent.consensus.blob import crc_of
from incumbent.errors import IncumbentError
from incumbent.ids import NodeId, name_of
from incumbent.node.api import RefusedReason, RequestDone, RequestRefused, RequestResult, RequestUnknown
from incumbent.system.clock import BoottimeClock
from incumbent.system.tasks import start_task
from incumbent.voter.loop.driver import Driver
from incumbent.voter.serving.live_majority import check_removal
from incumbent.voter.transport.address_book import AddressBook
from incumbent.voter.transport.connection import FrameConnection
from incumbent.voter.transport.operator_frames import (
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

ASKS_MAX: Final = 16
"""The number of open requests of operators. More are refused."""
PIECE_BYTES: Final = 1024 * 1024
RETRY: Final = frozenset(
    {
        RefusedReason.OVERLOADED,
        RefusedReason.TRANSFERRING,
        RefusedReason.CHANGING,
        RefusedReason.TOO_EARLY,
        RefusedReason.NOT_CAUGHT_UP,
    }
)


class OperatorServer:
    """The operator requests of one voter. `driver` is set once the cluster is formed."""

    def __init__(
        self,
        address_book: AddressBook,
        describe: Callable[[], dict[str, object]],
        initialize: Callable[[Membership], Awaitable[None]],
    ) -> None:
        """`describe` returns what is known without a driver. `initialize` forms the cluster, or raises why it cannot."""
        self.driver: Driver | None = None
        self._address_book = address_book
        self._describe = describe
        self._initialize = initialize
        self._kept: Snapshot | None = None  # the snapshot that `FetchState` reads
        self._answering: set[asyncio.Task[None]] = set()

    def on_ask(self, connection: FrameConnection, ask: OperatorRequest) -> None:
        """Answer in a separate task, because a membership change takes time."""
        if len(self._answering) >= ASKS_MAX:
            connection.send(
                OperatorAnswer(
                    ask.id, problem=f"{ASKS_MAX} operator requests are already in progress", retry=True
                )
            )
            return
        task = start_task(self._answer(connection, ask), name="incumbent answers an operator")
        self._answering.add(task)
        task.add_done_callback(self._answering.discard)

    def close(self) -> None:
        """Cancel all open answers."""
        for task in self._answering:
            task.cancel()

    async def _answer(self, connection: FrameConnection, ask: OperatorRequest) -> None:
        try:
            told = await self._told(ask.id, ask.verb)
        except IncumbentError as error:
            told = OperatorAnswer(ask.id, problem=str(error))
        if connection.is_open:
            connection.send(told)

    async def _told(self, number: int, verb: Verb) -> OperatorAnswer:
        match verb:
            case Inspect():
                return OperatorAnswer(number, self._report())
            case Initialize(voters, witnesses, addresses):
                self._address_book.put(dict(addresses))
                await self._initialize(Membership(frozenset(voters), witnesses=frozenset(witnesses)))
                return OperatorAnswer(number, self._report())
            case _:
                pass
        driver = self.driver
        if driver is None or driver.ended:
            return OperatorAnswer(
                number, problem="this node has not joined a cluster yet, or has stopped", retry=True
            )
        match verb:
            case ChangeMembers(voters, learners, witnesses, addresses):
                self._address_book.put(dict(addresses))
                change = MembershipChange(frozenset(voters), frozenset(learners), frozenset(witnesses))
                return await self._change(number, driver, change)
            case HandOver(to):
                return self._ended(number, await driver.transfer(to))
            case TakeSnapshot():
                return OperatorAnswer(number, self._keep(await driver.take_snapshot()))
            case FetchState(index, offset):
                return self._piece(number, index, offset)
            case TakeDigest():
                return OperatorAnswer(number, self._digest(driver))
            case _:
                assert_never(verb)

    async def _change(self, number: int, driver: Driver, change: MembershipChange) -> OperatorAnswer:
        refusal = await check_removal(driver, change)
        if isinstance(refusal, str):
            return OperatorAnswer(number, problem=refusal)
        if refusal is not None:
            return self._ended(number, refusal)
        return self._ended(number, await driver.change_membership(change))

    def _keep(self, snapshot: Snapshot) -> bytes:
        self._kept = snapshot
        crc = crc_of(snapshot.state)
        report = {"index": snapshot.index, "term": snapshot.term, "bytes": len(snapshot.state), "crc": crc}
        return json.dumps({**self._describe(), **report}).encode()

    def _digest(self, driver: Driver) -> bytes:
        now, node = driver.digest(), driver.status().node
        agreed = (
            None if node.agreed is None else {"index": node.agreed.index, "digest": node.agreed.digest.hex()}
        )
        witness = node.replica.me in node.replica.membership.witnesses
        report = {
            "index": now.index,
            "digest": None if witness else now.digest.hex(),
            "agreed": agreed,
            "split": node.split,
        }
        return json.dumps({**self._describe(), **report}).encode()

    def _piece(self, number: int, index: int, offset: int) -> OperatorAnswer:
        if self._kept is None or self._kept.index != index:
            return OperatorAnswer(number, problem=f"the snapshot at {index} is no longer kept", retry=True)
        return OperatorAnswer(number, self._kept.state[offset : offset + PIECE_BYTES])

    def _ended(self, number: int, outcome: RequestResult) -> OperatorAnswer:
        match outcome:
            case RequestDone():
                return OperatorAnswer(number, self._report())
            case RequestRefused(RefusedReason.NOT_LEADER, leader):
                name = "" if leader is None else name_of(leader)
                return OperatorAnswer(number, problem="this voter is not the leader", leader=name, retry=True)
            case RequestRefused(reason):
                return OperatorAnswer(number, problem=_SAID.get(reason, reason.value), retry=reason in RETRY)
            case RequestUnknown():
                return OperatorAnswer(
                    number,
                    problem="the leader changed during the request; check the result with `incumbent cluster status`",
                    unknown=True,
                )
            case _:
                assert_never(outcome)

    def _report(self) -> bytes:
        report = {"version": version("incumbent"), **self._describe(), "addresses": dict(self._address_book)}
        if self.driver is not None:
            report |= described(self.driver)
        return json.dumps(report).encode()


_SAID: Final = {
    RefusedReason.CHANGING: "another membership change is still in progress",
    RefusedReason.TOO_EARLY: "the leader was just elected and is not ready yet",
    RefusedReason.NOT_CAUGHT_UP: "the new voter has not caught up yet",
    RefusedReason.TRANSFERRING: "leadership is being handed over",
    RefusedReason.TRANSFER_FAILED: "the target did not take over in time",
    RefusedReason.INVALID: "the request is not valid for the current membership; see `incumbent cluster status`",
    RefusedReason.UNSUPPORTED: "this cluster's consensus protocol does not support the operation",
    RefusedReason.OVERLOADED: "too many requests are in flight",
}


def described(driver: Driver) -> dict[str, object]:
    """The status of a running voter, ready for JSON."""
    status = driver.status()
    replica = status.node.replica
    membership = replica.membership
    return {
        "id": replica.me,
        "role": role_in(membership, replica.me),
        "state": replica.role.value,
        "term": replica.term,
        "leader": replica.leader,
        "serving": replica.serving,
        "first_index": replica.first_index,
        "last_index": replica.last_index,
        "commit": replica.commit,
        "applied": replica.applied,
        "revision": status.node.revision,
        "leases": status.node.leases,
        "requests": status.node.requests,
        "watches": status.watches,
        "dropped": dict(status.metrics.dropped),
        "fsync_seconds_max": status.metrics.writes.peak_ns(BoottimeClock().now_ns()) / 1e9,
        "members": {
            "voters": sorted(membership.voters),
            "outgoing": sorted(membership.outgoing),
            "learners": sorted(membership.learners | membership.learners_next),
            "witnesses": sorted(membership.witnesses & membership.everyone),
        },
        "followers": {
            peer: {"match": view["match"], "mode": view["mode"]} for peer, view in replica.peers.items()
        },
    }


def role_in(membership: Membership, node: NodeId) -> str:
    """The role of a node in a membership, for people."""
    if node in membership.witnesses and node in membership.everyone:
        return "witness"
    if node in membership.voting:
        return "voter"
    return "learner" if node in membership.everyone else "none"
