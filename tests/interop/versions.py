"""The servers that the engines are tested on. `.ci/run` uses the default one of each, and `make interop` all of them."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final

from tests.servers import apiservers, etcd, mysql, postgres, redis, zookeeper

ROOT: Final = Path(__file__).parents[2]
WITHOUT_SERVER: Final = ("_access", "_input", "_layout", "_url")
FAILURE_RUN: Final = "tests/torture/engines/test_slices.py::test_a_slice_of_torture_is_survived"


@dataclass(frozen=True, slots=True, eq=False)
class Server:
    engine: str
    name: str
    """As the table has it."""
    tests: Sequence[str]
    """Files, or single tests: those with "conformance" in their name are the suite's, the others hurt."""
    beside: str = ""
    """The file with the candidates of others that stand in the same elections."""
    chosen: Mapping[str, str] = field(default_factory=dict)
    """The `INCUMBENT_TEST_…` variables that select it. The default server needs none."""
    only: Sequence[str] = ()
    """Tests with one of these words in their name; all when there is none."""
    fetch: Callable[[], object] = lambda: None
    """Raises NotAvailable, with the reason."""


def _tests(engine: str) -> Sequence[str]:
    """All that stand on its servers."""
    found = (ROOT / "tests" / "engines" / engine).glob("test_*.py")
    return sorted(str(path.relative_to(ROOT)) for path in found if not path.stem.endswith(WITHOUT_SERVER))


def _etcd(version: str, **chosen: str) -> Server:
    return Server(
        "etcd", f"etcd {version}", [*_tests("etcd"), f"{FAILURE_RUN}[etcd]"], "tests/interop/beside_etcd.py", chosen,
        fetch=lambda: etcd.program("etcd", version),
    )  # fmt: skip


def _zookeeper(version: str, **chosen: str) -> Server:
    return Server(
        "zookeeper", f"ZooKeeper {version}", [*_tests("zookeeper"), f"{FAILURE_RUN}[zookeeper]"], "tests/interop/beside_zookeeper.py", chosen,
        fetch=lambda: zookeeper._jars(version),
    )  # fmt: skip


def _postgres(version: str, **chosen: str) -> Server:
    return Server(
        "postgresql", f"PostgreSQL {version}", [*_tests("postgres"), f"{FAILURE_RUN}[postgresql]"], chosen=chosen,
        fetch=lambda: postgres._programs(version),
    )  # fmt: skip


def _mysql(name: str, version: str, **chosen: str) -> Server:
    tests = [test for test in _tests("mysql") if "galera" not in test]
    tests += ["tests/fencing/test_mysql.py", f"{FAILURE_RUN}[mysql]"]
    return Server("mysql", name, tests, chosen=chosen, fetch=lambda: mysql.template(version))


def _redis(name: str, version: str, **chosen: str) -> Server:
    return Server(
        "redis",
        name,
        [*_tests("redis"), f"{FAILURE_RUN}[redis]"],
        chosen=chosen,
        fetch=lambda: redis.program(version),
    )


def _kubernetes(name: str, servers: int, version: str = apiservers.VERSION) -> Server:
    return Server(
        "kubernetes", f"{name} {version}", _tests("kubernetes"), "tests/interop/beside_kubernetes.py",
        {"KUBERNETES": version, "KUBERNETES_SERVERS": str(servers)}, fetch=lambda: apiservers.program(version),
    )  # fmt: skip


def _suite(server: Server, *more: str) -> Server:
    """Only the conformance suite, and the test files with these words in their name."""
    tests = [test for test in server.tests if any(word in test for word in ("conformance", *more))]
    return replace(server, tests=tests, beside="")


EVERY: Final = (
    Server("local", "a directory", _tests("local")),
    Server("cluster", "three voters", _tests("cluster")),
    _etcd(etcd.VERSION_NEWEST),
    _etcd("3.6.17", ETCD="3.6.17"),
    _etcd(etcd.VERSION_DEBIAN, ETCD=etcd.VERSION_DEBIAN),
    _zookeeper(zookeeper.VERSION_NEWEST),
    replace(_suite(_zookeeper(zookeeper.DEBIAN_VERSION, ZOOKEEPER=zookeeper.DEBIAN_VERSION)), only=("one-check",)),
    _suite(_zookeeper("3.5.10", ZOOKEEPER="3.5.10")),
    _postgres("18.6", POSTGRES="18.6"),
    _postgres(postgres.DEBIAN),
    _suite(_postgres("13.23", POSTGRES="13.23"), "functions"),
    Server("postgresql", "PgBouncer", _tests("postgres"), only=("pgbouncer", "pool")),
    _mysql(f"MySQL {mysql.NEWEST}", mysql.NEWEST),
    _mysql(f"MySQL {mysql.OLDEST}", mysql.OLDEST, MYSQL=mysql.OLDEST),
    _mysql("MariaDB 10.11", mysql.MARIADB, MYSQL=mysql.MARIADB),
    Server(
        "mysql", "MariaDB 10.11 with Galera",
        ("tests/engines/mysql/test_galera_conformance.py", "tests/engines/mysql/test_galera.py"),
        fetch=lambda: mysql.template(mysql.MARIADB),
    ),
    _redis("Redis 8.8.0", "8.8.0", REDIS="8.8.0"),
    _redis("Redis 7", redis.DEBIAN),
    _suite(_redis("Redis 6.2.5", "6.2.5", REDIS="6.2.5"), "processes"),
    _redis("Valkey 9.1.0", "valkey-9.1.0", REDIS="valkey-9.1.0"),
    Server(
        "redis", "Redis Cluster",
        ("tests/interop/redis_cluster_conformance.py", "tests/engines/redis/test_cluster.py"),
    ),
    Server("kubernetes", "the fake of `incumbent.testing`", _tests("kubernetes")),
    _kubernetes("an API server", 1),
    _kubernetes("two API servers", 2),
    _suite(_kubernetes("kube-apiserver", 1, "1.34.3"), "leadership", "processes"),
    _suite(_kubernetes("kube-apiserver", 1, "1.29.4")),
)  # fmt: skip
