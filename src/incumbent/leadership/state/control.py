"""PURE. The operators' settings of an election: one cell that every candidate reads before it leads.

It is one cell and not several, so that it is read in one step and changed under one version. It holds what is valid until an
operator lifts it (a pause, drained candidates), the successor that is to lead next, and one request to the leader.

Releases before 0.5.0 ignore the field `evicted`, and drop it when they write the cell.
"""

from collections.abc import Sequence
from typing import Final

import msgspec

from incumbent._public import public
from incumbent.engines.api import Cell
from incumbent.errors import EngineError, InvalidInput
from incumbent.leadership.state.names import host_of

CONTROL_CELL: Final = "incumbent.control"
DRAINED_MAX: Final = 256
"""Candidates that can be drained at the same time."""
REASON_CHARS_MAX: Final = 200


@public("incumbent")
class Paused(msgspec.Struct, frozen=True, omit_defaults=True):
    """The details of a pause. No new term starts during a pause, but the current leader continues."""

    by: str = ""
    """Who paused the election."""
    why: str = ""
    """The reason that they gave."""
    at_ms: int = 0
    """When it was paused, in milliseconds since 1970 on the operator's clock."""


@public("incumbent")
class Successor(msgspec.Struct, frozen=True):
    """The member that was chosen to lead next. Candidates in front of it yield. It is ignored once the member
    leaves.
    """

    id: str
    order: int
    candidate: str
    handover: str
    """The ID of the handover to warm up for, or an empty string after `Operations.anoint`."""


@public("incumbent")
class LeaderRequest(msgspec.Struct, frozen=True, omit_defaults=True):
    """An operator's request to the current leader. It is ignored once that member leaves."""

    id: str
    order: int
    verb: str
    """One of ``"resign"``, ``"evict"`` and ``"handover"``."""
    request: str
    """The request's ID, which the reply repeats."""
    to: str = ""
    """The successor in a handover. An empty string selects the most preferred candidate."""
    warm_s: float = 0.0
    drain_s: float = 0.0
    reason: str = ""
    """The reason for an eviction. An empty string means ``"evicted"``."""


@public("incumbent")
class LeaderReply(msgspec.Struct, frozen=True, omit_defaults=True):
    """The leader's reply to a request."""

    request: str
    refused: str = ""
    """The `ResultCode` if the request was rejected."""
    candidate: str = ""


@public("incumbent")
class Control(msgspec.Struct, frozen=True, omit_defaults=True):
    """The operators' settings for an election, as returned by `Operations.control`."""

    paused: Paused | None = None
    drained: tuple[str, ...] = ()
    """The names of the drained candidates and hosts, sorted."""
    successor: Successor | None = None
    ask: LeaderRequest | None = None
    answer: LeaderReply | None = None
    evicted: tuple[tuple[str, int], ...] = ()
    """The ID and order of each recently evicted member. It never begins a term, but its process can join again."""


NOTHING_SAID: Final = Control()
_encoder: Final = msgspec.json.Encoder()
_decoder: Final[msgspec.json.Decoder[Control]] = msgspec.json.Decoder(Control)


def is_drained(candidate: str, control: Control) -> bool:
    """Return whether the candidate or its host is drained."""
    return bool(control.drained) and (candidate in control.drained or host_of(candidate) in control.drained)


def with_drain(field: str, name: str, found: Sequence[str], control: Control) -> Control:
    """`found` are the current candidates of that name or host. Raises InvalidInput for `field` if too many are drained."""
    drained = {*control.drained, name}
    if len(drained) > DRAINED_MAX:
        raise InvalidInput(field, f"exceeds the limit of {DRAINED_MAX} drained names", "undrain others first")
    # The full names show a repeated drain that a stopped host existed. Half of the room is kept for operators.
    drained.update(found[: max(0, DRAINED_MAX // 2 - len(drained))])
    return msgspec.structs.replace(control, drained=tuple(sorted(drained)))


def drained_names(control: Control) -> list[str]:
    """Return what operators have drained, without the candidates that their host already covers."""
    return [
        name for name in control.drained if (host := host_of(name)) == name or host not in control.drained
    ]


def encode(control: Control) -> bytes:
    return _encoder.encode(control)


def read(cell: Cell) -> Control:
    """Raises EngineError if the cell cannot be decoded: a pause must not be overlooked."""
    if cell.value is None:
        return NOTHING_SAID
    try:
        return _decoder.decode(cell.value)
    except msgspec.DecodeError as error:
        raise EngineError(f"the cell {CONTROL_CELL} cannot be read: {error}") from error
