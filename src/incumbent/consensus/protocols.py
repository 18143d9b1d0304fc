"""The table of consensus protocols. To add one, write a folder whose `protocol.py` has its entry, and one line here. PURE.

A protocol is imported when it is first used.
"""

from importlib import import_module
from typing import Final, cast

from incumbent.errors import InvalidInput
lazy from incumbent.consensus.api import ConsensusProtocol

PROTOCOLS: Final = {
    "raft": "incumbent.consensus.raft.protocol",
    "paxos": "incumbent.consensus.paxos.protocol",
    "zab": "incumbent.consensus.zab.protocol",
}


def protocol_named(name: str) -> ConsensusProtocol:
    """Raises InvalidInput if there is no such protocol."""
    module = PROTOCOLS.get(name)
    if module is None:
        raise InvalidInput("protocol", f"{name!r} is unknown", f"use one of {', '.join(PROTOCOLS)}")
    return cast("ConsensusProtocol", import_module(module).PROTOCOL)
