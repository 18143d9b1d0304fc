"""The servers of each engine, all on the loopback interface."""

import sqlite3
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from incumbent.engines.local.directory import DATABASE
from tests.servers.spaces import Loopback
from tests.torture.engines.ensembles import MEMBERS
from tests.torture.engines.world import World
from tests.torture.engines.worlds import SETTINGS
from tests.torture.partitions.servers import clusters

LOCK_WAIT_S = 30


class LocalWorld:
    """It has no server. Its outage is a process that is paused in the middle of a write."""

    members = ()

    def __init__(self, directory: Path) -> None:
        self._directory = directory / "engine"

    def url(self, turn: int) -> str:
        return f"local://{self._directory}"

    def begin(self, *_: object) -> None:
        self._writer = sqlite3.connect(self._directory / DATABASE, timeout=LOCK_WAIT_S, isolation_level=None)
        self._writer.execute("BEGIN IMMEDIATE")

    def end(self, *_: object) -> None:
        self._writer.close()

    def wait(self) -> None:
        pass


@contextmanager
def _local(directory: Path, _: Loopback) -> Iterator[LocalWorld]:
    yield LocalWorld(directory)


ENGINES = {"local": _local, "cluster": clusters} | {name: setting.open for name, setting in SETTINGS.items()}


@contextmanager
def world_of(engine: str, directory: Path) -> Iterator[World]:
    with ENGINES[engine](directory, Loopback(MEMBERS)) as world:
        yield world
