"""What skipping needs from a real server: a write only applies in the run in which its record was read."""

import pytest

from tests.engines.leading import lead
from tests.servers.mysql import mysql

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def server():
    with mysql() as server:
        yield server


async def test_a_write_for_another_run_changes_nothing(engine):
    await lead(engine)
    raw = engine.store.raw
    response = await raw.read([b"g/g"], {})
    found = response.records[b"g/g"]
    for run, is_applied in ((b"%d" % (int(response.run) - 1), False), (response.run, True)):
        record = found._replace(version=bytes(8), run=run)
        assert await raw.write(response.server, b"g/g", record, found.version) is is_applied
