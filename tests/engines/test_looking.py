"""Looking changes nothing (issue 17): the store's whole content is compared before and after each command that looks."""

import asyncio
import json
import sqlite3
import sys
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager, closing
from pathlib import Path
from typing import Any

import pytest
from bench.support.nodes import CLUSTER, Nodes
from kazoo.client import KazooClient

import incumbent
from incumbent.engines.registry import BUILT_IN
from incumbent.testing.kubernetes import KubernetesFake
from tests.servers.etcd import etcd
from tests.servers.mysql import mysql
from tests.servers.postgres import postgres
from tests.servers.redis import redis
from tests.servers.zookeeper import zookeeper

pytestmark = [pytest.mark.slow, pytest.mark.timeout(180)]
ROOT = Path(__file__).parents[2]
LOOKS = (["status"], ["leader"], ["candidates"], ["history"], ["why"], ["doctor"])

Content = Callable[[], Awaitable[Any]]


@asynccontextmanager
async def _local(directory: Path) -> AsyncIterator[tuple[str, Content]]:
    async def content() -> Any:
        files = {str(path): path.lstat().st_mode for path in directory.rglob("*")}
        database = directory / "elections" / "incumbent.db"
        if not database.exists():
            return files
        with closing(sqlite3.connect(f"file:{database}?immutable=1", uri=True)) as connection:
            return files, list(connection.iterdump())

    yield f"local://{directory}/elections", content


@asynccontextmanager
async def _cluster(directory: Path) -> AsyncIterator[tuple[str, Content]]:
    nodes = Nodes(directory)
    try:
        for name in nodes.addresses:
            nodes.start(name)
        await nodes.formed()
        url = f"{nodes.url}?cluster={CLUSTER}"

        async def digests() -> list[dict[str, Any]]:
            endpoints = ",".join(f"{host}:{port}" for host, port in nodes.addresses.values())
            code, out = await run(
                "cluster", "digest", "--endpoints", endpoints, "--cluster", CLUSTER, "--json"
            )
            assert code == 0, out
            return list(json.loads(out)["nodes"].values())

        async def content() -> Any:
            # Not the index: a new leader writes an entry of its own, and on a busy machine there may be one at any time.
            return {node["digest"] for node in await digests()}

        # The leader's first entry is followed by one that raises the log's level, once it has heard of all nodes.
        async with asyncio.timeout(10):
            while min(node["index"] for node in await digests()) < 2:
                await asyncio.sleep(0.05)
        yield url, content
    finally:
        nodes.stop()


@asynccontextmanager
async def _etcd(directory: Path) -> AsyncIterator[tuple[str, Content]]:
    with etcd(directory, members=1) as server:
        ((name, (host, port)),) = server.clients.items()

        async def content() -> Any:
            found = await asyncio.to_thread(server.ask, name, "/v3/kv/range", key="AA==", range_end="AA==")
            leases = await asyncio.to_thread(server.ask, name, "/v3/lease/leases")
            return found["header"]["revision"], found.get("kvs"), leases.get("leases")

        yield f"etcd://{host}:{port}", content


@asynccontextmanager
async def _zookeeper(directory: Path) -> AsyncIterator[tuple[str, Content]]:
    with zookeeper(directory, 1) as server:

        def walk() -> Any:
            client = KazooClient(server.hosts)
            client.start()
            try:
                found, todo = {}, ["/"]
                while todo:
                    path = todo.pop()
                    if path == "/zookeeper":
                        continue
                    data, stat = client.get(path)
                    found[path] = data, stat.czxid, stat.mzxid, stat.pzxid
                    todo += [f"{path.rstrip('/')}/{child}" for child in client.get_children(path)]
                return found
            finally:
                client.stop()
                client.close()

        async def content() -> Any:
            return await asyncio.to_thread(walk)

        yield f"zookeeper://{server.hosts}", content


@asynccontextmanager
async def _postgresql(_: Path) -> AsyncIterator[tuple[str, Content]]:
    with postgres(fsync="off") as server:

        async def content() -> Any:
            schemas = server.ask("SELECT nspname FROM pg_namespace ORDER BY 1")
            functions = server.ask("SELECT count(*), max(oid) FROM pg_proc")
            tables = server.ask(
                "SELECT format('%I.%I', schemaname, tablename) FROM pg_tables WHERE schemaname = 'incumbent' ORDER BY 1"
            )
            return (
                schemas,
                functions,
                {name: server.ask(f"SELECT * FROM {name} ORDER BY 1") for (name,) in tables},
            )

        yield server.url(), content


@asynccontextmanager
async def _mysql(_: Path) -> AsyncIterator[tuple[str, Content]]:
    with mysql() as server:

        async def content() -> Any:
            return [server.dump(table) for (table,) in server.ask("SHOW TABLES")]

        yield server.url(), content


@asynccontextmanager
async def _redis(directory: Path) -> AsyncIterator[tuple[str, Content]]:
    with redis(directory) as server:

        async def content() -> Any:
            return {key: server.ask("DUMP", key) for key in sorted(server.ask("KEYS", "*"))}

        yield f"{server.url()}?accept=advisory", content


@asynccontextmanager
async def _kubernetes(directory: Path) -> AsyncIterator[tuple[str, Content]]:
    async with KubernetesFake() as fake:

        async def content() -> Any:
            return json.dumps([*map(repr, sorted(fake.store.leases.items()))])

        yield f"kubernetes://default?kubeconfig={fake.kubeconfig(directory / 'kubeconfig')}", content


STORES: dict[str, Callable[[Path], AbstractAsyncContextManager[tuple[str, Content]]]] = {
    "local": _local,
    "cluster": _cluster,
    "etcd": _etcd,
    "zookeeper": _zookeeper,
    "postgresql": _postgresql,
    "mysql": _mysql,
    "redis": _redis,
    "kubernetes": _kubernetes,
}


def test_no_engine_is_left_out() -> None:
    assert STORES.keys() == BUILT_IN.keys()


async def run(*words: str) -> tuple[int, str]:
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", "incumbent", *words),
        cwd=ROOT,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
    )
    out, _ = await process.communicate()
    assert process.returncode is not None
    return process.returncode, out.decode()


@pytest.mark.parametrize("engine", STORES)
@pytest.mark.long
async def test_looking_changes_nothing(engine: str, tmp_path: Path) -> None:
    """Where nobody ever led, and where somebody did."""
    changed = list[str]()
    (tmp_path / "server").mkdir()

    async def look_at_all(url: str, content: Content, state: str) -> None:
        before = await content()
        for words in LOOKS:
            code, out = await run(*words, url, *([] if words == ["doctor"] else ["jobs"]))
            assert "Traceback" not in out
            assert code in ((0, 1) if state == "used" else (0, 1, 2)), out
            after = await content()
            if after != before:
                changed.append(f"{words[0]}, {state}: {before!r:.1500}\nbecame {after!r:.1500}\n{out}")
            before = after

    async with STORES[engine](tmp_path / "server") as (url, content):
        await look_at_all(url, content, "fresh")
        fresh = await content()
        async with incumbent.connect(url, ttl=5) as cluster, cluster.election("jobs").campaign():
            pass
        await asyncio.sleep(0.5)  # what the end of a term writes behind it
        assert await content() != fresh  # the comparison sees changes
        await look_at_all(url, content, "used")
    assert not changed, "\n".join(changed)
