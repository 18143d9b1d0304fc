"""What a leader does: send values, learn which are chosen, confirm reads. PURE. (Phase 2 of Paxos.)

Its ballot has the promises of a quorum, so one round to the acceptors suffices for each value, and many values share a round. Slots
are proposed without waiting for the ones before.
"""

from incumbent.consensus.api import Membership, Role
from incumbent.consensus.leader_log import leading, transfer
from incumbent.consensus.leader_log import membership as changes
from incumbent.consensus.leader_log.notes import NoteCode
from incumbent.consensus.leader_log.progress import Mode, Progress
from incumbent.consensus.paxos.messages import Accept, Accepted, Alive, AliveReply
from incumbent.consensus.paxos.notes import PaxosNote
from incumbent.consensus.paxos.state import PaxosState
from incumbent.consensus.paxos.values import at_ballot
from incumbent.consensus.quorum import reached
from incumbent.ids import Index, NodeId


def replicate(state: PaxosState) -> None:
    leading.replicate(state, _sendable, _send_accept, _tell_chosen)


def _sendable(state: PaxosState, _peer: NodeId) -> Index:
    return state.log.proposed


def _send_accept(state: PaxosState, peer: NodeId, progress: Progress, up_to: Index) -> None:
    previous = Index(progress.next - 1)
    values, size = leading.batch(state, progress.next, up_to)
    if values and values[0].index < state.term_start:
        # This voter may have learned them at lower ballots. The acceptor stores them at this one, as it promised.
        values = tuple([at_ballot(value, state.term) for value in values])
    last = Index(previous + len(values))
    sequence = progress.sent(last, len(values), size, state.now_ns)
    progress.commit_sent = max(progress.commit_sent, min(state.commit, last))
    state.out.send_now(peer, Accept(state.term, previous, values, state.commit, sequence))


def on_accepted(state: PaxosState, sender: NodeId, message: Accepted) -> None:
    progress = state.progress[sender]
    progress.heard_ns, progress.questions = state.now_ns, 0
    fresh = message.sequence >= progress.fresh_sequence
    news = message.index > progress.match
    if news or (fresh and message.complete) or progress.mode is Mode.SNAPSHOT:
        progress.accepted(message.index)
    if not message.complete and fresh and progress.mode is not Mode.SNAPSHOT:
        gap = Index(message.index + 1)
        if gap <= progress.match and message.sequence > progress.match_sequence:
            # The acceptor had acknowledged the value that it lacks, so its disk has lost it.
            state.note(NoteCode.FOLLOWER_LOST_ENTRIES, follower=sender, match=progress.match, refused=gap)
            progress.lost(gap)
        else:
            # An earlier message is lost, or late. Send again from the gap on, one message at a time: the rest may be there.
            state.note(PaxosNote.GAP_FOUND, acceptor=sender, at=gap)
            progress.back_to(gap)
    if news:
        was_chosen = message.index <= state.commit
        learn_chosen(state)
        if was_chosen and state.transfer is not None and state.transfer.to == sender:
            _continue_transfer(state)  # the others were faster, so nothing more will be chosen


def learn_chosen(state: PaxosState) -> None:
    """A slot is chosen once a quorum has accepted its value at this leader's ballot.

    Acceptances at different ballots never add up. Example: v is accepted by b at ballot 2 and by c at ballot 6, because the leader
    of 6 proposed it again. If that leader counted b, a proposer of ballot 8 with promises of a and b could find a value of
    ballot 4 on a, and choose that one.
    """
    accepted = {peer: progress.match for peer, progress in state.progress.items()}
    accepted[state.me] = state.log.stable
    last = Index(min(reached(state.membership, accepted), state.log.proposed))
    if last <= state.commit:
        return
    if state.uncommitted_bytes:
        first = max(state.commit + 1, state.term_start)
        state.uncommitted_bytes -= sum(len(v.data or b"") for v in state.log.between(first, last))
    counted = state.membership
    state.learn(last)
    state.log.release()
    _complete_change(state)
    if state.membership is not counted and state.role is Role.LEADER:
        learn_chosen(state)  # other voters count from here on, and their answers may be here already
    _continue_transfer(state)


def _continue_transfer(state: PaxosState) -> None:
    """Ask the target of a transfer to take over, once every value is chosen and it has accepted them all."""
    if (
        state.transfer is not None
        and state.commit == state.log.last_index
        and state.transfer.to in state.progress
    ):
        to = state.transfer.to
        _tell_chosen(state, to, state.progress[to])  # so that the target need not propose it again
        transfer.on_progress(state, to)


def _complete_change(state: PaxosState) -> None:
    """Leave a joint membership that is chosen. A leader that is left out goes only when the others can do without the old voters."""
    if state.membership.joint or state.configured[-1].index <= state.confirmed:
        before = state.membership
        changes.on_commit(state)
        if state.membership is not before and state.role is Role.LEADER:
            # The new voters may have accepted more already. A leader that is alone now would get no answer that tells it.
            learn_chosen(state)


def _confirm_change(state: PaxosState) -> None:
    """Note when a majority of the new voters has on disk that the newest membership is chosen (see `PaxosState.shown`)."""
    at, membership = state.configured[-1]
    if state.confirmed < at <= state.commit:
        on_disk = state.chosen_on_disk | {state.me: state.durable.chosen}
        if reached(Membership(membership.voters), on_disk) >= at:
            state.confirmed = at
            _complete_change(state)


# --- heartbeats and reads ------------------------------------------------------------------------------------------


def begin_read_round(state: PaxosState) -> None:
    leading.begin_read_round(state, _beat)


def on_heartbeat_timeout(state: PaxosState) -> None:
    """What a leader does at every heartbeat interval."""
    leading.on_heartbeat_timeout(state, _beat)
    transfer.prefer(state)
    _confirm_change(state)


def _beat(state: PaxosState) -> None:
    for peer, progress in state.progress.items():
        _send_alive(state, peer, progress, number=state.reads.number, sent_ns=state.now_ns)


def _tell_chosen(state: PaxosState, peer: NodeId, progress: Progress) -> None:
    _send_alive(state, peer, progress, number=0, sent_ns=0)


def _send_alive(state: PaxosState, peer: NodeId, progress: Progress, *, number: int, sent_ns: int) -> None:
    progress.commit_sent = max(progress.commit_sent, min(state.commit, progress.match))
    message = Alive(
        state.term, state.commit, number, progress.rank, sent_ns, state.round_trip_ns, state.confirmed
    )
    state.out.send_now(peer, message)


def on_alive_reply(state: PaxosState, sender: NodeId, message: AliveReply) -> None:
    """The follower had promised no other ballot when it answered. So this node led when the round began."""
    state.chosen_on_disk[sender] = max(message.chosen, state.chosen_on_disk.get(sender, Index(0)))
    leading.on_heartbeat_answer(state, sender, message.round, message.sent_ns, message.priority, _send_accept)
    _confirm_change(state)
