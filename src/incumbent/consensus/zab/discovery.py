"""Phase 1, discovery: a quorum accepts a new epoch from one leader, and tells how new its histories are. PURE.

candidate                         voters
NEWEPOCH(e)          ->           accept (e, candidate), and store that
                     <-           ACKEPOCH(e, how new my history is)
a quorum, none of it newer: lead e, and bring all of them to my history (synchronisation.py)
"""

from incumbent.consensus.api import Role
from incumbent.consensus.leader_log import campaigns, slow_disks
from incumbent.consensus.leader_log.notes import NoteCode
from incumbent.consensus.quorum import VoteResult, vote_result
from incumbent.consensus.zab import broadcast, synchronisation
from incumbent.consensus.zab.messages import AckEpoch, EpochRefused, NewEpoch
from incumbent.consensus.zab.notes import ZabNote
from incumbent.consensus.zab.state import ZabState
from incumbent.ids import NodeId, Term


def discover(state: ZabState, *, handed_over: bool) -> None:
    """Accept a new epoch from itself, and ask the others to accept it, too."""
    state.become_candidate()
    campaigns.set_timer(state, max(campaigns.HINT_VOTE_WAIT_MIN_NS, 10 * state.round_trip_ns))
    for peer in state.peers():
        # Leaves once (epoch, me) is durable. Otherwise this voter could restart and accept the same epoch from another.
        state.out.send_after(peer, NewEpoch(state.term, handed_over=handed_over))


def on_timeout_now(state: ZabState) -> None:
    """The leader asks this voter to take over. The others will accept its epoch although they hear the leader."""
    if state.role is not Role.LEADER and state.electable:
        state.note(NoteCode.CAMPAIGN_HANDED_OVER, last=state.log.last_index)
        discover(state, handed_over=True)


def on_new_epoch(state: ZabState, sender: NodeId, message: NewEpoch) -> None:
    """Accept the epoch or refuse it. The answer leaves only when (epoch, leader) is durable.

    A voter accepts each epoch from one leader only. Example: a and c both ask for epoch 5. If b acknowledged both, {a b} and {b c}
    would be two quorums, and both would lead epoch 5. Once a quorum follows c, b may join it even if it had accepted 5 from a: that
    acknowledgement is not needed any more, and a can never get a quorum.
    """
    if message.epoch > state.term:
        invited = message.established or message.handed_over or sender == state.leader
        if state.hears_leader() and not invited:
            state.note(ZabNote.EPOCH_REFUSED_STICKY, to=sender, asked=message.epoch)
            return
        state.become_follower(message.epoch, NoteCode.HIGHER_TERM)
    elif message.epoch < state.term or not (sender == state.accepted_from or message.established):
        refuse_epoch(state, sender, message.epoch)
        return
    state.accepted_from = sender
    if message.established:
        campaigns.on_leader_heard(state, sender)
    else:
        state.reset_election_timer()
    state.note(ZabNote.EPOCH_ACCEPTED, to=sender)
    join(state, sender)


def join(state: ZabState, leader: NodeId) -> None:
    """Acknowledge the accepted epoch. From here on this voter acknowledges nothing of a lower one.

    Example: b accepts epoch 2 from c, whose history lacks entry 7. If b acknowledged entry 7 to the leader of epoch 1 after that, it
    would be committed there, and c would delete it.
    """
    state.out.send_after(leader, AckEpoch(state.term, state.session, *state.position))


def refuse_epoch(state: ZabState, sender: NodeId, epoch: Term) -> None:
    """Tell the sender the accepted epoch, so that it discovers a higher one. Otherwise this voter could never follow it."""
    why = ZabNote.EPOCH_REFUSED_TAKEN if epoch == state.term else ZabNote.EPOCH_REFUSED_LOWER
    state.note(why, sender=sender, theirs=epoch, accepted_from=state.accepted_from)
    state.out.send_after(sender, EpochRefused(epoch, state.term))


def on_epoch_refused(state: ZabState, sender: NodeId, message: EpochRefused) -> None:
    """A candidate lost a vote. A leader asks for a new epoch at once: its followers support it, unless there is a newer leader."""
    if sender not in state.membership.everyone:
        return
    state.highest = max(state.highest, message.accepted_epoch)
    if message.epoch != state.term:
        return
    if state.role is Role.CANDIDATE:
        state.votes[sender] = False
        tally_votes(state)
    elif state.role is Role.LEADER and message.accepted_epoch > state.term:
        state.become_follower(state.term, NoteCode.HIGHER_TERM)
        state.election_ns = state.now_ns


def on_ack_epoch(state: ZabState, sender: NodeId, message: AckEpoch) -> None:
    """A voter accepted the epoch. It counts only if its history is not newer than the candidate's.

    Example: entry 7 is committed, so b and c of {a b c} have it. If a, which lacks it, discovers a new epoch, then neither b nor c
    counts, and a cannot lead. So each leader has all committed entries.
    """
    slow_disks.on_vote_received(state)
    if state.role is Role.CANDIDATE:
        state.followers[sender] = message
        newer = (message.current_epoch, message.last_epoch, message.last_index) > state.position
        if newer:
            state.note(ZabNote.HISTORY_NEWER, voter=sender)
        state.votes[sender] = not newer
        tally_votes(state)
    elif sender in state.progress:
        synchronisation.begin(state, sender, message)


def tally_votes(state: ZabState) -> None:
    match vote_result(state.membership, state.votes):
        # The answers may arrive before this voter's own acceptance is durable. It must not lead before.
        case VoteResult.WON if state.me in state.votes:
            followers, state.followers = state.followers, {}
            state.become_leader()
            for peer, message in followers.items():
                if peer in state.progress:
                    synchronisation.begin(state, peer, message)
            broadcast.on_heartbeat_timeout(state)
        case VoteResult.LOST:
            state.become_follower(state.term, NoteCode.VOTE_LOST)
        case _:
            pass
