"""What a leader does whatever its messages look like: take requests, cut batches, measure, rank its followers. PURE."""

from collections.abc import Callable
from typing import Final

from incumbent.consensus.api import LogEntry, Placed, ReplicaRefusedReason, Role
from incumbent.consensus.leader_log import membership, snapshots
from incumbent.consensus.leader_log.notes import NoteCode
from incumbent.consensus.leader_log.progress import Mode, Progress
from incumbent.consensus.leader_log.state import VoterState
from incumbent.ids import Index, NodeId, RequestId

type SendEntries[StateT: VoterState] = Callable[[StateT, NodeId, Progress, Index], None]
"""Sends a follower the next entries, at most up to the index."""

ROUND_TRIPS_PER_TIMEOUT: Final = 10
"""With adaptive timing, the minimum election timeout is this many round trips."""

QUESTION_DOUBLINGS_MAX: Final = 3
"""The leader asks a silent follower for its log's end after a heartbeat interval, then after 2, 4 and 8 of them, then every 8."""


def propose(state: VoterState, request: RequestId, data: bytes) -> None:
    why = _cannot_propose(state)
    if why is not None:
        state.note(NoteCode.PROPOSAL_REFUSED, request=request, leader=state.leader, why=why.value)
        state.out.refuse(request, why)
        return
    index = Index(state.log.last_index + 1)
    state.log.append([LogEntry(index, state.term, data)])
    state.uncommitted_bytes += len(data)
    state.out.placed.append(Placed(request, index, state.term))


def _cannot_propose(state: VoterState) -> ReplicaRefusedReason | None:
    if state.role is not Role.LEADER:
        return ReplicaRefusedReason.NOT_LEADER
    if state.transfer is not None:
        return ReplicaRefusedReason.TRANSFERRING
    limits = state.limits
    if (
        state.log.last_index - state.commit >= limits.uncommitted_entries_max
        or state.uncommitted_bytes >= limits.uncommitted_bytes_max
    ):
        return ReplicaRefusedReason.OVERLOADED
    return None


def request_read(state: VoterState, request: RequestId) -> None:
    if state.role is not Role.LEADER or state.reads.full:
        why = (
            ReplicaRefusedReason.OVERLOADED if state.role is Role.LEADER else ReplicaRefusedReason.NOT_LEADER
        )
        state.note(NoteCode.READ_REFUSED, request=request, leader=state.leader, why=why.value)
        state.out.refuse(request, why)
        return
    if state.commit < state.term_start:
        state.note(NoteCode.READ_WAITS, request=request, start=state.term_start)
    state.reads.add(request)


def measure_round_trips(state: VoterState) -> None:
    """Find the longest round trip to a voter, with a margin, and adapt the timeouts. Until a follower has answered a new leader,
    the value of the last leader counts."""
    voting = state.membership.voting
    measured = [
        p.round_trip_ns + 4 * p.round_trip_deviation_ns
        for peer, p in state.progress.items()
        if peer in voting and p.round_trip_ns
    ]
    if measured:
        state.round_trip_ns = max(measured)
    follow_round_trips(state)


def follow_round_trips(state: VoterState) -> None:
    timing = state.timing
    if timing.adaptive_max_ns > timing.election_timeout_min_ns:
        wanted_ns = ROUND_TRIPS_PER_TIMEOUT * state.round_trip_ns
        state.election_min_ns = min(max(wanted_ns, timing.election_timeout_min_ns), timing.adaptive_max_ns)


def rank_followers(state: VoterState) -> None:
    """Order the followers for the case that this leader dies: those that answer before those that are silent, then the longest log first,
    then the highest priority."""
    answered_ns = state.now_ns - state.election_min_ns
    electable = state.membership.electable
    order = sorted(
        (peer for peer in state.progress if peer in electable),
        key=lambda peer: (
            state.progress[peer].heard_ns <= answered_ns,
            -state.progress[peer].match,
            -state.progress[peer].priority,
            peer,
        ),
    )
    for rank, peer in enumerate(order):
        state.progress[peer].rank = rank


def batch(state: VoterState, first: Index, up_to: Index) -> tuple[tuple[LogEntry, ...], int]:
    """The entries of one append, from `first` on and at most to `up_to`, and their size."""
    limits = state.limits
    entries = state.log.between(first, min(up_to, first + limits.append_entries_max - 1))
    size = 0
    for count, entry in enumerate(entries):
        grown = size + len(entry.data or entry.tag)
        if count and grown > limits.append_bytes_max:
            return tuple(entries[:count]), size
        size = grown
    return tuple(entries), size


