"""Before a voter discovers a new epoch, it asks whether a quorum would follow it. PURE.

This is Raft's pre-vote (dissertation 9.6), and `leader_log/campaigns.py` says when it begins. It changes nobody's epoch, so a voter that
was cut off and comes back does not depose a healthy leader. Nothing here decides safety: `discovery.py` does.
"""

from incumbent.consensus.api import Role
from incumbent.consensus.leader_log import campaigns, slow_disks
from incumbent.consensus.quorum import VoteResult, vote_result
from incumbent.consensus.zab import discovery
from incumbent.consensus.zab.messages import CEpoch, Notification
from incumbent.consensus.zab.notes import ZabNote
from incumbent.consensus.zab.state import ZabState
from incumbent.ids import NodeId


def on_election_timeout(state: ZabState) -> None:
    if not campaigns.begin(state):
        return
    question = Notification(state.term, *state.position)
    for peer in state.peers():
        state.out.send_now(peer, question)
    _tally(state)


def on_leader_lost(state: ZabState, peer: NodeId) -> None:
    """The connection from the leader's process closed."""
    for sender, parked in campaigns.on_leader_lost(state, peer).items():
        on_notification(state, sender, parked.request)


def on_notification(state: ZabState, sender: NodeId, message: Notification) -> None:
    """A leader that asks again gets its followers' support: it has learned of a higher epoch, and needs a new one."""
    if slow_disks.ignores_pre_vote(state, sender):
        return
    if (message.current_epoch, message.last_epoch, message.last_index) < state.position:
        _refuse(state, sender, message, ZabNote.SUPPORT_REFUSED_HISTORY)
    elif not state.hears_leader() or sender == state.leader:
        state.note(ZabNote.SUPPORT_GRANTED, to=sender, asked=message.epoch)
        state.out.send_after(sender, CEpoch(message.epoch, state.term, granted=True))
    elif state.role is Role.FOLLOWER and sender in state.membership.everyone:
        state.note(ZabNote.SUPPORT_PARKED, of=sender, asked=message.epoch)
        campaigns.park(state, sender, message)
    else:
        _refuse(state, sender, message, ZabNote.SUPPORT_REFUSED_STICKY)


def _refuse(state: ZabState, sender: NodeId, message: Notification, why: ZabNote) -> None:
    state.note(why, to=sender, asked=message.epoch)
    state.out.send_after(sender, CEpoch(message.epoch, state.term, granted=False))


def answer_parked(state: ZabState) -> None:
    """Answer the pre-votes that waited long enough."""
    for sender, request in campaigns.take_overdue(state):
        if state.hears_leader():
            _refuse(state, sender, request, ZabNote.SUPPORT_REFUSED_STICKY)
        else:
            on_notification(state, sender, request)


def on_cepoch(state: ZabState, sender: NodeId, message: CEpoch) -> None:
    if sender not in state.membership.everyone:
        return
    state.highest = max(state.highest, message.accepted_epoch)
    if state.role is Role.PRE_CANDIDATE and message.granted and message.epoch == state.term:
        state.votes[sender] = True
        _tally(state)


def _tally(state: ZabState) -> None:
    if vote_result(state.membership, state.votes) is VoteResult.WON:
        state.note(ZabNote.SUPPORT_WON, votes=len(state.votes))
        discovery.discover(state, handed_over=False)
