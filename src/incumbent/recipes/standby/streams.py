"""A connection between two replicas, or between a client and a replica."""

from collections.abc import Callable
from typing import Final

from incumbent.net.streams import MessageStream
from incumbent.recipes.standby.frames import CODEC, SnapshotPart, StandbyFrame

PART_BYTES: Final = 256 * 1024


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

    def use_callbacks_of(self, other: FrameStream) -> None:
        self._on_frame, self._on_closed = other._on_frame, other._on_closed
        self._on_drained = other._on_drained

    async def send_snapshot(self, end: int, epoch: int, state: bytes) -> None:
        """Send it in parts, as fast as the other side reads them."""
        for at in range(0, max(len(state), 1), PART_BYTES):
            await self.writable()
            self.send(SnapshotPart(end, epoch, state[at : at + PART_BYTES], at + PART_BYTES >= len(state)))
