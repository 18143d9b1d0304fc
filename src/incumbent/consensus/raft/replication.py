"""How entries reach a quorum, when they count as committed, and how reads are confirmed. PURE.

Raft sections 5.3 and 5.4.2; read rounds: dissertation 6.4.
"""

from incumbent.consensus.api import LogEntry
from incumbent.consensus.leader_log import campaigns, leading, membership, transfer
from incumbent.consensus.leader_log.notes import NoteCode
from incumbent.consensus.leader_log.progress import Progress
from incumbent.consensus.quorum import reached
from incumbent.consensus.raft.messages import Append, AppendReply, Heartbeat, HeartbeatReply
from incumbent.consensus.raft.state import RaftState
from incumbent.errors import invariant
from incumbent.ids import Index, NodeId, Term

# --- the leader's side ---------------------------------------------------------------------------------------------


def replicate(state: RaftState) -> None:
    """Send each follower the entries that it lacks. Called once per ready() and urgent(), so that many proposals share an append."""
    leading.replicate(state, _sendable, _send_append, _tell_commit)


def _sendable(state: RaftState, peer: NodeId) -> Index:
    """The last index that a follower may be sent."""
    return (
        state.log.last_index if peer not in state.membership.witnesses else _sendable_to_witness(state, peer)
    )


def _sendable_to_witness(state: RaftState, peer: NodeId) -> Index:
    """The last index that a witness may be sent.

    Other followers may get entries before they are durable here. A witness may not: it must never have a longer log than all
    voters with data. Example: leader a crashes after it sent entry 9 to witness w, and before its own disk had it. The only
    other voter b has entries up to 8. Then w refuses b its vote, because b's log is shorter, and nobody can be elected.

    So a witness gets what is committed. If a commit needs the witness itself, it gets what is durable on at least one voter
    that may lead. And it gets nothing before its membership as a witness is committed: if that membership were overwritten, a
    voter without data could become leader.
    """
    if peer not in state.settled.witnesses:
        return Index(0)
    if membership.data_voters_suffice(state):
        return state.commit
    electable = state.membership.electable
    durable = [state.progress[voter].match for voter in electable if voter != state.me]
    if state.me in electable:
        durable.append(state.log.stable)
    return max(durable)


def begin_read_round(state: RaftState) -> None:
    leading.begin_read_round(state, _beat)


def on_heartbeat_timeout(state: RaftState) -> None:
    """What a leader does at every heartbeat interval."""
    leading.on_heartbeat_timeout(state, _beat)
    if state.membership.witnesses:
        for progress in state.progress.values():
            progress.expect(state.log.last_index, state.now_ns)
        # a voter with data may have stopped acknowledging, so that the witness counts now
        advance_commit(state)
    transfer.prefer(state)


def _beat(state: RaftState) -> None:
    for peer, progress in state.progress.items():
        _send_heartbeat(state, peer, progress)


def _send_heartbeat(state: RaftState, peer: NodeId, progress: Progress) -> None:
    commit = min(state.commit, progress.match)
    progress.commit_sent = max(progress.commit_sent, commit)
    state.out.send_now(
        peer,
        Heartbeat(state.term, commit, state.reads.number, progress.rank, state.now_ns, state.round_trip_ns),
    )


def _tell_commit(state: RaftState, peer: NodeId, progress: Progress) -> None:
    """Send a heartbeat that needs no answer."""
    commit = progress.commit_sent = min(state.commit, progress.match)
    state.out.send_now(peer, Heartbeat(state.term, commit, 0, progress.rank, 0, state.round_trip_ns))


def _send_append(state: RaftState, peer: NodeId, progress: Progress, up_to: Index) -> None:
    previous = Index(progress.next - 1)
    term = state.log.term_at(previous)
    invariant(term is not None, "the entry before the next one is in the log", next=progress.next)
    entries, size = leading.batch(state, progress.next, up_to)
    if peer in state.membership.witnesses:
        entries = tuple([LogEntry(e.index, e.term, None, e.tag) for e in entries])
    last = Index(previous + len(entries))
    sequence = progress.sent(last, len(entries), size, state.now_ns)
    progress.commit_sent = max(progress.commit_sent, min(state.commit, last))
    state.out.send_now(peer, Append(state.term, previous, term or Term(0), entries, state.commit, sequence))


