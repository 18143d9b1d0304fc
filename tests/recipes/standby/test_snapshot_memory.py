"""A snapshot adds the replay window to a dump without another copy of the state."""

import tracemalloc
import zlib

import msgspec
import pytest

from incumbent.recipes.standby.sequencer import RecordKind, Sequencer, _SavedWithOutputs, encode_record
from tests.recipes.standby.replicas import Total

STATE_BYTES = 4 << 20


class Large(Total):
    def dump(self):
        return bytes(STATE_BYTES)


@pytest.mark.parametrize("rules_version", [1, 2])
def test_snapshot_has_the_bytes_of_a_decoded_dump(rules_version):
    sequencer = Sequencer(Total())
    session = b"s" * 16
    sequencer.apply(encode_record(RecordKind.SESSION_OPENED, 1, session))
    sequencer.apply(encode_record(RecordKind.ORDER, 2, session, 1, b"5"))
    sequencer.rules_version = rules_version
    decoded = msgspec.msgpack.decode(sequencer.dump(), type=_SavedWithOutputs)
    decoded.window = [b"5"]
    assert sequencer.snapshot() == (msgspec.msgpack.encode(decoded), zlib.crc32(sequencer.dump()))


def test_snapshot_allocates_two_copies_of_the_state():
    """The encoder reserves half as much again for each, so they count as three, and a further one as four."""
    sequencer = Sequencer(Large())
    tracemalloc.start()
    try:
        sequencer.snapshot()
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak < 3.5 * STATE_BYTES
