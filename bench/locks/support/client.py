"""The client processes of `bench.locks.suite`, and the work that they do with a lock."""

import asyncio
import multiprocessing
import os
import random
import secrets
import sys
import time
import traceback
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, nullcontext, suppress
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any, Final, NamedTuple
from unittest.mock import patch

from tests.releases.trees import env_of

import incumbent
from bench.support.rivals.locks import LOCKS, OURS, TAKEN, TTL_S, Locks, OurLocks
from incumbent.recipes import Lock, Semaphore

SLOTS: Final = 32
WARM_HOLD_S: Final = 0.3
"""Long enough for a client to start what it starts lazily, such as its connection for notifications."""
RESPONSE_S_MAX: Final = 180.0
EXIT_S_MAX: Final = 20.0
PRELOADED: Final = (
    # Not the command itself: each client runs that again as its main module, and `runpy` warns if it is already imported.
    *("bench.locks.support.snapshot_part", "bench.support.relay", "bench.support.report"),
    *("incumbent.blocking", "filelock", "kazoo.client", "psycopg", "pymysql", "redis"),
    *(
        f"incumbent.engines.{name}.engine"
        for name in ("local", "etcd", "zookeeper", "postgres", "mysql", "redis")
    ),
)
"""Imported once, because hundreds of clients start during a run."""


class ClientFailed(SystemExit):
    """A client's process raised, died or hung. It ends the benchmark, unless a part reports it."""

    def __init__(self, reason: str, trace: str = "") -> None:
        super().__init__(f"{trace}a client failed: {reason}")
        self.reason = reason


class Turn(NamedTuple):
    """Times of the host's monotonic clock. The last two are read while the lock is held."""

    called_s: float
    entered_s: float
    left_s: float


class Work:
    """What a client's process can do. Each operation of `repeat` takes the lock's name."""

    def __init__(self, kind: str, url: str, threads: int) -> None:
        self._url = url
        self._locks = LOCKS[kind](url)
        self._of_threads = [self._locks]
        self._of_threads += [self._locks if kind == OURS else LOCKS[kind](url) for _ in range(threads - 1)]
        self._held = ExitStack()
        with self._locks.hold(new_name()):
            time.sleep(WARM_HOLD_S)

    @property
    def _cluster(self) -> incumbent.blocking.Cluster:
        assert isinstance(self._locks, OurLocks)
        return self._locks.cluster

    def close(self) -> None:
        self.release()
        if isinstance(self._locks, OurLocks):
            self._cluster.close()

    def acquire(self, name: str, timeout_s: float | None = None) -> bool:
        with suppress(*TAKEN):
            self._held.enter_context(self._locks.hold(name, timeout_s))
            return True
        return False

    def release(self) -> None:
        self._held.close()

    def queue_length(self, name: str) -> int:
        return len(self._cluster.election(f"lock/{name}").candidates())

    def cpu_ms(self) -> float:
        return 1e3 * time.process_time()

    def cycle(self, name: str) -> None:
        with self._locks.hold(name):
            pass

    def cycle_new_name(self, _: str) -> None:
        self.cycle(new_name())

    def cycle_semaphore(self, name: str) -> None:
        with Semaphore(self._cluster, name, SLOTS, ttl=TTL_S):
            pass

    def fail(self, name: str) -> None:
        with suppress(*TAKEN), self._locks.hold(name, 0):
            raise AssertionError(f"two holders of {name}")

    def repeat(self, operation: Callable[[Work, str], None], name: str, seconds: float) -> tuple[int, float]:
        """Return how often the operation ran, and the mean time in milliseconds."""
        count, began_s = 0, time.monotonic()
        while not count or time.monotonic() < began_s + seconds:
            operation(self, name)
            count += 1
        return count, 1e3 * (time.monotonic() - began_s) / count

    def repeat_async(self, name: str, seconds: float) -> tuple[int, float]:
        """Like `repeat` with `cycle`, on a cluster from `incumbent.connect`."""

        async def run() -> tuple[int, float]:
            count, began_s = 0, time.monotonic()
            while not count or time.monotonic() < began_s + seconds:
                async with Lock(self._async_cluster, name, ttl=TTL_S):
                    count += 1
            return count, 1e3 * (time.monotonic() - began_s) / count

        return self._runner.run(run())

    def connect_async(self) -> None:
        """The connection ends with the next `release`."""
        self._runner = self._held.enter_context(asyncio.Runner())
        connection = incumbent.connect(self._url, ttl=TTL_S)  # its loop is stopped between two rounds
        self._async_cluster = self._runner.run(connection.__aenter__())
        self._held.callback(lambda: self._runner.run(connection.__aexit__(None, None, None)))

    def compete(
        self,
        name: str,
        window: tuple[float, float],
        work_s: float,
        pause_s: tuple[float, float],
        timeout_s: float | None,
    ) -> list[Turn]:
        """Take the lock repeatedly in every thread, with a random pause in this range before each call."""

        def run(locks: Locks) -> list[Turn]:
            turns = list[Turn]()
            time.sleep(max(0, window[0] - time.monotonic()))
            while True:
                time.sleep(random.uniform(*pause_s))
                called_s = time.monotonic()
                try:
                    with suppress(*TAKEN), locks.hold(name, timeout_s):
                        entered_s = time.monotonic()
                        time.sleep(work_s)
                        turns.append(Turn(called_s, entered_s, time.monotonic()))
                except incumbent.EngineUnavailable as error:
                    if timeout_s is None:
                        raise
                    print(error, file=sys.stderr)  # in an overload, this is one more call without a turn
                if time.monotonic() > window[1]:
                    return turns

        with ThreadPoolExecutor(len(self._of_threads)) as pool:
            return [turn for turns in pool.map(run, self._of_threads) for turn in turns]


