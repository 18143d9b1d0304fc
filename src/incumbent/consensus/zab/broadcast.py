"""Phase 3, broadcast: the leader proposes, a quorum acknowledges, the leader commits. PURE.

The same messages carry the history in phase 2, because a follower that is behind and one that is new lack the same thing: entries.
"""

from incumbent.consensus.leader_log import leading, transfer
from incumbent.consensus.leader_log.progress import Progress
from incumbent.consensus.quorum import reached
from incumbent.consensus.zab.messages import Ack, Commit, LeaderPing, NewEpoch, NewLeader, PingAnswer, Propose
from incumbent.consensus.zab.notes import ZabNote
from incumbent.consensus.zab.state import ZabState
from incumbent.errors import invariant
from incumbent.ids import Index, NodeId, Term


def replicate(state: ZabState) -> None:
    leading.replicate(state, _sendable, send_entries, _tell_commit)


def _sendable(state: ZabState, peer: NodeId) -> Index:
    """The last entry that a follower may be sent: none before it has joined this epoch, see `synchronisation.begin`."""
    return state.log.last_index if state.progress[peer].session else Index(0)


def _tell_commit(state: ZabState, peer: NodeId, progress: Progress) -> None:
    progress.commit_sent = min(state.commit, progress.match)
    state.out.send_now(peer, Commit(state.term, progress.session, state.commit))


def send_entries(state: ZabState, peer: NodeId, progress: Progress, up_to: Index) -> None:
    """Send the next entries, at most to `up_to`. NEWLEADER stands for the first one of this epoch, and travels alone."""
    previous, start = Index(progress.next - 1), state.term_start
    epoch = state.log.term_at(previous)
    invariant(epoch is not None, "the entry before the next one is in the log", next=progress.next)
    before = epoch or Term(0)
    if progress.next == start <= up_to:
        sequence = progress.sent(start, 1, 0, state.now_ns)
        message = NewLeader(state.term, progress.session, previous, before, state.commit, sequence)
        state.out.send_now(peer, message)
        return
    entries, size = leading.batch(
        state, progress.next, min(up_to, Index(start - 1)) if previous < start else up_to
    )
    last = Index(previous + len(entries))
    sequence = progress.sent(last, len(entries), size, state.now_ns)
    progress.commit_sent = max(progress.commit_sent, min(state.commit, last))
    state.out.send_now(
        peer, Propose(state.term, progress.session, previous, before, state.commit, sequence, entries)
    )


def on_ack(state: ZabState, sender: NodeId, message: Ack) -> None:
    progress = state.progress[sender]
    progress.heard_ns, progress.questions = state.now_ns, 0
    if state.log.term_at(message.index) not in (message.entry_epoch, None):
        invariant(False, "a follower acknowledges only what the leader has", sender=sender, ack=message)
    if progress.accepted(message.index):
        advance_commit(state)
        transfer.on_progress(state, sender)


def advance_commit(state: ZabState) -> None:
    """Commit what a quorum has on disk, but nothing before a quorum has NEWLEADER.

    Example with {a b c}: entry 7 of epoch 1 is on a and b. a leads epoch 3 and counts two copies. But c may hold another entry 7, of
    epoch 2. If a committed now and died, c could lead epoch 4 with b, because its last entry is newer, and b would delete entry 7.
    Once b has NEWLEADER of epoch 3, its history is newer than c's.
    """
    durable = {peer: progress.match for peer, progress in state.progress.items()}
    durable[state.me] = state.log.stable
    candidate = Index(reached(state.membership, durable))
    if candidate <= state.commit:
        return
    if candidate < state.term_start:
        state.note(ZabNote.COMMIT_WAITS_FOR_NEWLEADER, index=candidate)
        return
    leading.commit_up_to(state, candidate)


# --- heartbeats and reads --------------------------------------------------------------------------------------------


def on_heartbeat_timeout(state: ZabState) -> None:
    leading.on_heartbeat_timeout(state, _beat)
    transfer.prefer(state)


def _beat(state: ZabState) -> None:
    """Ping the followers, and invite everybody else into this epoch."""
    for peer, progress in state.progress.items():
        if not progress.session:
            state.out.send_now(peer, NewEpoch(state.term, established=True))
            continue
        progress.commit_sent = max(progress.commit_sent, min(state.commit, progress.match))
        ping = LeaderPing(
            state.term, progress.session, state.commit, state.reads.number, progress.rank, state.now_ns,
            state.round_trip_ns,
        )  # fmt: skip
        state.out.send_now(peer, ping)


def begin_read_round(state: ZabState) -> None:
    leading.begin_read_round(state, _beat)


def on_ping_answer(state: ZabState, sender: NodeId, message: PingAnswer) -> None:
    leading.on_heartbeat_answer(state, sender, message.round, message.sent_ns, message.priority, send_entries)
