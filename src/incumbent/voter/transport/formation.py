"""Decides how a cluster is formed, and which nodes may connect. PURE: `transport` sends the hellos, `cluster_formation` acts.

A node with an empty disk never votes, and never forms a cluster alone. It takes part in one of three ways:

- The names of all voters are configured. The node has open connections to EVERY one of them, and each is either forming too, or was
  formed with exactly the disks that are connected now.
- An operator sends each node the whole membership, with disks (`cluster init`).
- A voter's hello names this node's disk as a member, because an operator added it (`cluster add`, `cluster replace`).

Why every voter, and not a majority? An example: a, b and c have acknowledged a write on a and b. Then b loses its disk. With a new disk, b
would form a majority with c, and the write would be lost. But b must also connect to a. Node a was formed with the old disk of b, so it
rejects the new one.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from types import MappingProxyType
from typing import Final

from incumbent.consensus.api import Membership
from incumbent.errors import IdentityMismatch, invariant
from incumbent.ids import FIRST_PROTOCOL, NodeId, name_of
from incumbent.kv.api import LEVEL
from incumbent.net.address import Address
from incumbent.voter.transport.frames import (
    WIRE_VERSION_MAX,
    WIRE_VERSION_MIN,
    Hello,
    Refuse,
    RefuseCode,
    SpeakerKind,
)

DISK_ID_DIGITS: Final = 12
NAMES_SHOWN_MAX: Final = 8
PEERS_SETTING: Final = "peers (--peers, INCUMBENT_PEERS or the configuration file)"


@dataclass(frozen=True, slots=True)
class FormCluster:
    """Store this membership, with which the cluster is or was formed, then start."""

    membership: Membership


@dataclass(frozen=True, slots=True)
class WaitForNodes:
    """The cluster cannot be formed yet. `why` is for people."""

    why: str


def peer_hello(
    cluster: str,
    node: str,
    disk: str,
    names: Iterable[str],
    first: Membership | None,
    members: Iterable[NodeId] = (),
    addresses: Mapping[str, Address] = MappingProxyType({}),
    protocol: str = FIRST_PROTOCOL,
) -> Hello:
    """The hello of a voter. `first` is the membership with which its cluster was formed, `members` are the present members."""
    own_first = sorted(addresses.items(), key=lambda item: (item[0] != node, item[0]))
    return Hello(
        versions=(WIRE_VERSION_MIN, WIRE_VERSION_MAX),
        kind=SpeakerKind.PEER,
        cluster=cluster,
        node=node,
        disk=disk,
        names=tuple(sorted(names)),
        voters=None if first is None else tuple(sorted(first.voters)),
        witnesses=() if first is None else tuple(sorted(first.witnesses)),
        members=tuple(sorted(members)) if first is None or members else tuple(sorted(first.everyone)),
        addresses=tuple(own_first),
        level=LEVEL,
        protocol=protocol,
    )


def client_hello(cluster: str, secrets: Sequence[str] = ()) -> Hello:
    """The hello of a client. An empty `cluster` means any cluster."""
    versions = WIRE_VERSION_MIN, WIRE_VERSION_MAX
    return Hello(versions, SpeakerKind.CLIENT, cluster, secrets=tuple(secrets))


def id_of(hello: Hello) -> NodeId:
    """The id of the voter that sent `hello`. The hello comes from outside, so there may be no such voter."""
    return NodeId(f"{hello.node}.{hello.disk}")


def examine(mine: Hello, theirs: Hello) -> Refuse | None:
    """Why the sender of `theirs` is refused; None if it is accepted.

    A forming node accepts a formed one that does not know its disk. The fault is in the forming node then, and `decide` reports it.
    """
    if theirs.kind is SpeakerKind.CLIENT and not theirs.cluster:
        return None  # the client accepts any cluster
    if theirs.cluster != mine.cluster:
        return Refuse(
            RefuseCode.IDENTITY,
            "cluster",
            f"node {mine.node} belongs to cluster {mine.cluster!r}, not {_shown(theirs.cluster)}",
            "check the cluster's name and the address",
        )
    if theirs.kind is SpeakerKind.CLIENT:
        return None
    if not _is_disk(theirs.disk):
        return Refuse(
            RefuseCode.PROTOCOL,
            "disk",
            f"{_shown(theirs.disk)} is not a disk id",
            "connect with a release of incumbent",
        )
    if theirs.node == mine.node:
        return Refuse(
            RefuseCode.INPUT,
            "node",
            f"two nodes are called {mine.node!r}, or its address is configured for another node",
            "give each node its own name and address",
        )
    if theirs.protocol != mine.protocol:
        return Refuse(
            RefuseCode.INPUT,
            "protocol",
            f"node {mine.node} runs {mine.protocol}, and node {_shown(theirs.node)} runs {_shown(theirs.protocol)}",
            "start every node of the cluster with the same protocol",
        )
    if mine.voters is not None and theirs.voters is not None and theirs.voters != mine.voters:
        if set(map(name_of, theirs.voters)) == set(map(name_of, mine.voters)):
            return _two_clusters(mine, theirs)
        return _unknown_disk(mine.members, theirs)
    if mine.voters is not None:
        # The other node has the same first membership, so it was a member once. It may be one again, by a change that this node has not
        # received yet, and only that node may have the change. So it is accepted. Votes and logs decide what it may do.
        known = theirs.voters is not None or id_of(theirs) in mine.members
        return None if known else _unknown_disk(mine.members, theirs)
    if theirs.voters is not None or not mine.names:
        return None  # `decide` finds out whether this node takes part
    if theirs.names != mine.names:
        return Refuse(
            RefuseCode.INPUT,
            "peers",
            f"node {mine.node} is configured with {', '.join(mine.names)}; node {_shown(theirs.node)} with "
            + ", ".join(map(_shown, theirs.names[:NAMES_SHOWN_MAX])),
            "configure every node with the same peers",
        )
    if theirs.node not in mine.names:
        return Refuse(
            RefuseCode.INPUT,
            "node",
            f"{_shown(theirs.node)} is not one of {', '.join(mine.names)}",
            "configure every node with the same peers",
        )
    return None


def decide(mine: Hello, heard: Mapping[str, Hello]) -> FormCluster | WaitForNodes:
    """What a forming node does next, given the newest hello of each connected peer.

    Raises IdentityMismatch if the cluster has another disk for this node's name: the node can never take part then.
    """
    me = id_of(mine)
    for hello in heard.values():
        if hello.voters is None or me in hello.voters:
            continue
        if me in hello.members:
            return FormCluster(first_of(hello))
        if mine.names:
            refuse = _unknown_disk(hello.members, mine)
            raise IdentityMismatch(f"node {hello.node} reports: {refuse.problem}; {refuse.fix}")
    if not mine.names:
        return WaitForNodes(
            "run `incumbent cluster init` to form a new cluster, `incumbent cluster add` to add this node "
            "to an existing one, or `incumbent cluster replace` if it replaces a member of the same name"
        )
    missing = [name for name in mine.names if name != mine.node and name not in heard]
    if missing:
        return WaitForNodes(f"not connected yet: {', '.join(missing)}")
    voters = tuple(sorted([me, *map(id_of, heard.values())]))
    for name, hello in sorted(heard.items()):
        if hello.voters is not None and hello.voters != voters:
            strangers = ", ".join(sorted(set(voters) - set(hello.voters)))
            return WaitForNodes(
                f"node {name} was formed with {', '.join(hello.voters)}; it does not know {strangers}"
            )
    return FormCluster(Membership(frozenset(voters)))


def first_of(hello: Hello) -> Membership:
    """The membership with which the sender's cluster was formed."""
    invariant(hello.voters is not None, "the speaker's cluster was formed", hello=hello)
    return Membership(frozenset(hello.voters or ()), witnesses=frozenset(hello.witnesses))


