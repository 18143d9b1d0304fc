"""PURE. The requests that an operator can send to a voter, and the answer. They travel inside the frames of `frames`."""

from typing import Final

import msgspec

from incumbent.ids import NodeId

Host = tuple[str, int]

NOT_AN_OPERATOR: Final = "no rule admits this client to operating the cluster"
"""Clients of every release compare this text, so it must not change."""
"""Clients recognise the rejection by this text, which every release sends. Do not reword it."""


class Initialize(msgspec.Struct, frozen=True, array_like=True, tag="initialize"):
    """Form the cluster with exactly these voters. Each node gets the same request."""

    voters: tuple[NodeId, ...]
    witnesses: tuple[NodeId, ...]
    addresses: tuple[tuple[str, Host], ...]


class Inspect(msgspec.Struct, frozen=True, array_like=True, tag="inspect"):
    """Return the full report of this voter."""


class ChangeMembers(msgspec.Struct, frozen=True, array_like=True, tag="change-members"):
    """Change to this membership. Only the leader accepts it."""

    voters: tuple[NodeId, ...]
    learners: tuple[NodeId, ...]
    witnesses: tuple[NodeId, ...]
    addresses: tuple[tuple[str, Host], ...]  # of new members


class HandOver(msgspec.Struct, frozen=True, array_like=True, tag="hand-over"):
    """Make this voter the leader. Only the present leader accepts it."""

    to: NodeId


class TakeSnapshot(msgspec.Struct, frozen=True, array_like=True, tag="take-snapshot"):
    """Take a snapshot now, delete the log before it, and keep it for `FetchState`."""


class FetchState(msgspec.Struct, frozen=True, array_like=True, tag="fetch-state"):
    """Return a part of the last snapshot, from `offset` on."""

    index: int
    offset: int


class TakeDigest(msgspec.Struct, frozen=True, array_like=True, tag="take-digest"):
    """Return the digest of this voter's state, and the newest digest that a majority shares."""


Verb = Initialize | Inspect | ChangeMembers | HandOver | TakeSnapshot | FetchState | TakeDigest


class OperatorRequest(msgspec.Struct, frozen=True, array_like=True, tag="ask"):
    id: int  # chosen by the operator's side, unique on its connection
    verb: Verb


class OperatorAnswer(msgspec.Struct, frozen=True, array_like=True, tag="told"):
    """`problem` says why the request failed; `unknown` means that it may have succeeded. Else `report` is JSON, or a part of a snapshot."""

    id: int
    report: bytes = b""
    problem: str = ""
    retry: bool = False  # the same request may succeed a little later
    leader: str = ""  # the name of the leader, if this voter is not it
    unknown: bool = False
