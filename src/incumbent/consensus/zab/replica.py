"""One ZAB voter behind the interface in consensus/api.py. PURE.

Only this file and `discovery.py` compare the epochs of messages, and only this file compares sessions.
"""

from incumbent.consensus.api import Role
from incumbent.consensus.leader_log import campaigns, snapshots
from incumbent.consensus.leader_log.messages import InstallSnapshot, InstallSnapshotReply, TimeoutNow
from incumbent.consensus.leader_log.replica import LogReplica
from incumbent.consensus.zab import broadcast, discovery, election, following, synchronisation
from incumbent.consensus.zab.messages import (
    Ack,
    AckEpoch,
    CEpoch,
    Commit,
    EpochRefused,
    LeaderPing,
    Mismatch,
    NewEpoch,
    NewLeader,
    Notification,
    OfAFollower,
    OfALeader,
    PingAnswer,
    Propose,
    ZabMessage,
)
from incumbent.consensus.zab.state import ZabState
from incumbent.ids import NodeId, Term


class Zab(LogReplica[ZabState]):
    """See consensus.api.Replica."""

    state_type = ZabState

    def _receive(self, sender: NodeId, message: ZabMessage) -> None:
        state = self.state
        if sender == state.me:
            return
        match message:
            case Notification():
                election.on_notification(state, sender, message)
            case CEpoch():
                election.on_cepoch(state, sender, message)
            case NewEpoch():
                discovery.on_new_epoch(state, sender, message)
            case EpochRefused():
                discovery.on_epoch_refused(state, sender, message)
            case AckEpoch():
                if message.epoch == state.term:
                    discovery.on_ack_epoch(state, sender, message)
            case NewLeader() | Propose() | Commit() | LeaderPing():
                if self._follows(sender, message.epoch):
                    self._receive_from_leader(sender, message)
            case InstallSnapshot():
                if self._follows(sender, message.term):
                    snapshots.on_install_snapshot(state, sender, message)
            case TimeoutNow():
                if message.term == state.term:
                    discovery.on_timeout_now(state)
            case Ack() | Mismatch() | PingAnswer():
                if message.epoch == state.term and state.role is Role.LEADER and sender in state.progress:
                    self._receive_from_follower(sender, message)
            case InstallSnapshotReply():
                if message.term == state.term and sender in state.progress:
                    snapshots.on_install_reply(state, sender, message)

    def _follows(self, sender: NodeId, epoch: Term) -> bool:
        """Whether `sender` leads the accepted epoch. A leader of a lower one is told, so that it steps down."""
        state = self.state
        if epoch < state.term:
            discovery.refuse_epoch(state, sender, epoch)
            return False
        if epoch > state.term or sender != state.accepted_from:
            return False
        campaigns.on_leader_heard(state, sender)
        return True

    def _receive_from_leader(self, sender: NodeId, message: OfALeader) -> None:
        state = self.state
        if message.session != state.session:
            # Sent to this voter before its restart. With a ping the leader shows that it does not know of the restart.
            if isinstance(message, LeaderPing):
                discovery.join(state, sender)
            return
        match message:
            case NewLeader():
                following.on_new_leader(state, sender, message)
            case Propose():
                following.on_propose(state, sender, message)
            case Commit():
                following.on_commit(state, message)
            case LeaderPing():
                following.on_ping(state, sender, message)

    def _receive_from_follower(self, sender: NodeId, message: OfAFollower) -> None:
        """An answer of an earlier session says nothing about the present one."""
        state = self.state
        if message.session != state.progress[sender].session:
            return
        match message:
            case Ack():
                broadcast.on_ack(state, sender, message)
            case Mismatch():
                synchronisation.on_mismatch(state, sender, message)
            case PingAnswer():
                broadcast.on_ping_answer(state, sender, message)

    def _leader_lost(self, peer: NodeId) -> None:
        election.on_leader_lost(self.state, peer)

    def _campaign(self) -> None:
        election.on_election_timeout(self.state)

    def _answer_parked(self) -> None:
        election.answer_parked(self.state)

    def _tally_votes(self) -> None:
        discovery.tally_votes(self.state)

    def _beat(self) -> None:
        broadcast.on_heartbeat_timeout(self.state)

    def _replicate(self) -> None:
        broadcast.begin_read_round(self.state)
        broadcast.replicate(self.state)

    def _advance_commit(self) -> None:
        broadcast.advance_commit(self.state)
