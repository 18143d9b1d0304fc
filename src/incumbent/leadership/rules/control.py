"""PURE. The operators' settings of an election: one cell that every candidate reads before it leads.

It is one cell and not several, so that it is read in one step and changed under one version. It holds what is valid until an
operator lifts it (a pause, drained candidates), the successor that is to lead next, and one request to the leader.
"""

from __future__ import annotations

from typing import Final

import msgspec

from incumbent.engines.api import Cell
from incumbent.errors import EngineError

CONTROL_CELL: Final = "incumbent.control"
DRAINED_MAX: Final = 256
"""Candidates that can be drained at the same time."""
REASON_CHARS_MAX: Final = 200


class Paused(msgspec.Struct, frozen=True, omit_defaults=True):
    """No candidate begins to lead. A leader goes on."""

    by: str = ""
    why: str = ""  # the reason, under the name that is stored and printed
    at_ms: int = 0  # by the operator's wall clock, for people


class Successor(msgspec.Struct, frozen=True):
    """The member that is to lead next. Candidates in front of it make room. Void once that member has left."""

    id: str
    order: int
    candidate: str
    handover: str  # the id of the hand-over for which it has to warm up; "" = none, by `anoint`


class LeaderRequest(msgspec.Struct, frozen=True, omit_defaults=True):
    """A request to the member that leads. Void once that member has left."""

    id: str
    order: int
    verb: str  # "resign", "evict" or "handover"
    request: str  # the request's id, for the reply
    to: str = ""  # of a hand-over: the successor; "" = the most preferred
    warm_s: float = 0.0
    drain_s: float = 0.0
    reason: str = ""  # of an eviction: one of EVICTIONS; "" = evicted


class LeaderReply(msgspec.Struct, frozen=True, omit_defaults=True):
    """The leader's reply to a request."""

    request: str
    refused: str = ""  # the ResultCode if it was refused
    candidate: str = ""


class Control(msgspec.Struct, frozen=True, omit_defaults=True):
    paused: Paused | None = None
    drained: tuple[str, ...] = ()  # candidates by name, sorted
    successor: Successor | None = None
    ask: LeaderRequest | None = None
    answer: LeaderReply | None = None


NOTHING_SAID: Final = Control()
_encoder: Final = msgspec.json.Encoder()
_decoder: Final[msgspec.json.Decoder[Control]] = msgspec.json.Decoder(Control)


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
