"""`connect` reads a URL once, and passes on the result."""

from unittest import mock

import pytest

import incumbent
from incumbent.engines import registry
from incumbent.engines.url import EngineUrl


@pytest.fixture
def counts():
    with (
        mock.patch.object(EngineUrl, "parse", wraps=EngineUrl.parse) as parse,
        mock.patch.object(EngineUrl, "allow_options", autospec=True, wraps=EngineUrl.allow_options) as allow,
    ):
        yield lambda: {"parsed": parse.call_count, "validated": allow.call_count}


@pytest.mark.slow
async def test_a_campaign(counts, tmp_path):
    connecting = incumbent.connect(f"local://{tmp_path}/engine", ttl=60)
    assert counts() == {"parsed": 1, "validated": 1}
    async with connecting as cluster, cluster.election("e").campaign() as term:
        assert term.is_valid
    assert counts() == {"parsed": 1, "validated": 1}


@pytest.mark.slow  # imports the drivers
@pytest.mark.parametrize(
    ("url", "opener"),
    [
        ("cluster://127.0.0.1:1", "cluster.open_remote"),
        ("cluster://{tmp}?cluster=c&node=a&peers=a@127.0.0.1:1", "cluster.start_voter"),
        ("etcd://127.0.0.1:1", "etcd.engine.EtcdEngine.open"),
        ("kubernetes://jobs?kubeconfig={tmp}/config", "kubernetes.engine.KubernetesEngine.open"),
        ("postgresql://127.0.0.1:1/app", "postgres.engine.PostgresEngine.open"),
        ("redis://127.0.0.1:1", "redis.engine.RedisEngine.open"),
        ("zookeeper://127.0.0.1:1", "zookeeper.engine.ZooKeeperEngine.open"),
    ],
)
async def test_opening_the_other_engines(counts, tmp_path, url, opener):
    (tmp_path / "config").write_text("{}")
    resolved = registry.resolve(url.format(tmp=tmp_path))
    registry.check_url(resolved)
    with mock.patch(f"incumbent.engines.{opener}", new_callable=mock.AsyncMock) as opened:
        assert await registry.connect(resolved) is opened.return_value
    assert counts() == {"parsed": 1, "validated": 1}
