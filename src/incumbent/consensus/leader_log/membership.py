"""When a leader may change the membership, and what it does once the change is committed. PURE.

Raft section 6, dissertation 4.3. A membership is in force as soon as it is in the log (state.py). Only one change is in progress
at a time, and none begins before the leader has committed an entry of its own term: until then its commit index may be too old to
tell whether the change before is complete. (Systems that add or remove one server at a time need this rule for more: without it
they can elect two leaders, as Ongaro reported on raft-dev in 2015.)
"""

from incumbent.consensus.api import LogEntry, Membership, MembershipChange, Placed, ReplicaRefusedReason, Role
from incumbent.consensus.leader_log.messages import TimeoutNow, encode_membership
from incumbent.consensus.leader_log.notes import NoteCode
from incumbent.consensus.leader_log.progress import Mode
from incumbent.consensus.leader_log.state import VoterState
from incumbent.consensus.quorum import majority
from incumbent.ids import Index, NodeId, RequestId


def propose_change(state: VoterState, request: RequestId, change: MembershipChange) -> None:
    refusal = _cannot_change(state, change)
    if refusal is not None:
        why, explanation = refusal
        state.note(NoteCode.MEMBERSHIP_REFUSED, request=request, why=why.value, because=explanation)
        state.out.refuse(request, why)
        return
    index = _enter(state, state.membership.enter(change), NoteCode.MEMBERSHIP_ENTERED)
    state.out.placed.append(Placed(request, index, state.term))


def _cannot_change(state: VoterState, change: MembershipChange) -> tuple[ReplicaRefusedReason, str] | None:
    present = state.membership
    if state.role is not Role.LEADER:
        return ReplicaRefusedReason.NOT_LEADER, f"the leader is {state.leader}"
    if change.witnesses and not state.has_witnesses:
        return ReplicaRefusedReason.UNSUPPORTED, "this protocol has no witnesses"
    if state.transfer is not None:
        return ReplicaRefusedReason.TRANSFERRING, f"to {state.transfer.to}"
    if state.commit < state.term_start:
        return ReplicaRefusedReason.TOO_EARLY, "nothing of this term is committed yet"
    if present.joint or state.configured[-1].index > state.commit:
        return ReplicaRefusedReason.CHANGING, "the previous change is not committed yet"
    wanted = present.enter(change)
    fault = wanted.faults()
    if fault is not None:
        return ReplicaRefusedReason.INVALID, fault
    named = change.voters | change.learners
    turned = (present.witnesses & named) - change.witnesses | (
        change.witnesses - present.witnesses
    ) & present.everyone
    if turned:
        return (
            ReplicaRefusedReason.INVALID,
            f"a witness has no data, so a node cannot become or stop being one with the same disk: {sorted(turned)}",
        )
    if not change.witnesses <= named:
        return (
            ReplicaRefusedReason.INVALID,
            f"witnesses that are not members: {sorted(change.witnesses - named)}",
        )
    if wanted == present:
        return ReplicaRefusedReason.INVALID, "this is the membership already"
    behind = sorted(voter for voter in change.voters - present.voters if not _caught_up(state, voter))
    if behind:
        return (
            ReplicaRefusedReason.NOT_CAUGHT_UP,
            f"let them be learners until they have nearly all entries: {behind}",
        )
    return None


def _caught_up(state: VoterState, learner: NodeId) -> bool:
    """Whether a learner may become a voter: it must be responsive and have nearly all entries. Otherwise it would count
    towards the majority without helping to commit."""
    progress = state.progress.get(learner)
    return (
        progress is not None
        and learner in state.membership.learners
        and progress.mode is Mode.REPLICATE
        and state.now_ns - progress.heard_ns < state.election_min_ns
        and state.log.last_index - progress.match <= state.limits.promotion_lag_max
    )


def _enter(state: VoterState, membership: Membership, code: NoteCode) -> Index:
    index = Index(state.log.last_index + 1)
    state.note(
        code, at=index, voters=sorted(membership.voters), outgoing=sorted(membership.outgoing),
        learners=sorted(membership.learners),
    )  # fmt: skip
    state.append([LogEntry(index, state.term, None, encode_membership(membership))])
    return index


def on_commit(state: VoterState) -> None:
    """The commit index moved. Complete a joint membership that is committed. A leader that the committed membership leaves out
    steps down."""
    if state.configured[-1].index > state.commit:
        return
    if state.membership.joint:
        _enter(state, state.membership.leave(), NoteCode.MEMBERSHIP_LEFT)
    elif state.me not in state.membership.voters:
        _hand_over_and_leave(state)


def _hand_over_and_leave(state: VoterState) -> None:
    """Ask the member with the longest log to take over, so that the others need not wait for an election timeout."""
    heir = max(
        (peer for peer in sorted(state.membership.electable) if peer in state.progress),
        key=lambda peer: state.progress[peer].match,
        default=None,
    )
    if heir is not None:
        state.out.send_now(heir, TimeoutNow(state.term))
    state.become_follower(state.term, NoteCode.REMOVED)


def data_voters_suffice(state: VoterState) -> bool:
    """Whether the voters with data form a quorum without any witness, and each of them acknowledges entries. Then witnesses do
    not count for a commit. Otherwise an entry could be committed that only the leader and the witness acknowledged. The
    witness has no data, so the value would be lost with the leader's disk.

    If a witness does count, and the only disk with the newest entries is lost, no election succeeds until an operator gives
    up those entries."""
    membership = state.membership
    for half in (membership.voters, membership.outgoing):
        if half and len(half - membership.witnesses) < majority(half):
            return False
    return all(_acknowledges(state, voter) for voter in membership.electable if voter != state.me)


def _acknowledges(state: VoterState, voter: NodeId) -> bool:
    """Whether a voter answers, and has acknowledged new entries within an election timeout. Heartbeats are not enough: a voter
    whose disk hangs still answers them."""
    progress = state.progress[voter]
    since_ns = min(progress.heard_ns, progress.owes_since_ns(state.now_ns))
    return progress.mode is not Mode.SNAPSHOT and state.now_ns - since_ns < state.election_min_ns
