"""Phase 2, synchronisation: the leader brings each follower to its own history, then sends NEWLEADER. PURE.

    leader    1 1 2 2 2 | 5          5 is NEWLEADER's no-op, with which the leader's epoch begins
    follower  1 1 3 3                has two entries that nobody committed

The follower keeps what agrees and deletes from the first difference on, never more: what it deletes could be the last copy of a committed
entry, until the leader has sent it again. When NEWLEADER is durable on a quorum, the whole history is committed.
"""

from incumbent.consensus.leader_log.notes import NoteCode
from incumbent.consensus.leader_log.progress import Progress
from incumbent.consensus.zab import broadcast
from incumbent.consensus.zab.messages import AckEpoch, Mismatch
from incumbent.consensus.zab.notes import ZabNote
from incumbent.consensus.zab.state import ZabState
from incumbent.ids import Index, NodeId, Term


def begin(state: ZabState, peer: NodeId, message: AckEpoch) -> None:
    """`peer` joins this leader's epoch, at first or after a restart. Only what it tells here is known of its log: answers to its process
    before the restart do not count any more."""
    known = state.progress[peer]
    if known.session == message.session:
        return  # a late copy
    if message.last_index < known.match:
        state.note(
            NoteCode.FOLLOWER_LOST_ENTRIES, follower=peer, match=known.match, refused=message.last_index
        )
    progress = state.progress[peer] = Progress(
        Index(_agrees_up_to(state, message.last_index, message.last_epoch) + 1),
        state.now_ns,
        session=message.session,
        sequence=state.now_ns,
        rank=known.rank,
        priority=known.priority,
        round_trip_ns=known.round_trip_ns,
        round_trip_deviation_ns=known.round_trip_deviation_ns,
    )
    state.note(ZabNote.FOLLOWER_JOINED, follower=peer, last=message.last_index, next=progress.next)
    if progress.next > state.log.last_index:
        # It lacks nothing. It still has to hear that its history agrees, or it would never commit.
        broadcast.send_entries(state, peer, progress, state.log.last_index)


def _agrees_up_to(state: ZabState, index: Index, epoch: Term) -> Index:
    """The last entry of this log that may be in a log which ends with (index, epoch). If only deleted ones may be, the follower gets
    the snapshot."""
    last = state.log.last_index_of_term_at_most(epoch, index)
    return last if (state.log.term_at(last) or Term(0)) <= epoch else Index(last - 1)


def on_mismatch(state: ZabState, sender: NodeId, message: Mismatch) -> None:
    """Go back to where the histories may agree. Each answer skips at least one epoch."""
    progress = state.progress[sender]
    progress.heard_ns, progress.questions = state.now_ns, 0
    if message.previous > progress.match and message.sequence >= progress.fresh_sequence:
        progress.back_to(Index(_agrees_up_to(state, message.index, message.entry_epoch) + 1))
    else:
        state.note(NoteCode.REFUSAL_STALE, follower=sender, refused=message.previous)
