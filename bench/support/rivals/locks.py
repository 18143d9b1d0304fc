"""The locks that `bench.locks.suite` compares: ours as the README shows it, and each engine's usual lock with its defaults.

Each class takes the engine's URL. Its `hold(name, timeout_s)` makes a context manager, which raises one of `TAKEN` if
the lock stays taken. No baseline renews its lock. Only ours may be shared between threads.
"""

import asyncio
import secrets
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager
from typing import Final, Protocol
from urllib.parse import urlsplit

import incumbent
from incumbent.recipes import Lock

TTL_S: Final = 30
OURS: Final = "incumbent"
TAKEN: Final = (incumbent.LockTaken, TimeoutError)


class Locks(Protocol):
    def hold(self, name: str, timeout_s: float | None = None) -> AbstractContextManager[object]: ...


@contextmanager
def held(acquired: object, release: Callable[[], object]) -> Iterator[None]:
    if not acquired:
        raise TimeoutError
    try:
        yield
    finally:
        release()


class OurLocks:
    def __init__(self, url: str) -> None:
        self.cluster = incumbent.blocking.connect(url)

    def hold(self, name: str, timeout_s: float | None = None) -> AbstractContextManager[object]:
        lock = Lock(self.cluster, name, ttl=TTL_S)
        return lock if timeout_s is None else lock.hold(timeout=timeout_s)


class FileLocks:
    def __init__(self, url: str) -> None:
        from filelock import FileLock

        self._lock = FileLock
        self._prefix = urlsplit(url).path

    def hold(self, name: str, timeout_s: float | None = None) -> AbstractContextManager[object]:
        return self._lock(f"{self._prefix}-{name}", timeout=-1 if timeout_s is None else timeout_s)


class RedisLocks:
    def __init__(self, url: str) -> None:
        from redis import Redis

        self._client = Redis.from_url(url.partition("?")[0])

    def hold(self, name: str, timeout_s: float | None = None) -> AbstractContextManager[object]:
        lock = self._client.lock(name, timeout=TTL_S)
        return held(lock.acquire(blocking=timeout_s != 0, blocking_timeout=timeout_s), lock.release)


class AdvisoryLocks:
    def __init__(self, url: str) -> None:
        import psycopg

        self._execute = psycopg.connect(url, autocommit=True).execute
        self._timed_out = psycopg.errors.LockNotAvailable
        self._timeout_s: float | None = None

    def hold(self, name: str, timeout_s: float | None = None) -> AbstractContextManager[object]:
        return held(
            self._acquire(name, timeout_s),
            lambda: self._execute("SELECT pg_advisory_unlock(hashtext(%s))", [name]),
        )

    def _acquire(self, name: str, timeout_s: float | None) -> bool:
        if timeout_s == 0:
            return self._execute("SELECT pg_try_advisory_lock(hashtext(%s))", [name]).fetchone() == (True,)
        if timeout_s != self._timeout_s:
            self._execute(f"SET lock_timeout = {round(1e3 * (timeout_s or 0))}")
            self._timeout_s = timeout_s
        try:
            self._execute("SELECT pg_advisory_lock(hashtext(%s))", [name])
        except self._timed_out:
            return False
        return True


class RowLocks:
    """A PostgreSQL row for each held lock, which costs two flushes as ours does. It never waits."""

    def __init__(self, url: str) -> None:
        import psycopg

        connection = psycopg.connect(url, autocommit=True)
        self._execute = connection.execute
        with connection.transaction():
            self._execute("SELECT pg_advisory_xact_lock(1)")  # concurrent CREATE statements conflict
            self._execute("CREATE TABLE IF NOT EXISTS held (name text PRIMARY KEY)")

    def hold(self, name: str, _timeout_s: float | None = None) -> AbstractContextManager[object]:
        return held(
            self._execute("INSERT INTO held VALUES (%s) ON CONFLICT DO NOTHING", [name]).rowcount,
            lambda: self._execute("DELETE FROM held WHERE name = %s", [name]),
        )


class MysqlLocks:
    def __init__(self, url: str) -> None:
        import pymysql

        parts = urlsplit(url)
        self._cursor = pymysql.connect(
            host=parts.hostname, port=parts.port, user=parts.username, password=parts.password
        ).cursor()

    def hold(self, name: str, timeout_s: float | None = None) -> AbstractContextManager[object]:
        # MariaDB rejects the negative timeout that means "forever" on MySQL.
        self._cursor.execute("SELECT GET_LOCK(%s, %s)", [name, 3600 if timeout_s is None else timeout_s])
        return held(
            self._cursor.fetchone()[0], lambda: self._cursor.execute("SELECT RELEASE_LOCK(%s)", [name])
        )


class KazooLocks:
    def __init__(self, url: str) -> None:
        from kazoo.client import KazooClient

        self._client = KazooClient(urlsplit(url).netloc, timeout=TTL_S)
        self._client.start()
        self._name = ""

    def hold(self, name: str, timeout_s: float | None = None) -> AbstractContextManager[object]:
        assert not timeout_s, "only None and 0 are measured"
        if name != self._name:  # a new object would check again that its parent node exists
            self._name, self._lock = name, self._client.Lock(f"/recipe/{name}")
        return held(self._lock.acquire(blocking=timeout_s is None), self._lock.release)


class EtcdLocks:
    """etcd's recipe over grpcio. Its event loop runs in the calling thread, and its lease outlasts the benchmark."""

    def __init__(self, url: str) -> None:
        from bench.support.rivals.etcd import Client

        loop = asyncio.new_event_loop()
        asyncio.set_event_loop(loop)
        host, port = urlsplit(url).netloc.split(",")[0].split(":")
        self._run = loop.run_until_complete
        self._client = Client((host, int(port)))
        self._lease = self._run(self._client.lease(3600))
        self._key = secrets.token_hex(8).encode()

    def hold(self, name: str, timeout_s: float | None = None) -> AbstractContextManager[object]:
        assert not timeout_s, "only None and 0 are measured"
        prefix = f"recipe/{name}/".encode()
        return held(
            self._run(self._client.campaign(prefix, self._key, self._lease, wait=timeout_s is None)),
            lambda: self._run(self._client.resign(prefix, self._key)),
        )


LOCKS: Final[Mapping[str, Callable[[str], Locks]]] = {
    OURS: OurLocks,
    "filelock": FileLocks,
    "etcd's recipe": EtcdLocks,
    "kazoo": KazooLocks,
    "An advisory lock": AdvisoryLocks,
    "A plain row": RowLocks,
    "`GET_LOCK`": MysqlLocks,
    "redis-py": RedisLocks,
}
"""By their names in the tables."""
BASELINES: Final = {
    "local": "filelock",
    "etcd": "etcd's recipe",
    "zookeeper": "kazoo",
    "postgresql": "An advisory lock",
    "mysql": "`GET_LOCK`",
    "redis": "redis-py",
}
"""The usual lock of each engine that has one."""
