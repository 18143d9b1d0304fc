"""Faults of forgetting the log, and of sending and installing what stands for it."""

from typing import Final

from tests.mutants.mutant import TOLD, WHOLE, WORLDS, Mutant, suite

PARTS: Final = "consensus/leader_log/snapshots.py"

SNAPSHOTS: Final[tuple[Mutant, ...]] = (
    Mutant(
        "the log is forgotten beyond what is applied",
        PARTS,
        "    if not state.log.snapshot < index <= state.applied:",
        "    if not state.log.snapshot < index <= state.log.last_index:",
        TOLD,
    ),
    Mutant(
        "a snapshot cuts off a suffix that matches",
        PARTS,
        "    if state.log.term_at(message.index) == message.index_term:",
        "    if False:",
        TOLD,
    ),
    Mutant(
        "a snapshot below the commit index is installed",
        PARTS,
        "    if message.index <= state.commit:",
        "    if False:",
        WORLDS,
    ),
    Mutant(
        "a piece's checksum is not looked at",
        PARTS,
        "        if zlib.crc32(message.chunk) == message.chunk_crc:",
        "        if True:",
        TOLD,
        promises=("P77",),
    ),
    Mutant(
        "the whole snapshot's checksum is not looked at",
        PARTS,
        "    if incoming.crc != incoming.state_crc:",
        "    if False:",
        (suite("tests/consensus/test_snapshots.py"),),
    ),
    Mutant(
        "a leader goes on with another's snapshot that holds other bytes",
        PARTS,
        "message.size, message.state_crc):",
        "message.size, begun and begun[3]):",
        (suite("tests/consensus/test_snapshots.py"),),
    ),
    Mutant(
        "a piece is put wherever the last one ended",
        PARTS,
        "    if message.offset == incoming.received:",
        "    if True:",
        TOLD,
    ),
    Mutant(
        "pieces are not handed out to be stored",
        "consensus/leader_log/replica.py",
        "tuple(state.out.pieces)",
        "()",
    ),
    Mutant(
        "a snapshot that is not stored yet is given to others",
        "consensus/leader_log/replica.py",
        "            state.snapshot = stored\n",
        "            pass\n",
        (suite("tests/consensus/test_snapshots.py"),),
    ),
    Mutant(
        "a snapshot of any size is taken",
        PARTS,
        "    if message.size > state.limits.snapshot_bytes_max:",
        "    if False:",
        TOLD,
        promises=("P77",),
    ),
    Mutant(
        "a snapshot holds the membership of now, not of then",
        PARTS,
        "Snapshot(index, term, state.membership_at(index), machine_state)",
        "Snapshot(index, term, state.membership, machine_state)",
        TOLD,
        promises=("P57",),
    ),
    Mutant(
        "memberships of the log that a snapshot replaced stay in force",
        PARTS,
        "    state.configured = [MembershipAt(snapshot.index, snapshot.membership)]\n",
        "",
        TOLD,
        promises=("P57",),
    ),
    Mutant(
        "a snapshot is acknowledged before it is durable",
        "consensus/raft/state.py",
        "        self.out.send_after(leader, AppendReply(",
        "        self.out.send_now(leader, AppendReply(",
        promises=("P51",),
    ),
    Mutant(
        "a snapshot is not written",
        "consensus/leader_log/replica.py",
        "        snapshot = state.snapshot if state.snapshot_unsaved else None",
        "        snapshot = None",
        promises=("P51",),
    ),
    Mutant(
        "a leader does not go on from where the follower says that it stands",
        PARTS,
        " or progress.questions:",
        ":",
        (suite("tests/consensus/test_snapshots.py"),),
    ),
    Mutant(
        "the machine is not reset to a snapshot that came",
        "node/node.py",
        "            self.machine.adopt(ready.install.index, load_state(stored) if loaded is None else loaded)\n",
        "            self.machine.applied = ready.install.index\n",
        (*WORLDS, WHOLE),
    ),
    Mutant(
        "the term of the last entry that was forgotten is forgotten too",
        "consensus/log.py",
        "        return self._forgotten_term if position == -1 else None",
        "        return None",
    ),
)
