"""ZAB's entry in the table of protocols. PURE."""

from typing import Final

from incumbent.consensus.api import ConsensusProtocol
from incumbent.consensus.leader_log.messages import encode_struct
from incumbent.consensus.zab.messages import Epochs, decode, encode, is_bulk
from incumbent.consensus.zab.notes import ZAB_NOTES
from incumbent.consensus.zab.replica import Zab

PROTOCOL: Final = ConsensusProtocol(
    replica=Zab,
    encode=encode,
    decode=decode,
    is_bulk=is_bulk,
    hard_state_at=lambda term: encode_struct(Epochs(term, None, term)),
    notes=ZAB_NOTES,
    changes_membership=lambda entry: bool(entry.tag),
    witnesses=False,
)
