"""The change that a button requests. It needs no web framework, unlike `app.py`."""

from typing import Annotated, Literal

import msgspec

from incumbent.leadership.state.control import REASON_CHARS_MAX


class OperationRequest(msgspec.Struct, frozen=True):
    election: str | None  # None drains or undrains a host in all elections
    verb: Literal["pause", "resume", "drain", "undrain", "handover", "release", "evict"]
    reason: Annotated[str, msgspec.Meta(max_length=REASON_CHARS_MAX)]
    candidate: str | None = None
    token: Annotated[str, msgspec.Meta(pattern=r"\A[0-9]{1,19}\Z")] | None = None  # of the term to end