def on_append_reply(state: RaftState, sender: NodeId, message: AppendReply) -> None:
    progress = state.progress[sender]
    progress.heard_ns = state.now_ns
    progress.questions = 0
    if message.accepted:
        invariant(
            message.index <= state.log.last_index,
            "a follower acknowledges only entries that exist",
            sender=sender,
        )
        if progress.accepted(message.index):
            advance_commit(state)
            transfer.on_progress(state, sender)
    elif message.refused_prev > progress.match and message.sequence >= progress.fresh_sequence:
        progress.back_to(_next_after_refusal(state, message))
    elif message.refused_prev <= progress.match and message.sequence > progress.match_sequence:
        # The follower acknowledged entries up to `match`, and refuses an append that was sent after that. So its disk has
        # lost entries. They are sent again at once, because fewer copies exist than a client was promised.
        state.note(
            NoteCode.FOLLOWER_LOST_ENTRIES,
            follower=sender,
            match=progress.match,
            refused=message.refused_prev,
        )
        progress.lost(_next_after_refusal(state, message))
    else:
        state.note(NoteCode.REFUSAL_STALE, follower=sender, refused=message.refused_prev)


def _next_after_refusal(state: RaftState, message: AppendReply) -> Index:
    """Where to probe next (Raft section 5.3). If this log has entries of the conflicting term: after the last of them.
    Otherwise: where that term begins on the follower.

    Example, terms by index: the leader has 1 1 4 4, the follower 1 1 2 2 2. The follower refuses index 4 and names term 2,
    which begins at its index 3. The leader has no term 2, so it probes from 3, and skips the whole term at once.
    """
    if message.conflict_term:
        last = state.log.last_index_of_term_at_most(message.conflict_term, Index(message.refused_prev - 1))
        if state.log.term_at(last) == message.conflict_term:
            return Index(last + 1)
    return min(message.index, message.refused_prev)


def on_heartbeat_reply(state: RaftState, sender: NodeId, message: HeartbeatReply) -> None:
    leading.on_heartbeat_answer(state, sender, message.round, message.sent_ns, message.priority, _send_append)


def advance_commit(state: RaftState) -> None:
    """Commit the highest index that a quorum has on disk, but only if its entry is of this leader's own term.

    Why only the own term counts (Raft section 5.4.2, figure 8), with five voters:

        term 2   a leads, and entry 2 (of term 2) reaches only a and b
        term 3   e leads with votes of c and d, writes another entry 2 (of term 3), and crashes
        term 4   a leads again, and copies entry 2 (of term 2) to c: three of five have it

    If a committed entry 2 now and crashed, e could still win with the votes of c and d, because its last term is 3, and would
    overwrite a committed entry. So a waits until an entry of term 4 is on a majority. After that e cannot win, and the
    entries before it are committed with it.
    """
    durable = {peer: progress.match for peer, progress in state.progress.items()}
    durable[state.me] = state.log.stable
    if state.membership.witnesses and membership.data_voters_suffice(state):
        for witness in state.membership.witnesses:
            durable[witness] = Index(0)
    candidate = Index(reached(state.membership, durable))
    if candidate <= state.commit:
        return
    if state.log.term_at(candidate) != state.term:
        state.note(NoteCode.COMMIT_WAITS_FOR_OWN_TERM, index=candidate)
        return
    leading.commit_up_to(state, candidate)


# --- the follower's side -------------------------------------------------------------------------------------------


def on_append(state: RaftState, sender: NodeId, message: Append) -> None:
    previous, entries = message.prev_index, message.entries
    log = state.log
    if previous < log.forgotten:
        # Entries up to there are committed, so they agree.
        entries = entries[log.forgotten - previous :]
        previous = min(log.forgotten, Index(previous + len(message.entries)))
    else:
        mine = log.term_at(previous)
        if mine != message.prev_term:
            conflict = Term(0) if mine is None else mine
            hint = Index(log.last_index + 1) if mine is None else log.first_index_of(mine, previous)
            state.note(NoteCode.APPEND_REFUSED, prev=previous, hint=hint, conflict=conflict)
            reply = AppendReply(state.term, False, hint, message.sequence, conflict, previous)
            state.out.send_after(sender, reply)
            return
    if entries:
        state.store(entries, NoteCode.APPEND_CONFLICT)
    last_new = Index(previous + len(entries))
    if state.commit < message.commit:
        state.commit = max(state.commit, min(message.commit, last_new))
    state.out.send_after(sender, AppendReply(state.term, True, last_new, message.sequence))


def on_heartbeat(state: RaftState, sender: NodeId, message: Heartbeat) -> None:
    if state.commit < message.commit:
        state.commit = max(state.commit, min(message.commit, state.log.last_index))
    if message.round_trip_ns != state.round_trip_ns:
        state.round_trip_ns = message.round_trip_ns
        leading.follow_round_trips(state)
    if not message.sent_ns:
        return
    campaigns.take_rank(state, message.rank)
    reply = HeartbeatReply(state.term, message.round, message.sent_ns, state.priority)
    if state.durable.term == state.term:
        # the answer promises nothing but the term, so it need not wait for the disk, and a long write does not make this
        # voter seem dead
        state.out.send_now(sender, reply)
    else:
        state.out.send_after(sender, reply)
