"""What a voter does when writes are slow: its own, or those of all voters. PURE.

Heartbeats continue during a slow write, so the timeouts that detect a silent leader never stretch. The exception is the first one
on a very fast disk, which blocks the driver (`voter/loop/write_policy.py`) and can cost an election. Only waits that include a write
stretch, by `VoterState.slow_writes_ns`. They decide when voters campaign or step down. No vote, commit, read or lease depends on them.

**Elections.** A term must be durable before a vote is requested or granted. A voter that is storing one neither campaigns nor
supports a campaign, so nobody interrupts an election whose votes are still being written. After that write, it waits for the
result in proportion to the time that the write took. If a vote is late even so, the candidate's next wait allows for that voter.

**Leaders.** Stepping down only helps if the others write faster. A leader whose write is late therefore sends them an empty entry,
and times how long a majority of them takes to store it. That needs no message of its own, so it works with every release.
Since release 0.7.0, a stored log can therefore have empty entries in the middle of a term, which earlier releases ignore.
"""

from typing import Final

from incumbent.consensus.api import DurableRecord, LogEntry, Role
from incumbent.consensus.leader_log.notes import NoteCode
from incumbent.consensus.leader_log.state import (
    SLOW_WRITES_MAX_NS,
    WRITES_PER_TIMEOUT,
    DiskComparison,
    VoterState,
)
from incumbent.consensus.quorum import reached
from incumbent.ids import Index, NodeId

DISK_BYTES_PER_MS_MIN: Final = 10_000
"""A disk counts as stalled only when it is slower than this."""
LATE_SHARE: Final = 3
"""A leader's write is late after this fraction of the election timeout, which leaves time for a comparison within it."""
JITTER_SHARE: Final = 4
"""A stretched wait grows by up to this fraction at random, so that two candidates don't try again at the same time."""


def is_stalled(state: VoterState, record: DurableRecord, limit_ns: int) -> bool:
    """Whether `record` has been waiting for the disk for `limit_ns`, and longer if it is large."""
    late_ns = state.now_ns - state.written_ns - limit_ns
    if late_ns < 0:
        return False
    size = sum(len(entry.data or b"") for entry in record.entries)
    size += sum(len(piece.data) for piece in record.pieces)
    return late_ns >= size // DISK_BYTES_PER_MS_MIN * 1_000_000


def on_written(state: VoterState) -> None:
    """A record is durable."""
    state.write_ns = state.now_ns - state.written_ns
    if not _is_late(state, state.write_ns):
        state.comparison = None


def _is_late(state: VoterState, write_ns: int) -> bool:
    return write_ns >= state.election_min_ns // LATE_SHARE


# --- elections -------------------------------------------------------------------------------------------------------


def ignores_pre_vote(state: VoterState, sender: NodeId) -> bool:
    """Whether this voter is storing a new term. Its response would leave after the write, just as that election ends."""
    if state.is_storing_term:
        state.note(NoteCode.CAMPAIGN_IGNORED, of=sender)
    return state.is_storing_term


def await_election(state: VoterState) -> None:
    """A new term is durable here. Allow the other voters as much time to store it."""
    wait_ns = state.slow_writes_ns
    if state.leader is None and state.now_ns + wait_ns > state.election_ns:
        jitter_ns = int(state.random.random() * wait_ns / JITTER_SHARE)
        state.election_ns = state.now_ns + wait_ns + jitter_ns


def on_vote_received(state: VoterState) -> None:
    """A vote in the present term arrived. If this voter has stopped waiting for it, it waits longer next time."""
    if state.role is Role.PRE_CANDIDATE and state.votes_requested_ns is not None:
        state.late_vote_ns = state.now_ns - state.votes_requested_ns
        state.votes_requested_ns = None


# --- leaders ---------------------------------------------------------------------------------------------------------


def applies_before_writing(state: VoterState) -> bool:
    """Whether this leader should apply its committed, durable entries in a Ready of their own.

    They usually share one with the next record, and so wait for that write. On a slow disk, that would add half to every request.
    """
    return (
        state.serving
        and _is_late(state, state.write_ns)
        and state.applied < min(state.commit, state.log.stable)
        and not state.out.needs_record
    )


def write_limit_ns(state: VoterState) -> int:
    """How long a disk write may take before this leader steps down.

    Without a faster majority it still does in the end, because it may not reach the voters that could replace it.
    """
    comparison = state.comparison
    if comparison is None:
        return max(state.election_min_ns, SLOW_WRITES_MAX_NS)
    others_ns = comparison.others_ns
    if comparison.ended_ns is None:
        others_ns = max(others_ns, state.now_ns - comparison.began_ns)
    return max(state.election_min_ns, min(WRITES_PER_TIMEOUT * others_ns, SLOW_WRITES_MAX_NS))


def begin_comparison(state: VoterState) -> None:
    """This leader is waiting for a write. If that is late, time the disks of the others."""
    if not _is_late(state, state.now_ns - state.written_ns):
        return
    if state.transfer is not None:  # its target needs the whole log
        return
    last = state.comparison
    if last is not None and not _is_outdated(state, last):
        return
    index = Index(state.log.last_index + 1)
    state.log.append([LogEntry(index, state.term, None)])
    state.note(NoteCode.DISKS_COMPARED, at=index)
    state.comparison = DiskComparison(index, state.now_ns, None, 0 if last is None else last.others_ns)


def _is_outdated(state: VoterState, comparison: DiskComparison) -> bool:
    """Each comparison costs a write on every voter, so they are rarer while all disks are slow."""
    if comparison.ended_ns is None:
        return False
    took_ns = comparison.ended_ns - comparison.began_ns
    return state.now_ns - comparison.ended_ns >= min(WRITES_PER_TIMEOUT * took_ns, state.slow_writes_ns)


def settle_comparison(state: VoterState, comparison: DiskComparison) -> None:
    """End the comparison once the others form a majority that has stored its entry."""
    if comparison.ended_ns is not None or _stored_by_others(state) < comparison.entry:
        return
    # Slow disks vary, so a single quick write only halves the estimate.
    others_ns = max(state.now_ns - comparison.began_ns, comparison.others_ns // 2)
    state.comparison = comparison._replace(ended_ns=state.now_ns, others_ns=others_ns)


def _stored_by_others(state: VoterState) -> int:
    stored = {peer: progress.match for peer, progress in state.progress.items()}
    for witness in state.membership.witnesses & stored.keys():
        # A witness is sent an entry only after its commit, which may need this leader's disk. It is enough that it responds.
        if state.now_ns - state.progress[witness].heard_ns < state.election_min_ns:
            stored[witness] = state.log.last_index
    return reached(state.membership, stored)
