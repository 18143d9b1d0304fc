"""Hand leadership over, to a named voter or to one of higher priority. PURE. Dissertation 3.10.

The leader stops accepting proposals, waits until the target has all entries, and then asks it to campaign. The followers vote
for it although they are still in contact with the leader. If the target does not lead within an election timeout, or longer
on slow disks, the transfer has failed and the leader accepts proposals again.
"""

from incumbent.consensus.api import ReplicaRefusedReason, Role
from incumbent.consensus.leader_log.messages import TimeoutNow
from incumbent.consensus.leader_log.notes import NoteCode
from incumbent.consensus.leader_log.progress import Mode
from incumbent.consensus.leader_log.state import SLOW_WRITES_MAX_NS, Transfer, VoterState
from incumbent.ids import NodeId, RequestId


def request_transfer(state: VoterState, request: RequestId, to: NodeId) -> None:
    why = _cannot_transfer(state, to)
    if why is not None:
        state.note(NoteCode.TRANSFER_REFUSED, request=request, to=to, why=why.value)
        state.out.refuse(request, why)
    elif to == state.me:
        state.out.transferred.append(request)
    else:
        _start(state, request, to)


def _cannot_transfer(state: VoterState, to: NodeId) -> ReplicaRefusedReason | None:
    if state.role is not Role.LEADER:
        return ReplicaRefusedReason.NOT_LEADER
    if state.transfer is not None:
        return ReplicaRefusedReason.TRANSFERRING
    if state.membership.joint:
        return ReplicaRefusedReason.CHANGING
    return None if to in state.membership.electable else ReplicaRefusedReason.INVALID


def _start(state: VoterState, request: RequestId | None, to: NodeId) -> None:
    state.note(NoteCode.TRANSFER_STARTED, to=to)
    state.transfer = Transfer(request, to, state.term, state.now_ns + _limit_ns(state, to))
    on_progress(state, to)


def _limit_ns(state: VoterState, to: NodeId) -> int:
    """The target stores the last entries, and then there is an election. Writes pause meanwhile, so a silent one gets no extra time."""
    if state.now_ns - state.progress[to].heard_ns >= state.election_min_ns:
        return state.election_min_ns
    return max(state.election_min_ns, min(2 * state.slow_writes_ns, SLOW_WRITES_MAX_NS))


def on_progress(state: VoterState, peer: NodeId) -> None:
    """`peer` acknowledged entries. If it is the target and has all of them, ask it to campaign."""
    transfer = state.transfer
    if transfer is None or transfer.to != peer or state.role is not Role.LEADER:
        return
    if state.progress[peer].match == state.log.last_index:
        state.note(NoteCode.TRANSFER_SENT, to=peer)
        state.out.send_now(peer, TimeoutNow(state.term))


def settle(state: VoterState) -> None:
    """End a transfer when the target leads, when another node leads, or when its time is up."""
    transfer = state.transfer
    assert transfer is not None
    over = state.leader is not None and state.term > transfer.term  # the present leader leads a later term
    if over and state.leader == transfer.to:
        _end(state, transfer, NoteCode.TRANSFER_DONE)
    elif over or state.now_ns >= transfer.until_ns:
        _end(state, transfer, NoteCode.TRANSFER_ABORTED)


def _end(state: VoterState, transfer: Transfer, code: NoteCode) -> None:
    state.note(code, to=transfer.to, leader=state.leader)
    state.transfer = None
    if transfer.request is None:
        return
    if code is NoteCode.TRANSFER_DONE:
        state.out.transferred.append(transfer.request)
    else:
        state.out.refuse(transfer.request, ReplicaRefusedReason.TRANSFER_FAILED)


def prefer(state: VoterState) -> None:
    """Hand leadership to a voter of higher priority that has all committed entries, at most once per `preemption_delay_ns`.
    The voter with the highest priority eventually leads."""
    if state.now_ns < state.preemption_ns or state.transfer is not None or state.membership.joint:
        return
    better = [
        (progress.priority, peer)
        for peer, progress in state.progress.items()
        if progress.priority > state.priority
        and peer in state.membership.electable
        and progress.mode is Mode.REPLICATE
        and progress.match >= state.commit
        and state.now_ns - progress.heard_ns < state.election_min_ns
    ]
    if better and state.commit >= state.term_start:
        to = max(better)[1]
        state.preemption_ns = state.now_ns + state.timing.preemption_delay_ns
        state.note(NoteCode.PREEMPTED, to=to)
        _start(state, None, to)
