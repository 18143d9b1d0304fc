"""A connection between two replicas, or between a client and a replica."""

from __future__ import annotations

from collections.abc import Callable

from incumbent.net.streams import MessageStream
from incumbent.recipes.standby.frames import CODEC, StandbyFrame


class FrameStream(MessageStream[StandbyFrame]):
    """See MessageStream."""

    def __init__(
        self,
        on_frame: Callable[[FrameStream, StandbyFrame], None],
        *,
        on_closed: Callable[[FrameStream], None] = lambda _: None,
        on_drained: Callable[[FrameStream], None] = lambda _: None,
    ) -> None:
        super().__init__(CODEC, on_frame, on_closed=on_closed, on_drained=on_drained)
        self.follower = ""  # which replica the other side is, if it follows this one
