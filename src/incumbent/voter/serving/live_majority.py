"""Checks on the leader that the voters which a removal or demotion leaves can keep the cluster running.

A membership is in force as soon as it is in the log. If it has no live majority, nothing is committed any more, so no later
change can undo it. Consensus stays safe without this check, and a voter can still fail right after it.
"""

import asyncio
from collections.abc import Set
from typing import Final, cast

from incumbent.consensus.api import MembershipChange, Role, Status
from incumbent.consensus.quorum import majority
from incumbent.ids import NodeId, name_of
from incumbent.kv.api import Txn
from incumbent.node.api import RefusedReason, RequestRefused
from incumbent.system.unmocked import sleep
from incumbent.voter.loop.driver import Driver

RESPONSE_TIMEOUT_S: Final = 5.0
"""How long the remaining voters have to store a new entry. It allows two writes on a slow disk."""
POLL_S: Final = 0.02


async def check_removal(driver: Driver, change: MembershipChange) -> RequestRefused | str | None:
    """Return None if `change` may be proposed, a refusal if this voter doesn't lead, or else a message for the operator."""
    before = driver.status().node.replica
    if before.role is not Role.LEADER:
        return RequestRefused(RefusedReason.NOT_LEADER, before.leader)
    if before.membership.voters <= change.voters or not change.voters - change.witnesses:
        return None  # nobody loses its vote, or the protocol rejects the change as invalid
    driver.submit(Txn()).cancel()  # changes nothing, but gives every voter an entry to store
    loop = asyncio.get_running_loop()
    deadline = loop.time() + RESPONSE_TIMEOUT_S
    while True:
        now = driver.status().node.replica
        if driver.ended or now.role is not Role.LEADER or now.term != before.term:
            return RequestRefused(RefusedReason.NOT_LEADER, now.leader)
        live = {voter for voter in change.voters if is_live(voter, before, now)}
        if suffices(live, change):
            return None
        if loop.time() >= deadline:
            return _explain(change.voters - live)
        await sleep(POLL_S)


def is_live(voter: NodeId, before: Status, now: Status) -> bool:
    """Whether `voter` has stored an entry that the leader added between two of its statuses.

    A response to a heartbeat would not do, because a voter whose disk hangs still sends those.
    """
    if voter == now.me or voter not in before.membership.voters:
        return True  # the protocol promotes only a learner that responds and has caught up
    if voter not in now.peers:
        return False
    return cast(int, now.peers[voter]["match"]) > before.last_index


def suffices(live: Set[NodeId], change: MembershipChange) -> bool:
    """Whether `live` is a majority of the new voters, and includes one that can lead."""
    return len(live) >= majority(change.voters) and bool(live - change.witnesses)


def _explain(missing: Set[NodeId]) -> str:
    names = ", ".join(sorted(map(name_of, missing)))
    return (
        "the change was rejected, because the remaining voters would have no working majority; first start, replace "
        f"or remove the voters that don't respond to the leader or are behind it: {names}"
    )
