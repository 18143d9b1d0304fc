"""Delete old entries, and send a snapshot to followers that need them. PURE. Raft section 7, figure 13.

A snapshot travels in parts, one at a time to each follower. Each part has a checksum, and so has the whole. If a part is not
answered in time, the leader asks how much the follower has, and continues from there. The follower's storage gets each part
as it arrives. The snapshot counts only when all of it is durable.
"""

import zlib

from incumbent.consensus.api import Blob, ReceivedBytes, Snapshot, SnapshotPiece
from incumbent.consensus.blob import crc_of
from incumbent.consensus.leader_log.messages import InstallSnapshot, InstallSnapshotReply
from incumbent.consensus.leader_log.notes import NoteCode
from incumbent.consensus.leader_log.progress import Mode, Progress
from incumbent.consensus.leader_log.state import IncomingSnapshot, MembershipAt, VoterState
from incumbent.errors import invariant
from incumbent.ids import Index, NodeId


def on_snapshot_taken(state: VoterState, index: Index, machine_state: Blob) -> None:
    """The machine's state after `index` is stored. It replaces the entries up to there."""
    if not state.log.snapshot < index <= state.applied:
        state.note(NoteCode.SNAPSHOT_REFUSED, at=index, applied=state.applied, newest=state.log.snapshot)
        return
    term = state.log.term_at(index)
    invariant(term is not None, "what is applied and not in a snapshot is in the log", index=index)
    assert term is not None
    state.take_snapshot(Snapshot(index, term, state.membership_at(index), machine_state))
    state.log.compact(index, state.limits.compaction_tail)
    state.note(NoteCode.SNAPSHOT_TAKEN, at=index, bytes=len(machine_state))


# --- the leader's side ---------------------------------------------------------------------------------------------


def send_piece(state: VoterState, peer: NodeId, progress: Progress) -> None:
    """Send `peer` the next part of the snapshot, because the entries that it lacks are deleted here."""
    if progress.mode is not Mode.SNAPSHOT:
        newest = state.snapshot
        invariant(newest is not None, "what is forgotten is in a snapshot", peer=peer)
        assert newest is not None
        if peer in state.membership.witnesses:
            newest = Snapshot(newest.index, newest.term, newest.membership, b"")
        progress.to_snapshot(newest)
        state.note(NoteCode.SNAPSHOT_SENT, to=peer, at=newest.index, bytes=len(newest.state))
    snapshot = progress.snapshot
    assert snapshot is not None
    chunk = snapshot.state[progress.offset : progress.offset + state.limits.snapshot_chunk_bytes]
    _send(state, peer, progress, snapshot, progress.offset, chunk)


def ask_for_offset(state: VoterState, peer: NodeId, progress: Progress) -> None:
    """Ask how much of the snapshot `peer` has. The message is an empty part at the end: the follower cannot use it, and answers
    with its offset."""
    snapshot = progress.snapshot
    assert snapshot is not None
    _send(state, peer, progress, snapshot, len(snapshot.state), b"")


def _send(
    state: VoterState, peer: NodeId, progress: Progress, snapshot: Snapshot, offset: int, chunk: bytes
) -> None:
    progress.waiting, progress.sent_ns = True, state.now_ns
    state.out.send_now(
        peer,
        InstallSnapshot(
            state.term,
            snapshot.index,
            snapshot.term,
            snapshot.membership,
            len(snapshot.state),
            crc_of(snapshot.state),
            offset,
            chunk,
            zlib.crc32(chunk),
        ),
    )


def on_install_reply(state: VoterState, sender: NodeId, message: InstallSnapshotReply) -> None:
    progress = state.progress[sender]
    progress.heard_ns = state.now_ns
    snapshot = progress.snapshot
    if progress.mode is not Mode.SNAPSHOT or snapshot is None or message.index != snapshot.index:
        return
    offset = min(message.offset, len(snapshot.state))
    # A reply that brings no news, without a question before it, answers a part that arrived twice. Sending the next part for
    # it would start a second stream of parts.
    if offset > progress.offset or (offset == 0 and progress.offset) or progress.questions:
        progress.offset, progress.questions = offset, 0
        progress.waiting = False  # replicate() sends the next part


# --- the follower's side -------------------------------------------------------------------------------------------


def on_install_snapshot(state: VoterState, sender: NodeId, message: InstallSnapshot) -> None:
    """Store a part. With the last one, replace the log by the snapshot.

    Two cases need no replacement. If `index` is committed here, this log already has everything. And if the log has the same
    (index, term), it agrees with the leader's up to there (log matching, Raft section 5.3): then only the commit index moves,
    and later entries stay. They may be committed already, and this node may have acknowledged them.
    """
    if message.index <= state.commit:
        # What is committed here agrees with the leader's log.
        state.acknowledge(sender, state.commit)
        return
    if state.log.term_at(message.index) == message.index_term:
        state.note(NoteCode.SNAPSHOT_KEPT_SUFFIX, at=message.index)
        state.commit = message.index
        state.incoming = None
        state.acknowledge(sender, message.index)
        return
    if state.out.install is not None:
        return  # the snapshot before it is not written yet, and their parts must not mix
    incoming = _incoming(state, message)
    if incoming is None:
        return
    if message.offset == incoming.received:
        if zlib.crc32(message.chunk) == message.chunk_crc:
            _take(state, incoming, message.chunk)
        else:
            state.note(NoteCode.SNAPSHOT_CHUNK_BAD, at=message.index, offset=message.offset)
    if incoming.received < incoming.size:
        state.out.send_after(sender, InstallSnapshotReply(state.term, message.index, incoming.received))
        return
    state.incoming = None
    if incoming.crc != incoming.state_crc:
        state.note(NoteCode.SNAPSHOT_CHUNK_BAD, at=message.index, offset=0)
        state.out.send_after(sender, InstallSnapshotReply(state.term, message.index, 0))
        return
    whole = ReceivedBytes(incoming.size, incoming.crc)
    _install(state, Snapshot(message.index, message.index_term, message.membership, whole))
    state.acknowledge(sender, message.index)


def _incoming(state: VoterState, message: InstallSnapshot) -> IncomingSnapshot | None:
    """The unfinished snapshot that this part belongs to. A part of another snapshot replaces it."""
    incoming = state.incoming
    begun = (
        None if incoming is None else (incoming.index, incoming.index_term, incoming.size, incoming.state_crc)
    )
    if begun == (message.index, message.index_term, message.size, message.state_crc):
        return incoming
    if message.size > state.limits.snapshot_bytes_max:
        state.note(NoteCode.SNAPSHOT_CHUNK_BAD, at=message.index, size=message.size)
        return None
    if incoming is not None:
        state.note(NoteCode.SNAPSHOT_DISCARDED, at=incoming.index, received=incoming.received)
    state.incoming = IncomingSnapshot(message.index, message.index_term, message.size, message.state_crc)
    return state.incoming


def _take(state: VoterState, incoming: IncomingSnapshot, chunk: bytes) -> None:
    state.out.pieces.append(SnapshotPiece(incoming.index, incoming.index_term, incoming.received, chunk))
    incoming.crc = zlib.crc32(chunk, incoming.crc)
    incoming.received += len(chunk)


def _install(state: VoterState, snapshot: Snapshot) -> None:
    state.note(NoteCode.SNAPSHOT_INSTALLED, at=snapshot.index, bytes=len(snapshot.state))
    state.log.restart(snapshot.index, snapshot.term)
    state.configured = [MembershipAt(snapshot.index, snapshot.membership)]
    state.take_snapshot(snapshot)
    state.commit = snapshot.index
    state.out.install = snapshot
