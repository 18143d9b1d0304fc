"""The bytes of a frame, which processes of different releases exchange."""

import msgspec
import pytest

from incumbent.errors import ProtocolViolation
from incumbent.net.framing import FrameCodec, FrameReader


class Count(msgspec.Struct, array_like=True, tag="n"):
    value: int


CODEC = FrameCodec[Count](Count)


def test_a_frame_is_a_big_endian_length_and_messagepack() -> None:
    assert CODEC.encode(Count(7)) == b"\0\0\0\4\x92\xa1n\7"


def test_frames_survive_being_split_and_empty_reads() -> None:
    reader, frames = FrameReader(4), []
    for byte in CODEC.encode(Count(1)) + CODEC.encode(Count(2)):
        reader.feed(bytes([byte]))
        reader.feed(b"")
        frames += [CODEC.decode(body) for body in iter(reader.take, None)]
    assert frames == [Count(1), Count(2)]


@pytest.mark.parametrize("body", [b"", b"\x92\xa1n", b"\x92\xa1x\7", b"\x92\xa1n\xa1x"])
def test_a_malformed_body_is_a_protocol_violation(body: bytes) -> None:
    with pytest.raises(ProtocolViolation, match="malformed"):
        CODEC.decode(body)
