"""Flow control for a standby's responses.

Applying commands cannot wait for one client, and the size of a response is unknown until then. So the leader queues
responses, and a client limits its unanswered commands to keep that queue short.
"""

from collections import deque
from collections.abc import Sequence
from typing import Final

from incumbent.recipes.log.messages import MESSAGE_BYTES_MAX, first_that_fit
from incumbent.recipes.standby.frames import Answers
from incumbent.recipes.standby.sequencer import (
    ANSWERS_BYTES_MAX,
    ANSWERS_KEPT_MAX,
    ORDER_OUTPUTS_BYTES_MAX,
    OrderAnswer,
    OrderStatus,
)
from incumbent.recipes.standby.streams import FrameStream

QUEUED_BYTES_MAX: Final = 256 << 20
"""Outputs that wait for one client. Beyond it, the client only learns that its commands were processed."""
UNANSWERED_FIRST: Final = QUEUED_BYTES_MAX // ORDER_OUTPUTS_BYTES_MAX
"""A new client's window. The responses to that many commands fit in the queue, whatever their size."""
UNANSWERED_BYTES: Final = ANSWERS_BYTES_MAX // 2
"""The size of the responses that a client aims to have outstanding. The next leader still has that much."""


class AnswerQueue:
    """The responses that wait until one client has read the earlier ones."""

    def __init__(self, stream: FrameStream) -> None:
        self._stream = stream
        self._frames = deque[tuple[Answers, int]]()  # with their sizes
        self._bytes = 0

    def add(self, session: bytes, answers: Sequence[OrderAnswer]) -> None:
        while answers:
            some = answers
            size = _outputs_bytes(some)
            if size > MESSAGE_BYTES_MAX:
                some = first_that_fit(answers, lambda answer: _outputs_bytes([answer]))
                size = _outputs_bytes(some)
            answers = answers[len(some) :]
            if self._bytes + size > QUEUED_BYTES_MAX:
                some = [_without_outputs(answer) for answer in some]
                size = 0
            self._frames.append((Answers(session, tuple(some)), size))
            self._bytes += size
            self.send()

    def send(self) -> None:
        while self._frames and not self._stream.is_slow:
            frame, size = self._frames.popleft()
            self._bytes -= size
            self._stream.send(frame)


def next_window(window: int, answers: Sequence[OrderAnswer], *, is_limiting: bool) -> int:
    """A client's window after these responses. It doubles in each round trip in which commands wait for it."""
    if is_limiting:
        window += len(answers)
    fitting = UNANSWERED_BYTES * len(answers) // max(1, _outputs_bytes(answers))
    return max(1, min(window, fitting, ANSWERS_KEPT_MAX))


def _outputs_bytes(answers: Sequence[OrderAnswer]) -> int:
    size = 0
    for answer in answers:
        for output in answer.outputs:  # faster than sum() for the usual two or three
            size += len(output)
    return size


def _without_outputs(answer: OrderAnswer) -> OrderAnswer:
    is_done = answer.status is OrderStatus.DONE
    return OrderAnswer(answer.order, OrderStatus.ANSWER_GONE) if is_done and answer.outputs else answer
