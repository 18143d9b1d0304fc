"""Types for identifiers and numbers, and the layout of fencing tokens.

The types keep an index from being used as a term, or a term as a token.
"""

from typing import Final, NewType

from incumbent.errors import InvalidInput, invariant

NodeId = NewType("NodeId", str)
"""A voter of a consensus cluster: ``name.disk``. With an empty disk a node is a different voter, so it cannot vote twice in a
term that it no longer remembers."""
DiskId = NewType("DiskId", str)
"""12 random hexadecimal digits, chosen when the data directory is created."""
ClusterName = NewType("ClusterName", str)

Term = NewType("Term", int)
Index = NewType("Index", int)
Revision = NewType("Revision", int)
LeaseId = NewType("LeaseId", int)
RequestId = NewType("RequestId", int)
"""Identifies a request within one process. Never stored or sent."""
Token = NewType("Token", int)
"""A fencing token: positive and below 2**63. Compare it as an integer: a double loses digits."""

TOKEN_NATIVE_BITS: Final = 56
TOKEN_INCARNATION_MAX: Final = (1 << 7) - 1
TOKEN_NATIVE_MAX: Final = (1 << TOKEN_NATIVE_BITS) - 1
FIRST_PROTOCOL: Final = "raft"
"""The consensus protocol of nodes and disks that name none, because their release knew no other. `consensus.protocols` lists all."""
DEFAULT_PROTOCOL: Final = FIRST_PROTOCOL


def make_token(incarnation: int, native: int) -> Token:
    """Combine the incarnation (7 bits) and the engine's own number (56 bits) into a token. The incarnation rises when the
    engine's own numbers may have fallen, for example after a restored backup, so the token never falls."""
    invariant(
        0 <= incarnation <= TOKEN_INCARNATION_MAX, "the incarnation fits 7 bits", incarnation=incarnation
    )
    invariant(0 < native <= TOKEN_NATIVE_MAX, "the native number fits 56 bits", native=native)
    return Token(incarnation << TOKEN_NATIVE_BITS | native)


def split_token(token: int) -> tuple[int, int]:
    """The incarnation and the engine's own number of a token."""
    return token >> TOKEN_NATIVE_BITS, token & TOKEN_NATIVE_MAX


def make_node_id(name: str, disk: DiskId) -> NodeId:
    """The id of a voter, from its node name and its disk.

    Raises InvalidInput when the name is empty or has other characters than ASCII letters, digits, ``-`` and ``_``.
    """
    if not name or not all(c.isascii() and (c.isalnum() or c in "-_") for c in name):
        raise InvalidInput(
            "node", f"{name!r} is not a valid node name", "use ASCII letters, digits, '-' and '_'"
        )
    return NodeId(f"{name}.{disk}")


def name_of(node: NodeId) -> str:
    """The name of a node without its disk, for people."""
    return node.partition(".")[0]