def commit_up_to(state: VoterState, index: Index) -> None:
    if state.uncommitted_bytes:
        first = max(state.commit, state.term_start) + 1
        state.uncommitted_bytes -= sum(len(e.data or b"") for e in state.log.between(first, index))
    state.commit = index
    membership.on_commit(state)


def replicate[StateT: VoterState](
    state: StateT,
    sendable: Callable[[StateT, NodeId], Index],
    send_entries: SendEntries[StateT],
    tell_commit: Callable[[StateT, NodeId, Progress], None],
) -> None:
    """Send each follower the entries that it lacks, at most up to `sendable`, within the limits.

    If no entries tell a follower the new commit index within `commit_delay_ns`, a message of its own does: clients that wait at
    that follower should not wait for the next regular heartbeat.
    """
    commit, limits = state.commit, state.limits
    due, untold = state.commit_due_ns is not None and state.now_ns >= state.commit_due_ns, False
    due = due or not state.timing.commit_delay_ns
    for peer, progress in state.progress.items():
        last = sendable(state, peer)
        while progress.next <= last and progress.may_send(limits):
            if progress.mode is Mode.SNAPSHOT or progress.next <= state.log.forgotten:
                snapshots.send_piece(state, peer, progress)
            else:
                send_entries(state, peer, progress, last)
        if progress.commit_sent < commit and progress.commit_sent < progress.match:
            if due:
                tell_commit(state, peer, progress)
            else:
                untold = True
    if not untold:
        state.commit_due_ns = None
    elif state.commit_due_ns is None:
        state.commit_due_ns = state.now_ns + state.timing.commit_delay_ns


# --- heartbeats and reads --------------------------------------------------------------------------------------------


def begin_read_round[StateT: VoterState](state: StateT, beat: Callable[[StateT], None]) -> None:
    """Put waiting reads into a round, and answer those that a quorum has confirmed.

    No round begins before the leader has committed an entry of its own term. Until then its commit index may be too old: an
    earlier leader may have committed, and acknowledged, an entry whose commit this node does not know of yet. Open rounds are
    looked at again, because a new membership may need fewer answers.
    """
    if state.reads.idle:
        return
    if state.commit >= state.term_start and state.reads.begin(state.me, state.commit):
        beat(state)
    state.out.reads.extend(state.reads.confirmed(state.membership))


def on_heartbeat_timeout[StateT: VoterState](state: StateT, beat: Callable[[StateT], None]) -> None:
    measure_round_trips(state)
    rank_followers(state)
    if state.commit >= state.term_start:
        state.reads.begin(state.me, state.commit)  # the waiting reads share these heartbeats
    beat(state)
    state.heartbeat_ns = state.now_ns + state.heartbeat_interval_ns
    if state.now_ns - state.written_ns >= max(state.election_min_ns, state.slow_writes_ns):
        state.probe_due = True


def on_heartbeat_answer[StateT: VoterState](
    state: StateT, sender: NodeId, number: int, sent_ns: int, priority: int, send_entries: SendEntries[StateT]
) -> None:
    """`number`: of the read round that the heartbeat carried."""
    progress = state.progress[sender]
    progress.heard_ns = state.now_ns
    progress.priority = priority
    if 0 < sent_ns <= state.now_ns:
        progress.measured(state.now_ns - sent_ns)
        state.reads.heard(sender, sent_ns, state.me, state.now_ns, state.membership)
    if number:
        state.reads.answer(sender, number)
        state.out.reads.extend(state.reads.confirmed(state.membership))
    overtaken = sent_ns > progress.sent_ns
    patience_ns = state.timing.heartbeat_ns << min(progress.questions, QUESTION_DOUBLINGS_MAX)
    if progress.unanswered and overtaken and state.now_ns - progress.sent_ns >= patience_ns:
        _ask_where_it_stands(state, sender, progress, send_entries)


def _ask_where_it_stands[StateT: VoterState](
    state: StateT, peer: NodeId, progress: Progress, send_entries: SendEntries[StateT]
) -> None:
    """The follower answers heartbeats, but not the last entries. Ask where its log ends instead of sending them again: that would
    burden a slow disk or a narrow link even more."""
    progress.questions += 1
    if progress.mode is Mode.SNAPSHOT:
        snapshots.ask_for_offset(state, peer, progress)
    elif progress.next <= state.log.forgotten:
        snapshots.send_piece(state, peer, progress)
    else:
        send_entries(state, peer, progress, Index(progress.next - 1))