def new_name() -> str:
    return f"order-{secrets.token_hex(6)}"


def serve(pipe: Connection, make_work: type, kind: str, url: str, threads: int) -> None:
    try:
        work = make_work(kind, url, threads)
        pipe.send((None, None))
        with suppress(EOFError):
            while True:
                method, arguments = pipe.recv()
                pipe.send((method(work, *arguments), None))
        work.close()
    except Exception as error:
        with suppress(OSError):
            pipe.send((None, (f"{type(error).__name__}: {error}", traceback.format_exc())))


@contextmanager
def importing(tree: Path) -> Iterator[None]:
    """New interpreters that start during the block import the library from this source tree."""
    with patch.dict(os.environ, env_of(tree)), patch.object(sys, "path", [str(tree / "src"), *sys.path]):
        yield


class Client:
    """A process that runs methods of `work`. With a `tree`, it is a new interpreter with the library in that tree."""

    def __init__(self, kind: str, url: str, threads: int, work: type, tree: Path | None) -> None:
        context = multiprocessing.get_context("spawn" if tree else "forkserver")
        self.pipe, theirs = context.Pipe()
        self.process = context.Process(target=serve, args=(theirs, work, kind, url, threads))
        with theirs, importing(tree) if tree else nullcontext():
            self.process.start()

    def start(self, method: Callable[..., object], *arguments: object) -> None:
        with suppress(ConnectionError):  # `result` reports it
            self.pipe.send((method, arguments))

    def result(self) -> Any:
        if not self.pipe.poll(RESPONSE_S_MAX):
            raise ClientFailed(f"it did not respond within {RESPONSE_S_MAX:g} s")
        try:
            result, error = self.pipe.recv()
        except EOFError, ConnectionError:
            raise ClientFailed("its process died") from None
        if error:
            raise ClientFailed(*error)
        return result

    def call(self, method: Callable[..., object], *arguments: object) -> Any:
        self.start(method, *arguments)
        return self.result()


def preload() -> None:
    """Call this before the first client starts."""
    # Before Python 3.12.8, the fork server ignores this process's `sys.path`.
    paths = (str(Path(__file__).parents[3]), os.environ.get("PYTHONPATH"))
    os.environ["PYTHONPATH"] = os.pathsep.join(filter(None, paths))
    multiprocessing.set_forkserver_preload(list(PRELOADED))


@contextmanager
def clients(
    kind: str,
    url: str,
    count: int,
    threads: int | Sequence[int] = 1,
    *,
    work: type = Work,
    tree: Path | None = None,
) -> Iterator[list[Client]]:
    """Connected clients, each of which has held a lock once. `threads` may have a number for each."""
    shares = [threads] * count if isinstance(threads, int) else threads
    started = list[Client]()
    try:
        started.extend(Client(kind, url, share, work, tree) for share in shares)
        for client in started:
            client.result()
        yield started
        for client in started:
            client.pipe.close()
        deadline_s = time.monotonic() + EXIT_S_MAX
        for client in started:
            client.process.join(max(0, deadline_s - time.monotonic()))
    finally:
        for client in started:
            client.process.kill()
            client.process.join()
