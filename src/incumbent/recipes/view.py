"""PURE. The view of a ring: which nodes it has, and which node owns which key.

Ownership is rendezvous hashing: for each key every node gets a number, and the highest number owns the key. A node that joins n
others takes over only the keys that it wins, 1 in n + 1 of them. A node that leaves moves only the keys that it owned (P68). The
number is BLAKE2b over bytes, compared as an integer, so all nodes compute the same owner on every platform and in every version
(P66). Source: Thaler and Ravishankar, "A Name-Based Mapping Scheme for Rendezvous", 1996.
"""

from __future__ import annotations

import hashlib
import json
from dataclasses import dataclass

from incumbent.errors import InvalidInput

NODES_MAX = 1024
"""Nodes in one view, because a view is one cell that is read and written as a whole."""


@dataclass(frozen=True, slots=True)
class View:
    """The nodes of a `Ring` at one epoch. Keys are assigned by rendezvous hashing."""

    epoch: int
    """Increases exactly when the view changes, so two views with the same epoch are equal."""
    token: int
    """The fencing token of the coordinator that wrote the view."""
    nodes: tuple[str, ...]
    """The nodes' names, sorted and without duplicates."""

    def owner(self, key: bytes) -> str | None:
        """Return the node that owns `key`, or None if the ring is empty."""
        return max(self.nodes, key=lambda node: (_draw(key, node), node), default=None)

    def owners(self, key: bytes, count: int) -> tuple[str, ...]:
        """Return up to `count` nodes that should store copies of `key`, starting with its owner."""
        return tuple(sorted(self.nodes, key=lambda node: (_draw(key, node), node), reverse=True)[:count])


def _draw(key: bytes, node: str) -> int:
    name = node.encode()
    # The length comes first, so that two different pairs of node and key never give the same bytes.
    material = len(name).to_bytes(4, "big") + name + key
    return int.from_bytes(hashlib.blake2b(material, digest_size=8).digest(), "big")


def encode(token: int, nodes: tuple[str, ...]) -> bytes:
    """Encode the content of a view. The token is text, because JSON numbers lose bits above 2**53.

    Raises InvalidInput for more than NODES_MAX nodes.
    """
    if len(nodes) > NODES_MAX:
        raise InvalidInput(
            "nodes", f"{len(nodes)} nodes are too many for one ring", f"use at most {NODES_MAX}"
        )
    return json.dumps({"token": str(token), "nodes": sorted(set(nodes))}, separators=(",", ":")).encode()


def decode(value: bytes, epoch: int) -> View:
    """Raises InvalidInput if the cell holds something else."""
    try:
        content = json.loads(value)
        return View(epoch, int(content["token"]), tuple(str(node) for node in content["nodes"]))
    except (ValueError, KeyError, TypeError) as error:
        raise InvalidInput(
            "cell", "contains data that is not a hash ring", "use another election name for the ring"
        ) from error
