"""The application's own data: each write logs in to the engine's server with that server's usual driver."""

import base64
import json
import ssl
import urllib.request
from contextlib import closing
from pathlib import Path
from urllib.parse import parse_qsl, urlsplit

TIMEOUT_S = 10
CREATE = "CREATE TABLE IF NOT EXISTS orders (id varchar(40) PRIMARY KEY)"
INSERT = "INSERT INTO orders VALUES (%s)"


def has_data(url):
    """The built-in cluster and a local directory store nothing for applications."""
    return urlsplit(url).scheme not in ("cluster", "local")


def write(url, key):
    """`url` is the engine's. Raises the driver's errors."""
    parts = urlsplit(url)
    hosts = parts.netloc.rpartition("@")[2].split(",")
    WRITERS[parts.scheme](parts, hosts, dict(parse_qsl(parts.query)), key)


def _postgresql(url, _hosts, _options, key):
    import psycopg

    settings = {"connect_timeout": TIMEOUT_S, "target_session_attrs": "read-write", "autocommit": True}
    # A list of hosts may begin with a former primary that never commits.
    with psycopg.connect(url._replace(query="load_balance_hosts=random").geturl(), **settings) as connection:
        _insert(connection.cursor(), key, psycopg.errors.UndefinedTable)


def _mysql(url, _hosts, _options, key):
    import pymysql

    account = {"user": url.username, "password": url.password, "database": url.path[1:]}
    with pymysql.connect(
        host=url.hostname, port=url.port, autocommit=True, read_timeout=TIMEOUT_S, **account
    ) as connection:
        _insert(connection.cursor(), key, pymysql.ProgrammingError)


def _insert(cursor, key, missing_table):
    try:
        cursor.execute(INSERT, [key])
    except missing_table:
        cursor.execute(CREATE)
        cursor.execute(INSERT, [key])


def _redis(_url, hosts, options, key):
    import redis

    addresses = [(host, int(port)) for host, port in (each.split(":") for each in hosts)]
    settings = {"socket_timeout": TIMEOUT_S, "username": options.get("username")}
    if "master_name" in options:
        sentinels = redis.Sentinel(addresses, sentinel_kwargs={"socket_timeout": TIMEOUT_S})
        addresses = [sentinels.discover_master(options["master_name"])]
    try:
        with redis.Redis(*addresses[0], **settings) as client:
            client.set(f"orders:{key}", 1)
    except redis.exceptions.MovedError as moved:
        with redis.Redis(moved.host, moved.port, **settings) as client:
            client.set(f"orders:{key}", 1)


def _etcd(_url, hosts, _options, key):
    body = {"key": base64.b64encode(f"/orders/{key}".encode()).decode()}
    _post(f"http://{hosts[hash(key) % len(hosts)]}/v3/kv/put", body)


def _zookeeper(_url, hosts, _options, key):
    from kazoo.client import KazooClient

    with closing(KazooClient(hosts)) as client:
        try:
            client.start(TIMEOUT_S)
            client.create(f"/orders/{key}", makepath=True)
        finally:
            client.stop()


def _kubernetes(url, _hosts, options, key):
    """The small API server of the tests has no ConfigMaps."""
    config = json.loads(Path(options["kubeconfig"]).read_text())
    cluster, user = config["clusters"][0]["cluster"], config["users"][0]["user"]
    _post(
        f"{cluster['server']}/apis/coordination.k8s.io/v1/namespaces/{url.hostname}/leases",
        {"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"name": f"orders-{key}"}},
        ssl.create_default_context(cafile=cluster["certificate-authority"]),
        Authorization=f"Bearer {Path(user['tokenFile']).read_text()}",
    )


def _post(url, body, tls=None, **headers):
    headers["Content-Type"] = "application/json"
    request = urllib.request.Request(url, json.dumps(body).encode(), headers)
    urllib.request.urlopen(request, timeout=TIMEOUT_S, context=tls).close()


WRITERS = {
    "postgresql": _postgresql,
    "mysql": _mysql,
    "redis": _redis,
    "etcd": _etcd,
    "zookeeper": _zookeeper,
    "kubernetes": _kubernetes,
}
