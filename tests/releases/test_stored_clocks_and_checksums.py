"""The sequences that use the clock and the checksums of outputs, of each release since 0.6.0, are still read."""

import pytest

from incumbent.errors import StateDiverged
from tests.releases import clients, extensions, systems
from tests.releases.trees import releases, unpack

pytestmark = [pytest.mark.slow, pytest.mark.parametrize("version", releases("0.6.0"))]


@pytest.mark.parametrize("use_clock", [False, True])
async def test_sequence_that_used_the_clock_continues_above_its_numbers(version, use_clock, tmp_path):
    before = unpack(version, "clock-sequences", tmp_path)
    after = await clients.next_numbers(tmp_path / "data", use_clock)
    for name, above in extensions.OFFSETS.items():
        assert above + 10**15 < before[name] < after[name]


async def test_standby_with_the_same_outputs_matches_the_stored_checksums(version, tmp_path):
    text = unpack(version, "standby-checksums", tmp_path)
    assert await clients.replay_and_send(tmp_path / "data", systems.Text(), "d") == text + "d"


async def test_standby_with_other_outputs_is_stopped_by_the_stored_checksums(version, tmp_path):
    unpack(version, "standby-checksums", tmp_path)
    with pytest.raises(StateDiverged, match="accept_changed_outputs"):
        await clients.replay_and_send(tmp_path / "data", systems.Shouting(), "d")
