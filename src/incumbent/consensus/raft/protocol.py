"""Raft's entry in the table of protocols. PURE."""

from typing import Final

from incumbent.consensus.api import ConsensusProtocol
from incumbent.consensus.leader_log.notes import NoteCode
from incumbent.consensus.raft.messages import HardState, decode, encode, encode_hard_state, is_bulk
from incumbent.consensus.raft.replica import Raft

PROTOCOL: Final = ConsensusProtocol(
    replica=Raft,
    encode=encode,
    decode=decode,
    is_bulk=is_bulk,
    hard_state_at=lambda term: encode_hard_state(HardState(term)),
    notes=NoteCode,
    changes_membership=lambda entry: bool(entry.tag),
)
