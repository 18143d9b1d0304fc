"""Clients of different Galera nodes pass the suite together."""

import pytest

from incumbent.testing import CHECKS, run_check
from tests.engines.mysql.test_conformance import MysqlService
from tests.servers.mysql import GALERA_NODES, galera

pytestmark = [pytest.mark.long, pytest.mark.timeout(180)]


@pytest.fixture(scope="module")
def nodes():
    with galera() as nodes:
        yield nodes


@pytest.mark.parametrize("check", CHECKS, ids=lambda check: check.__name__)
async def test_clients_of_different_nodes_conform(check, nodes):
    # A client can't tell whether another node has restarted, so it only skips members that joined on its own.
    service = MysqlService(nodes, GALERA_NODES[:1] if "skipped" in check.__name__ else GALERA_NODES)
    service.ttl_s *= 2  # each commit reaches three disks
    assert not await run_check(check, service)
