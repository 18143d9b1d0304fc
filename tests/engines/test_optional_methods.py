"""The conformance checks pass for an engine without the optional methods, so this test requires them."""

import pytest

from incumbent.engines.api import ListingEngine
from incumbent.engines.cluster.engine import ClusterEngine
from incumbent.engines.etcd.engine import EtcdEngine
from incumbent.engines.kubernetes.engine import KubernetesEngine
from incumbent.engines.local.engine import LocalEngine
from incumbent.engines.postgres.engine import PostgresEngine
from incumbent.engines.redis.engine import RedisEngine
from incumbent.engines.zookeeper.engine import ZooKeeperEngine

ENGINES = (
    ClusterEngine,
    EtcdEngine,
    KubernetesEngine,
    LocalEngine,
    PostgresEngine,
    RedisEngine,
    ZooKeeperEngine,
)


@pytest.mark.parametrize("engine", ENGINES)
def test_every_built_in_engine_lists_and_prunes_groups(engine: type) -> None:
    assert issubclass(engine, ListingEngine)
