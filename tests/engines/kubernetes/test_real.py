"""What only a real API server before a real etcd can show. Run with INCUMBENT_TEST_KUBERNETES=1.37."""

import asyncio
import shutil
import subprocess
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from incumbent.engines.api import Claimed
from incumbent.engines.kubernetes import connect
from incumbent.engines.kubernetes.engine import KubernetesEngine
from incumbent.engines.registry import bump
from incumbent.errors import IncarnationChanged, Overloaded
from tests.engines.kubernetes.lab import joined, leading
from tests.servers.apiservers import ApiServers, api_servers
from tests.servers.etcd import VERSION_NEWEST, etcd, program
from tests.servers.kubernetes import FAKE, VERSION

pytestmark = [
    pytest.mark.slow,
    pytest.mark.timeout(120),
    pytest.mark.skipif(VERSION == FAKE, reason="needs a real API server"),
]
QUOTA_BYTES = 4 << 20


@pytest.fixture
def servers(tmp_path: Path) -> Iterator[ApiServers]:
    with api_servers(tmp_path) as servers:
        yield servers


@asynccontextmanager
async def connected(servers: ApiServers) -> AsyncIterator[KubernetesEngine]:
    engine = await connect(f"kubernetes://default?kubeconfig={servers.config}")
    assert isinstance(engine, KubernetesEngine)
    try:
        yield engine
    finally:
        await engine.close()


async def turn(engine: KubernetesEngine) -> int:
    session, lead = await leading(engine, ttl=600.0)
    await engine.end_session(session.ref)
    return lead.token


def save(servers: ApiServers, backup: Path) -> None:
    ((host, port),) = servers.etcd.clients.values()
    endpoint = f"--endpoints=http://{host}:{port}"
    command = [program("etcdctl", VERSION_NEWEST), endpoint, "snapshot", "save", backup]
    subprocess.run(command, check=True, capture_output=True)


def restore(servers: ApiServers, backup: Path, *options: str) -> None:
    """As etcd's and Kubernetes' documentation say: all API servers are down meanwhile."""
    servers.close()
    servers.etcd.close()
    data = backup.parent / "m0"
    shutil.rmtree(data)
    host, port = servers.etcd._peers["m0"]
    peer = f"http://{host}:{port}"
    cluster = ["--name=m0", f"--initial-cluster=m0={peer}", f"--initial-advertise-peer-urls={peer}"]
    command = [program("etcdutl", VERSION_NEWEST), "snapshot", "restore", backup, f"--data-dir={data}"]
    subprocess.run([*command, *cluster, *options], check=True, capture_output=True)
    servers.etcd.restart()
    servers.restart()


@pytest.mark.parametrize(
    "options", [(), ("--bump-revision=1000000", "--mark-compacted")], ids=["plain", "bumped"]
)
async def test_no_token_comes_twice_after_a_restore(
    servers: ApiServers, tmp_path: Path, options: tuple[str, ...]
) -> None:
    """P31: After a restore from an older backup no token is given out twice."""
    url = f"kubernetes://default?kubeconfig={servers.config}"
    async with connected(servers) as engine:
        await turn(engine)
        save(servers, tmp_path / "backup")
        tokens = [await turn(engine) for _ in range(3)]
        await asyncio.to_thread(restore, servers, tmp_path / "backup", *options)
        session = await engine.open_session(600.0, "r" * 32)
        with pytest.raises(IncarnationChanged):
            async with asyncio.timeout(10):
                while True:  # until its stream has told it, where the revision is higher than ever
                    member, answer = await engine.stand(session, "e", "r", b"")
                    assert isinstance(answer, Claimed)
                    assert answer.token > max(tokens)
                    await engine.leave(member)
        if options:
            async with connected(servers) as newcomer:
                tokens.append(await turn(newcomer))
        assert await bump(url) == 1
        tokens.append(await turn(engine))
    assert tokens == sorted(set(tokens))


async def test_who_leaves_an_etcd_without_space_is_gone(tmp_path: Path) -> None:
    """Deletions need none."""
    with (
        etcd(tmp_path, 1, f"--quota-backend-bytes={QUOTA_BYTES}", version=VERSION_NEWEST) as store,
        ApiServers(tmp_path, store).running() as servers,
    ):
        async with connected(servers) as engine, connected(servers) as other:
            session, lead = await leading(engine, ttl=600.0)
            _, heir = await joined(other, ttl=600.0)
            with pytest.raises(OSError):
                while True:
                    store.ask("m0", "/v3/kv/put", key="eA==", value="A" * 100_000)
            with pytest.raises(Overloaded, match="space exceeded"):
                await engine.renew(session)
            await engine.leave(lead.member)
            assert [entry.id for entry in (await other.roster("e")).members] == [heir.id]
            assert await engine.end_session(session.ref)
