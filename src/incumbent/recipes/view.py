"""PURE. The view of a ring: which nodes it has, and which node owns which key.

Ownership is rendezvous hashing: for each key every node gets a number, and the highest number owns the key. A node that joins n
others takes over only the keys that it wins, 1 in n + 1 of them. A node that leaves moves only the keys that it owned. The
number is BLAKE2b over bytes, compared as an integer, so all nodes compute the same owner on every platform and in every version.
Source: Thaler and Ravishankar, "A Name-Based Mapping Scheme for Rendezvous", 1996.
"""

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
    """Increases when the nodes change, or another process takes over a node's name."""
    token: int
    """The fencing token of the coordinator that wrote the view."""
    nodes: tuple[str, ...]
    """The nodes' names, sorted and without duplicates."""

    def owner(self, key: bytes) -> str | None:
        """Return the node that owns `key`, or None if the ring is empty or another process has taken this node's keys."""
        return max(self.nodes, key=lambda node: (_draw(key, node), node), default=None)

    def owners(self, key: bytes, count: int) -> tuple[str, ...]:
        """Return up to `count` nodes that should store copies of `key`, starting with its owner."""
        return tuple(sorted(self.nodes, key=lambda node: (_draw(key, node), node), reverse=True)[:count])


@dataclass(frozen=True, slots=True)
class WithheldView(View):
    """A view for a process that has lost its name to another. The name is missing, and its keys have no owner.

    Passing those keys to the remaining nodes would contradict their views of the same epoch.
    """

    complete: View

    def owner(self, key: bytes) -> str | None:
        node = self.complete.owner(key)
        return node if node in self.nodes else None

    def owners(self, key: bytes, count: int) -> tuple[str, ...]:
        return tuple(node for node in self.complete.owners(key, count) if node in self.nodes)


def withhold(view: View, name: str) -> View:
    """Return `view` for a process that may not act as the node `name`."""
    if name not in view.nodes:
        return view
    others = tuple(node for node in view.nodes if node != name)
    return WithheldView(view.epoch, view.token, others, view)


def _draw(key: bytes, node: str) -> int:
    name = node.encode()
    # The length comes first, so that two different pairs of node and key never give the same bytes.
    material = len(name).to_bytes(4, "big") + name + key
    return int.from_bytes(hashlib.blake2b(material, digest_size=8).digest(), "big")


def encode(token: int, nodes: tuple[str, ...], processes: str = "") -> bytes:
    """Encode the content of a view. The token is text, because JSON numbers lose bits above 2**53.

    `processes` is a digest of the processes behind the names. Releases up to 0.8.0 ignore it, and drop it when they write.
    Raises InvalidInput for more than NODES_MAX nodes.
    """
    if len(nodes) > NODES_MAX:
        raise InvalidInput(
            "nodes", f"{len(nodes)} nodes are too many for one ring", f"use at most {NODES_MAX}"
        )
    content = {"token": str(token), "nodes": sorted(set(nodes)), "processes": processes}
    return json.dumps(content, separators=(",", ":")).encode()


def is_current(value: bytes, nodes: tuple[str, ...], processes: str) -> bool:
    """Return whether a stored view has these nodes and processes. Raises InvalidInput if it is not a view."""
    return decode(value, 0).nodes == nodes and json.loads(value).get("processes") == processes


def decode(value: bytes, epoch: int) -> View:
    """Raises InvalidInput if the cell holds something else."""
    try:
        content = json.loads(value)
        return View(epoch, int(content["token"]), tuple(str(node) for node in content["nodes"]))
    except (ValueError, KeyError, TypeError) as error:
        raise InvalidInput(
            "cell", "contains data that is not a hash ring", "use another election name for the ring"
        ) from error
