"""Each engine's storage as a directory that can be archived.

`async with STORES[name](directory, env) as url` starts a server with the data in `directory/data`, if there is
any, and leaves the server's data there afterwards. `env` selects the release of a voter. etcd, PostgreSQL,
MySQL and Redis are dumped logically, so that the fixtures load into every server version.
"""

import json
import re
from contextlib import asynccontextmanager, closing
from functools import partial

from pymysql.converters import escape_item
from redis import Redis

from incumbent.testing.kubernetes import KubernetesFake
from tests.releases.outputs import command
from tests.releases.processes import WAIT_S, free_address, voter
from tests.servers import mysql
from tests.servers.etcd import etcd
from tests.servers.postgres import PRIMARY, postgres
from tests.servers.redis import redis
from tests.servers.zookeeper import zookeeper

MYSQL_UUID = "00000000-0000-4000-8000-000000000001"


def _load(directory, default):
    dump = directory / "data" / "dump.json"
    return json.loads(dump.read_text()) if dump.exists() else default


def _save(directory, content):
    (directory / "data").mkdir(exist_ok=True)
    (directory / "data" / "dump.json").write_text(json.dumps(content))


@asynccontextmanager
async def _local(directory, env=None):
    yield f"local://{directory}/data"


def protocol_flags(protocol):
    return () if protocol == "raft" else ("--protocol", protocol)  # 0.1.0 has no such flag


@asynccontextmanager
async def _cluster(protocol, directory, env=None):
    address = free_address()
    flags = ("--peers", f"a={address}", "--snapshot-entries", 40, *protocol_flags(protocol))
    async with voter("a", directory / "data", address, *flags, env=env):
        url = f"cluster://{address}"
        assert (await command("status", url, "any", "--timeout", WAIT_S))[0] == 0  # waits for the cluster
        yield url


@asynccontextmanager
async def _etcd(directory, env=None):
    with etcd(directory, 1) as server:
        ((name, (host, port)),) = server.clients.items()
        request = partial(server.ask, name)
        if dump := _load(directory, None):
            # Cell versions count a key's writes, and tokens are revisions, so both are replayed.
            for each in dump["kvs"]:
                for _ in range(int(each["version"])):
                    last = request("/v3/kv/put", key=each["key"], value=each.get("value", ""))
            for _ in range(int(last["header"]["revision"]), int(dump["header"]["revision"])):
                request("/v3/kv/put", key="AQ==")
        yield f"etcd://{host}:{port}"
        _save(directory, request("/v3/kv/range", key="AA==", range_end="AA=="))


@asynccontextmanager
async def _zookeeper(directory, env=None):
    (directory / "data").mkdir(exist_ok=True)
    (directory / "m0").symlink_to("data")
    with zookeeper(directory, 1, "preAllocSize=64", "maxSessionTimeout=60000") as server:
        yield f"zookeeper://{server.hosts}"


@asynccontextmanager
async def _postgresql(directory, env=None):
    with postgres() as server:
        if dump := _load(directory, None):
            server.ask(dump)
        yield server.url()
        file = server.data(PRIMARY) / "dump.sql"
        server.run("pg_dump", "--inserts", "--no-owner", f"--file={file}", server.url())
        _save(directory, re.sub(r"(?m)^\\(un)?restrict .*$", "", file.read_text()))  # commands of psql


@asynccontextmanager
async def _mysql(directory, env=None, uuid=MYSQL_UUID):
    """The table belongs to one `server_uuid`, so servers get the same by default. MariaDB has none."""

    def literal(value):
        return f"X'{value.hex()}'" if isinstance(value, bytes) else escape_item(value, "utf8mb4")

    with closing(mysql.Mysql(mysql.NEWEST if mysql.VERSION == mysql.MARIADB else mysql.VERSION)) as server:
        server.make()
        (server.data() / "auto.cnf").write_text(f"[auto]\nserver-uuid={uuid}\n")
        server.start()
        server.add_user()
        for statement in _load(directory, []):
            server.ask(statement)
        yield server.url()
        statements = []
        for (table,) in server.ask("SHOW TABLES"):
            _, definition, rows = server.dump(table)
            statements.append(definition)
            statements += [f"INSERT INTO {table} VALUES ({', '.join(map(literal, row))})" for row in rows]
        _save(directory, statements)


@asynccontextmanager
async def _redis(directory, env=None):
    with (
        redis(directory) as server,
        closing(Redis.from_url(server.url(), encoding="latin-1", decode_responses=True)) as client,
    ):
        for key, fields in _load(directory, {}).items():
            client.hset(key, mapping=fields)
        yield f"{server.url()}?accept=advisory"
        # Only queues are not hashes, and they are empty when no candidate runs.
        _save(directory, {key: client.hgetall(key) for key in client.scan_iter(_type="hash")})


@asynccontextmanager
async def _kubernetes(directory, env=None, *, versions_are_times=False):
    async with KubernetesFake() as fake:
        store = fake.store
        store.versions_are_times = versions_are_times
        store.revision, leases = _load(directory, (store.revision, []))
        store.leases |= {("default", each["metadata"]["name"]): each for each in leases}
        store.compact()
        yield f"kubernetes://default?kubeconfig={fake.kubeconfig(directory / 'kubeconfig')}"
        _save(directory, (store.revision, list(store.leases.values())))


STORES = {
    "local": _local,
    **{protocol: partial(_cluster, protocol) for protocol in ("raft", "paxos", "zab")},
    "etcd": _etcd,
    "zookeeper": _zookeeper,
    "postgresql": _postgresql,
    "mysql": _mysql,
    "redis": _redis,
    "kubernetes": _kubernetes,
}


def first_release(store):
    return {"paxos": "0.2.0", "zab": "0.2.0", "mysql": "0.4.0"}.get(store, "0.1.0")
