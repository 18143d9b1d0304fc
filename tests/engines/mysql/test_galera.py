"""The engine and the fence on Galera, whose row locks don't reach other nodes."""

from contextlib import closing

import pytest

from incumbent.engines import registry
from incumbent.errors import EngineUnavailable, StaleToken
from incumbent.fencing.mysql import Fence
from tests.engines.leading import lead, opened, until_reached
from tests.servers.mysql import GALERA_NODES, galera

pytestmark = [pytest.mark.long, pytest.mark.timeout(180)]


@pytest.fixture(scope="module")
def nodes():
    with galera() as nodes:
        yield nodes


def test_a_write_with_the_same_token_conflicts_with_a_successor_on_another_node(nodes):
    """P33."""
    nodes.ask("CREATE TABLE notes (id int PRIMARY KEY)")
    with closing(nodes.connect()) as one, closing(nodes.connect("second")) as two:
        old, new = Fence(one, "e"), Fence(two, "e")
        old.create_table()
        old.prime(5)
        nodes.until("SELECT 1 FROM app.incumbent_fence", "second")
        with pytest.raises(EngineUnavailable), old.write(5) as cursor:
            cursor.execute("INSERT INTO notes VALUES (1)")
            new.prime(6)
        nodes.until("SELECT 1 FROM app.incumbent_fence WHERE token = 6")
        with pytest.raises(StaleToken):
            old.prime(5)
    assert nodes.ask("SELECT * FROM notes") == []


def test_a_successor_that_may_have_missed_a_write_with_the_old_token_is_rolled_back(nodes):
    """P33."""
    nodes.ask("CREATE TABLE missed (id int PRIMARY KEY)")
    with closing(nodes.connect()) as one, closing(nodes.connect("second")) as two:
        old, new = Fence(one, "other"), Fence(two, "other")
        old.create_table()
        old.prime(5)
        nodes.until("SELECT 1 FROM app.incumbent_fence WHERE name = 'other'", "second")
        with pytest.raises(EngineUnavailable), new.write(6):
            with old.write(5) as cursor:
                cursor.execute("INSERT INTO missed VALUES (1)")
            nodes.until("SELECT 1 FROM app.missed", "second")


async def test_a_term_outlives_the_node_that_it_began_on(nodes):
    url = nodes.url(*reversed(GALERA_NODES))
    assert "mysql-galera" in {finding.code for finding in (await registry.examine(url)).findings}
    async with opened(url) as engine:
        session, claimed = await lead(engine)
        nodes.kill(GALERA_NODES[-1])
        await until_reached(lambda: engine.renew(session))
        assert await until_reached(lambda: engine.claim(claimed.member)) == claimed
