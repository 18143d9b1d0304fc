"""The follower's side of synchronisation and broadcast. `replica.py` has checked epoch and session. PURE."""

from incumbent.consensus.api import LogEntry
from incumbent.consensus.leader_log import campaigns, leading
from incumbent.consensus.zab.messages import Commit, LeaderPing, Mismatch, NewLeader, PingAnswer, Propose
from incumbent.consensus.zab.notes import ZabNote
from incumbent.consensus.zab.state import ZabState
from incumbent.ids import Index, NodeId, Term


def on_new_leader(state: ZabState, sender: NodeId, message: NewLeader) -> None:
    """The epoch begins with this entry. It becomes the current one here in the same record, see ZabState.verify.

    The leader tells ranks with its next ping. Until then the order of names counts: if the leader dies before, two followers of equal rank
    would campaign at the same moments again and again.
    """
    state.rank = sum(other < state.me for other in state.membership.electable - {sender})
    _take(state, sender, message, (LogEntry(Index(message.previous + 1), message.epoch, None),))


def on_propose(state: ZabState, sender: NodeId, message: Propose) -> None:
    _take(state, sender, message, message.entries)


def _take(
    state: ZabState, sender: NodeId, message: NewLeader | Propose, entries: tuple[LogEntry, ...]
) -> None:
    """Store entries if the log agrees up to the one before them. Otherwise there would be a hole, or a difference, below what this
    voter acknowledges."""
    previous, log = message.previous, state.log
    if previous < log.forgotten:
        # Entries up to there are committed, so they agree.
        entries = entries[log.forgotten - previous :]
        previous = log.forgotten
    elif log.term_at(previous) != message.previous_epoch:
        _refuse(state, sender, message)
        return
    state.store(entries, ZabNote.HISTORY_CONFLICT)
    last = Index(previous + len(entries))
    state.acknowledge(sender, last)
    _learn(state, message.commit)


def _refuse(state: ZabState, sender: NodeId, message: NewLeader | Propose) -> None:
    """Name the last entry here that may be in the leader's log: at or below `previous`, and of no later epoch."""
    log = state.log
    index = log.last_index_of_term_at_most(message.previous_epoch, message.previous)
    epoch = log.term_at(index) or Term(0)
    state.note(ZabNote.HISTORY_MISMATCH, prev=message.previous, hint=index, conflict=epoch)
    state.out.send_after(
        sender, Mismatch(state.term, state.session, message.sequence, message.previous, index, epoch)
    )


def _learn(state: ZabState, commit: Index) -> None:
    """Commit what the leader committed, as far as this log is known to agree with the leader's. Behind that it may hold entries of an
    earlier epoch, which nobody committed."""
    state.commit = max(state.commit, min(commit, state.verified))


def on_commit(state: ZabState, message: Commit) -> None:
    _learn(state, message.index)


def on_ping(state: ZabState, sender: NodeId, message: LeaderPing) -> None:
    _learn(state, message.commit)
    campaigns.take_rank(state, message.rank)
    if message.round_trip_ns != state.round_trip_ns:
        state.round_trip_ns = message.round_trip_ns
        leading.follow_round_trips(state)
    # The session proves that this voter has accepted the epoch on disk, so the answer need not wait for a write.
    state.out.send_now(
        sender, PingAnswer(state.term, state.session, message.round, message.sent_ns, state.priority)
    )
