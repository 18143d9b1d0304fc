"""When a voter campaigns: timeouts, hints of the leader's death, and the order in which followers react to them. PURE.

The leader tells each follower its position in the order of campaigns (`rank`). If it falls silent, they campaign one after another, and
votes are rarely split.

When the leader's process dies, the kernel closes its connections, and the followers learn of it within milliseconds. They
treat this as a hint, since a connection can also close for other reasons. They react one after another, in the same
order. A follower that gets a pre-vote before it has the hint itself keeps the request for a moment (`parked`) instead of refusing it.
"""

from collections.abc import Mapping
from typing import Final

from incumbent.consensus.api import Message, Role
from incumbent.consensus.leader_log.notes import NoteCode
from incumbent.consensus.leader_log.state import ParkedPreVote, VoterState
from incumbent.consensus.quorum import reached
from incumbent.ids import NodeId

RANK_STEP_MIN_NS: Final = 5_000_000
"""After a hint, each rank waits this much longer than the one before it, or two round trips."""
PARKING_MIN_NS: Final = 20_000_000
"""How long a follower keeps a pre-vote while it still hears a leader, or four round trips."""
HINT_VOTE_WAIT_MIN_NS: Final = 50_000_000
"""After a hint, how long a candidate waits for votes before it asks again: a few slow fsyncs, or ten round trips."""
HINT_RETRIES_MAX: Final = 5
"""How often a voter asks in quick succession after a hint, since others may not have the hint yet. Then it waits for a full
election timeout."""


def on_leader_lost(state: VoterState, peer: NodeId) -> Mapping[NodeId, ParkedPreVote]:
    """The connection from the leader's process closed. Ask for pre-votes soon instead of after an election timeout.

    This is safe, because only votes decide. A wrong hint does little: the other voters still hear the leader and do not
    grant, and its next heartbeat ends the attempt. Returns the pre-votes that waited for such a hint, to be answered by the caller.
    """
    if state.role is not Role.FOLLOWER or state.leader != peer:
        return {}
    state.note(NoteCode.LEADER_FORGOTTEN, leader=peer, rank=state.rank)
    state.forget_leader()
    state.hint = (peer, state.now_ns)
    state.hint_retries = HINT_RETRIES_MAX
    state.election_ns = state.now_ns + state.rank * _rank_step_ns(state)
    parked, state.parked = state.parked, {}
    return parked


def _rank_step_ns(state: VoterState) -> int:
    return _within_timeout(state, max(RANK_STEP_MIN_NS, 2 * state.round_trip_ns))


def _within_timeout(state: VoterState, wait_ns: int) -> int:
    """Limit a wait after a hint. The measured round trip can include a follower's pause or slow write."""
    return min(wait_ns, state.election_min_ns)


def parking_ns(state: VoterState) -> int:
    return max(PARKING_MIN_NS, 4 * state.round_trip_ns)


def set_timer(state: VoterState, hinted_wait_ns: int) -> None:
    """Choose the time of the next attempt: after a hint soon, in the order of ranks; otherwise after an election timeout."""
    if state.hint_retries > 1:
        state.hint_retries -= 1
        wait_ns = _within_timeout(state, hinted_wait_ns)
        state.election_ns = state.now_ns + wait_ns + state.rank * _rank_step_ns(state)
    else:
        state.reset_election_timer()


def begin(state: VoterState) -> bool:
    """No leader was heard for an election timeout, or a hint says that it is dead: ask before campaigning. Returns False if this voter cannot
    lead: a learner or a removed node only reports that it knows of no leader."""
    hinted = state.hint_retries > 0
    set_timer(state, parking_ns(state))
    if not state.electable:
        state.forget_leader()
        return False
    state.note(NoteCode.CAMPAIGN_HINT if hinted else NoteCode.CAMPAIGN_TIMEOUT, last=state.log.last_index)
    state.become_pre_candidate()
    return True


def on_leader_heard(state: VoterState, leader: NodeId) -> None:
    """An append or heartbeat of this term arrived.

    If a hint said less than a heartbeat interval ago that this leader is dead, the message may have been sent before the
    death. Then the voter follows the leader, but does not refuse pre-votes for its sake, and campaigns soon. A living leader
    sends another heartbeat before that.
    """
    hint = state.hint
    if hint is None:
        state.hear_leader(leader)
        return
    interval_ns = state.heartbeat_interval_ns
    doubtful = hint[0] == leader and state.now_ns - hint[1] < interval_ns
    if doubtful and state.leader is None:
        state.note(NoteCode.LEADER_DOUBTED, leader=leader)
    state.hear_leader(leader)
    if doubtful:
        state.heard_ns = None
        state.hint_retries = HINT_RETRIES_MAX
        state.election_ns = state.now_ns + 2 * interval_ns + state.rank * _rank_step_ns(state)
    else:
        state.hint = None


def take_rank(state: VoterState, rank: int) -> None:
    """The leader tells this voter its position in the order of campaigns. It counts at once: with the one before, this voter could campaign at
    the same time as another."""
    if (rank, state.term) != (state.rank, state.ranked_in):
        state.rank, state.ranked_in = rank, state.term
        if state.hint is None:
            state.await_leader()


def park(state: VoterState, sender: NodeId, request: Message) -> None:
    """Keep a pre-vote for a moment: a hint that grants it may be on its way, or the leader's silence about to reach the minimum timeout."""
    until_ns = state.now_ns + parking_ns(state)
    if state.heard_ns is not None:
        until_ns = min(until_ns, state.heard_ns + state.election_min_ns)
    state.parked[sender] = ParkedPreVote(request, until_ns)


def take_overdue(state: VoterState) -> list[tuple[NodeId, Message]]:
    """The pre-votes whose time is up without a hint, with their candidates."""
    overdue = [sender for sender, parked in state.parked.items() if parked.until_ns <= state.now_ns]
    return [(sender, state.parked.pop(sender).request) for sender in overdue]


def keeps_quorum(state: VoterState) -> bool:
    """Whether a quorum responded to this leader within the minimum election timeout (check-quorum). If not, it steps down, so
    a leader that is partitioned from the majority stops leading."""
    heard = {peer: progress.heard_ns for peer, progress in state.progress.items()}
    since_ns = reached(state.membership, heard | {state.me: state.now_ns})
    state.quorum_check_ns = since_ns + state.election_min_ns
    if state.now_ns < state.quorum_check_ns:
        return True
    state.become_follower(state.term, NoteCode.QUORUM_LOST)
    return False
