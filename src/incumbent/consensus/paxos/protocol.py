"""The entry of Multi-Paxos in the table of protocols. PURE."""

from typing import Final

from incumbent.consensus.api import ConsensusProtocol
from incumbent.consensus.paxos.messages import AcceptorState, decode, encode, encode_acceptor_state, is_bulk
from incumbent.consensus.paxos.notes import PAXOS_NOTES
from incumbent.consensus.paxos.replica import Paxos
from incumbent.consensus.paxos.values import read_tag, term_after

PROTOCOL: Final = ConsensusProtocol(
    replica=Paxos,
    encode=encode,
    decode=decode,
    is_bulk=is_bulk,
    hard_state_at=lambda term: encode_acceptor_state(AcceptorState(term)),
    notes=PAXOS_NOTES,
    changes_membership=lambda entry: bool(read_tag(entry.tag).membership),
    witnesses=False,
    term_after=term_after,
)