def _two_clusters(mine: Hello, theirs: Hello) -> Refuse:
    return Refuse(
        RefuseCode.IDENTITY,
        "voters",
        f"node {mine.node} was formed with {', '.join(mine.voters or ())}; node {_shown(theirs.node)} with different voters",
        "two clusters were formed under one name: keep the data directories of one of them",
    )


def _unknown_disk(members: tuple[NodeId, ...], theirs: Hello) -> Refuse:
    for member in members:
        if name_of(member) == theirs.node:
            known = member.partition(".")[2]
            return Refuse(
                RefuseCode.IDENTITY,
                "data_dir",
                f"disk {theirs.disk} is new; the cluster knows node {theirs.node} with disk {known}",
                "restore the old disk, or replace the node: "
                f"start it without {PEERS_SETTING}, then run `incumbent cluster replace`",
            )
    return Refuse(
        RefuseCode.IDENTITY,
        "node",
        f"the cluster consists of {', '.join(map(name_of, members))}, and does not include {_shown(theirs.node)}",
        f"add the node: start it without {PEERS_SETTING}, then run `incumbent cluster add`",
    )


def _is_disk(text: str) -> bool:
    return len(text) == DISK_ID_DIGITS and all(c in "0123456789abcdef" for c in text)


def _shown(text: str) -> str:
    """Text from outside, shortened and with escapes."""
    return repr(text[:64])
