"""One Multi-Paxos voter behind the interface in consensus/api.py. PURE.

Only this file and `acceptor.on_prepare` compare the ballots of messages.
"""

from incumbent.consensus.api import (
    Event,
    MembershipProposed,
    ReplicaRefusedReason,
    Role,
    SnapshotTaken,
)
from incumbent.consensus.leader_log import campaigns, snapshots
from incumbent.consensus.leader_log.messages import InstallSnapshot, InstallSnapshotReply, TimeoutNow
from incumbent.consensus.leader_log.notes import NoteCode
from incumbent.consensus.leader_log.replica import LogReplica
from incumbent.consensus.paxos import acceptor, election, proposer, takeover
from incumbent.consensus.paxos.messages import (
    Accept,
    Accepted,
    Alive,
    AliveReply,
    Ask,
    AskReply,
    BallotRefused,
    PaxosMessage,
    Prepare,
    Promise,
)
from incumbent.consensus.paxos.notes import PaxosNote
from incumbent.consensus.paxos.state import PaxosState
from incumbent.ids import NodeId


class Paxos(LogReplica[PaxosState]):
    """See consensus.api.Replica."""

    state_type = PaxosState

    # --- events --------------------------------------------------------------------------------------------------

    def step(self, event: Event, now_ns: int) -> None:
        state = self.state
        if isinstance(event, SnapshotTaken):
            if state.shown is not state.membership and event.index >= state.configured[-1].index:
                # The snapshot would forget the old voters while they are still needed.
                state.note(NoteCode.SNAPSHOT_REFUSED, at=event.index, newest=state.log.snapshot)
                return
        elif isinstance(event, MembershipProposed):
            why = self._cannot_change(event)
            if why is not None:
                state.note(NoteCode.MEMBERSHIP_REFUSED, request=event.request, why=why.value)
                state.out.refuse(event.request, why)
                return
        super().step(event, now_ns)

    def _cannot_change(self, event: MembershipProposed) -> ReplicaRefusedReason | None:
        if event.change.witnesses:
            # A witness stores no values, so its promise could not tell what may be chosen.
            return ReplicaRefusedReason.UNSUPPORTED
        if self.state.shown is not self.state.membership:
            return ReplicaRefusedReason.CHANGING  # the voters before the last change are still needed
        return None  # leader_log/membership.py knows the other reasons

    def _receive(self, sender: NodeId, message: PaxosMessage) -> None:
        state = self.state
        match message:
            case Accept() | Alive():
                self._receive_from_leader(sender, message)
            case Accepted() | AliveReply() | InstallSnapshotReply():
                if sender in state.progress:
                    self._receive_from_follower(sender, message)
            case Ask():
                election.on_ask(state, sender, message)
            case AskReply():
                election.on_ask_reply(state, sender, message)
            case Prepare():
                acceptor.on_prepare(state, sender, message)
            case Promise():
                takeover.on_promise(state, sender, message)
            case BallotRefused():
                takeover.on_refusal(state, sender, message)
            case TimeoutNow() if message.term == state.term:
                election.on_timeout_now(state)
            case InstallSnapshot():
                self._receive_snapshot(sender, message)
            case TimeoutNow():
                pass  # of a leader that this voter no longer follows

    def _receive_from_leader(self, sender: NodeId, message: Accept | Alive) -> None:
        state = self.state
        if message.ballot < state.term:
            # This voter promised a higher ballot, and must accept nothing of this one. The sender learns it, and draws a new one.
            state.note(PaxosNote.LOWER_BALLOT_REFUSED, sender=sender, theirs=message.ballot)
            state.out.send_after(sender, BallotRefused(message.ballot, state.term))
            return
        if message.ballot > state.term:
            # This voter was not asked for a promise. It follows, and is bound as if it had been.
            state.promise(message.ballot, sender, PaxosNote.HIGHER_BALLOT)
        if state.progress:
            state.progress = {}  # the leader helps those that lack a snapshot
        campaigns.on_leader_heard(state, sender)
        if isinstance(message, Accept):
            acceptor.on_accept(state, sender, message)
        else:
            acceptor.on_alive(state, sender, message)

    def _receive_from_follower(
        self, sender: NodeId, message: Accepted | AliveReply | InstallSnapshotReply
    ) -> None:
        state = self.state
        if isinstance(message, InstallSnapshotReply):
            snapshots.on_install_reply(state, sender, message)
            if state.role is not Role.LEADER and not state.progress[sender].waiting:
                snapshots.send_piece(state, sender, state.progress[sender])
        elif state.role is not Role.LEADER:
            del state.progress[sender]  # it has the snapshot that it needed to ask again
        elif message.ballot != state.term:
            pass  # an answer to an earlier leadership of this node
        elif isinstance(message, Accepted):
            proposer.on_accepted(state, sender, message)
        else:
            proposer.on_alive_reply(state, sender, message)

    def _receive_snapshot(self, sender: NodeId, message: InstallSnapshot) -> None:
        """Chosen values are a fact, whoever sends them, and whatever this voter has promised."""
        state = self.state
        if state.role in (Role.LEADER, Role.CANDIDATE):
            return  # it learns what it lacks from the promises
        if state.role is Role.PRE_CANDIDATE and message.index > state.commit:
            state.end_campaign()  # it asks again with what it learns here
        if message.index_term > state.term:
            state.become_follower(message.index_term, PaxosNote.HIGHER_BALLOT)
        snapshots.on_install_snapshot(state, sender, message)

    # --- what the common replica asks for ------------------------------------------------------------------------

    def _leader_lost(self, peer: NodeId) -> None:
        election.on_leader_lost(self.state, peer)

    def _campaign(self) -> None:
        election.on_election_timeout(self.state)

    def _answer_parked(self) -> None:
        election.answer_parked(self.state)

    def _tally_votes(self) -> None:
        takeover.tally(self.state)

    def _beat(self) -> None:
        proposer.on_heartbeat_timeout(self.state)

    def _replicate(self) -> None:
        proposer.begin_read_round(self.state)
        proposer.replicate(self.state)

    def _advance_commit(self) -> None:
        proposer.learn_chosen(self.state)
