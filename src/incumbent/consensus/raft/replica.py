"""One Raft voter behind the interface in consensus/api.py. PURE.

Only this file compares the terms of messages. election.py, replication.py, snapshots.py and transfer.py handle messages whose
term is settled. Only state.py changes role and membership.
"""

from typing import Final

from incumbent.consensus.leader_log import campaigns, snapshots
from incumbent.consensus.leader_log.notes import NoteCode
from incumbent.consensus.leader_log.replica import LogReplica
from incumbent.consensus.raft import election, replication
from incumbent.consensus.raft.messages import (
    Append,
    AppendReply,
    Heartbeat,
    HeartbeatReply,
    InstallSnapshot,
    InstallSnapshotReply,
    PreVote,
    PreVoteReply,
    RaftMessage,
    TimeoutNow,
    Vote,
    VoteReply,
)
from incumbent.consensus.raft.state import RaftState
from incumbent.ids import NodeId

REPLIES: Final = (PreVoteReply, VoteReply, AppendReply, HeartbeatReply, InstallSnapshotReply)


class Raft(LogReplica[RaftState]):
    """See consensus.api.Replica."""

    state_type = RaftState

    def _receive(self, sender: NodeId, message: RaftMessage) -> None:
        state = self.state
        if sender == state.me:
            return
        if isinstance(message, PreVote):  # a pre-vote changes no term
            election.on_pre_vote(state, sender, message)
            return
        if isinstance(message, PreVoteReply) and message.granted:
            # It names the term of the request, which is above the voter's own.
            election.on_pre_vote_reply(state, sender, message)
            return
        if message.term > state.term:
            if isinstance(message, Vote) and state.hears_leader() and not message.handed_over:
                state.note(NoteCode.VOTE_REFUSED_STICKY, to=sender, asked=message.term)
                return
            if isinstance(message, REPLIES) and sender not in state.membership.everyone:
                return  # this voter asked for no vote
            state.become_follower(message.term, NoteCode.HIGHER_TERM)
        elif message.term < state.term:
            if isinstance(message, Append | Heartbeat | InstallSnapshot):
                # Tell the sender this voter's term, so that it steps down. Otherwise, with pre-vote and check-quorum, it
                # could go on leading in a lower term: this voter can never accept its appends, and cannot win an election
                # either, because the others hear that leader.
                state.note(NoteCode.LOWER_TERM_ANSWERED, sender=sender, theirs=message.term)
                state.out.send_after(sender, HeartbeatReply(state.term, 0))
            return
        self._receive_of_my_term(sender, message)

    def _receive_of_my_term(self, sender: NodeId, message: RaftMessage) -> None:
        state = self.state
        match message:
            case Append():
                campaigns.on_leader_heard(state, sender)
                replication.on_append(state, sender, message)
            case Heartbeat():
                campaigns.on_leader_heard(state, sender)
                replication.on_heartbeat(state, sender, message)
            case AppendReply() if sender in state.progress:
                replication.on_append_reply(state, sender, message)
            case HeartbeatReply() if sender in state.progress:
                replication.on_heartbeat_reply(state, sender, message)
            case InstallSnapshot():
                campaigns.on_leader_heard(state, sender)
                snapshots.on_install_snapshot(state, sender, message)
            case InstallSnapshotReply() if sender in state.progress:
                snapshots.on_install_reply(state, sender, message)
            case Vote():
                election.on_vote(state, sender, message)
            case VoteReply():
                election.on_vote_reply(state, sender, message)
            case TimeoutNow():
                election.on_timeout_now(state)
            case _:
                # a reply to a role that this voter no longer has, or a reply from a node that is not a member
                pass

    def _leader_lost(self, peer: NodeId) -> None:
        election.on_leader_lost(self.state, peer)

    def _campaign(self) -> None:
        election.on_election_timeout(self.state)

    def _answer_parked(self) -> None:
        election.answer_parked(self.state)

    def _tally_votes(self) -> None:
        election.tally_votes(self.state)

    def _beat(self) -> None:
        replication.on_heartbeat_timeout(self.state)

    def _replicate(self) -> None:
        replication.begin_read_round(self.state)
        replication.replicate(self.state)

    def _advance_commit(self) -> None:
        replication.advance_commit(self.state)
