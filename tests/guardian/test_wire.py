"""What the two processes say to each other: whole, bounded, secret."""

import contextlib
import os

import pytest
from hypothesis import given
from hypothesis import strategies as st

from incumbent.engines.api import REF_BYTES_MAX
from incumbent.errors import ProtocolViolation
from incumbent.guardian.session_ender import CommandReader
from incumbent.guardian.wire import (
    COMMAND_CODEC,
    FRAME_BYTES_MAX,
    REPLY_CODEC,
    CannotGuard,
    Command,
    ForgetSession,
    GuardianHello,
    GuardianLogLine,
    GuardianReady,
    Quit,
    Reply,
    SessionRefused,
    SessionWatched,
    WatchSession,
)
from incumbent.net.framing import LENGTH_BYTES, FrameReader
from incumbent.system.helper_link import PipeEnd

COMMANDS: list[Command] = [
    GuardianHello(1, 2, 3.0),
    WatchSession(1, "cluster", b"r" * REF_BYTES_MAX, 0.5),
    ForgetSession(b"r" * REF_BYTES_MAX),
    Quit(),
]
REPLIES: list[Reply] = [
    GuardianReady(),
    CannotGuard("why"),
    SessionWatched(7),
    SessionRefused(7, "f", "p", "x"),
    GuardianLogLine(30, "text"),
]


@given(st.lists(st.sampled_from(COMMANDS), max_size=5), st.integers(1, 2000))
def test_commands_come_whole_however_they_are_cut(commands: list[Command], size: int) -> None:
    stream = b"".join(map(COMMAND_CODEC.encode, commands))
    reader, heard = FrameReader(FRAME_BYTES_MAX), []
    for start in range(0, len(stream), size):
        reader.feed(stream[start : start + size])
        while (body := reader.take()) is not None:
            heard.append(COMMAND_CODEC.decode(body))
    assert heard == commands
    assert reader.take() is None


@pytest.mark.parametrize("reply", REPLIES)
def test_replies_come_back(reply: Reply) -> None:
    assert REPLY_CODEC.decode(REPLY_CODEC.encode(reply)[LENGTH_BYTES:]) == reply


@given(st.binary(max_size=200))
def test_rubbish_is_refused(body: bytes) -> None:
    """P77: it decodes to one of ours or is refused, and nothing else happens."""
    for decode in (COMMAND_CODEC.decode, REPLY_CODEC.decode):
        with contextlib.suppress(ProtocolViolation):
            decode(body)


def test_a_frame_that_is_too_long_is_refused_by_its_length() -> None:
    """P77: Input from the network never runs code, and never stops a node."""
    read, write = os.pipe()
    with os.fdopen(read, "rb"), os.fdopen(write, "wb", buffering=0) as pipe:
        pipe.write((FRAME_BYTES_MAX + 1).to_bytes(4, "big"))
        with pytest.raises(ProtocolViolation):
            CommandReader(PipeEnd(read)).take()


def test_a_reference_is_not_shown() -> None:
    for command in (WatchSession(1, "cluster", b"secret", 0.0), ForgetSession(b"secret")):
        assert "secret" not in repr(command)
