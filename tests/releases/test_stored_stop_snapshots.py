"""The snapshot that a standby of each release since 0.7.0 took at its stop is still read."""

import pytest

from incumbent.errors import StateDiverged
from tests.releases import applications, clients
from tests.releases.quoting import Quoting
from tests.releases.trees import releases, unpack

pytestmark = pytest.mark.slow


@pytest.fixture(params=[*releases("0.7.0"), "current"])
async def stopped(request, tmp_path):
    if request.param == "current":
        output = await applications.write_stop_snapshot(tmp_path / "data")
    else:
        output = unpack(request.param, "standby-stop", tmp_path)
    assert output == "abc"
    return tmp_path / "data"


async def test_standby_with_an_updated_dependency_continues_from_the_snapshot(stopped):
    assert await clients.replay_and_send(stopped, Quoting(bytes.upper), "d") == "ABCD"


async def test_standby_with_an_updated_dependency_stops_without_the_snapshot(stopped):
    (snapshot,) = stopped.rglob("stop.snapshot")
    snapshot.unlink()
    with pytest.raises(StateDiverged):
        await clients.replay_and_send(stopped, Quoting(bytes.upper), "d")
