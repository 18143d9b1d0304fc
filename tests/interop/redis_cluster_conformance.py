"""The Redis engine passes the suite on a Redis Cluster, asked at a node that has to send it on."""

from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager

import pytest

from incumbent.engines.api import Engine
from incumbent.engines.redis import connect
from incumbent.testing import CHECKS, Check, run_check
from tests.engines.redis.test_conformance import RedisService
from tests.servers.rediscluster import RedisCluster, redis_cluster


class ClusterService(RedisService):
    def __init__(self, cluster: RedisCluster) -> None:
        super().__init__(cluster.nodes["a"])
        self._cluster = cluster

    async def client(self) -> Engine:
        return await connect(f"{self._cluster.url('b')}?accept=advisory")

    async def restart(self) -> bool:
        await super().restart()
        self._cluster.wait()
        return True


class ClusterHarness:
    def __init__(self, cluster: RedisCluster) -> None:
        self._service = ClusterService(cluster)

    @asynccontextmanager
    async def service(self) -> AsyncIterator[ClusterService]:
        yield self._service


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RedisCluster]:
    with redis_cluster(tmp_path_factory.mktemp("cluster")) as cluster:
        yield cluster


@pytest.mark.parametrize("check", CHECKS, ids=lambda check: check.__name__)
async def test_the_redis_engine_conforms_on_a_cluster(check: Check, cluster: RedisCluster) -> None:
    skipped = await run_check(check, ClusterHarness(cluster))
    if skipped:
        pytest.skip(skipped)
