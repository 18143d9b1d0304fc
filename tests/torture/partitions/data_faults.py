"""Faults that destroy data. One strikes at a time while all replicas are in sync, so nothing may be lost."""

import asyncio
import shutil
import subprocess
from contextlib import suppress
from functools import partial

import incumbent
from incumbent.demo.message_log.__main__ import BROKERS, RECOVERY_S_MAX, until_calm
from incumbent.engines.api import CellWrite
from incumbent.errors import VersionConflict
from incumbent.leadership.connect import context_of
from incumbent.recipes.partitions.node import PARTITIONS_CELL
from incumbent.recipes.partitions.table import encode_partitions
from tests.torture.engines.ensembles import MEMBERS
from tests.torture.engines.faults import Verb

OF_A_DISK = ("disk replaced", "disk restored", "journal damaged", "archive damaged")
OF_THE_TABLE = ("table restored", "table deleted")
OF_THE_ENGINE = ("engine restored", "engine emptied", "engine emptied and disk replaced")
ALL = (*OF_A_DISK, *OF_THE_TABLE, *OF_THE_ENGINE)


class DataFaults:
    def __init__(self, world, servers, brokers, client):
        self._world, self._servers, self._brokers, self._client = world, servers, brokers, client
        self._table = client.table

    async def back_up(self, fault, victim):
        """Take the backup that `fault` will restore."""
        self._table = self._client.table
        if fault == "engine restored":
            await asyncio.to_thread(back_up_engine, self._world, self._servers, "recent")
        elif fault == "disk restored":
            self._brokers.begin(Verb.STOP, victim)
            _copy(self._brokers.directory / victim, self._brokers.directory / "backup")
            self._brokers.end(Verb.STOP, victim)
            # A restore is recognised by a start that the disk does not know of.
            await self.strike("restart", victim)

    async def strike(self, fault, victim):
        """Raises TimeoutError if the brokers do not recover by themselves."""
        client, home = self._client, self._brokers.directory / victim
        victims = BROKERS if fault in (*OF_THE_TABLE, *OF_THE_ENGINE) else victim
        former = {"", *(client.table.nodes[name].id for name in victims)}
        for name in victims:
            self._brokers.kill(name)
        if fault.endswith("disk replaced"):
            shutil.rmtree(home)
        elif fault == "disk restored":
            _copy(self._brokers.directory / "backup", home)
        elif fault == "journal damaged":
            _damage(max(home.glob("log/*.segment")), 150)
        elif fault == "archive damaged":
            (home / "records.sqlite-wal").unlink(missing_ok=True)  # it may hold a good copy of the page
            _damage(home / "records.sqlite", 0)
        if fault in OF_THE_TABLE:
            value = encode_partitions(self._table) if fault == "table restored" else None
            await _replace_table(self._brokers.url, value)
        elif fault in OF_THE_ENGINE:
            await asyncio.to_thread(self._restore_engine, "recent" if fault == "engine restored" else "empty")
        for name in victims:
            self._brokers.start(name)
        async with asyncio.timeout(RECOVERY_S_MAX):
            while any(
                name not in client.table.nodes or client.table.nodes[name].id in former for name in victims
            ):
                await asyncio.sleep(0.05)
        await until_calm(client)

    def _restore_engine(self, backup):
        self._world.begin(Verb.KILL, MEMBERS, 0)
        for saved in self._servers.with_name(backup).iterdir():
            if saved.is_dir():  # the servers' logs stay
                _copy(saved, self._servers / saved.name)
        self._world.end(Verb.KILL, MEMBERS)
        self._world.wait()


def back_up_engine(world, servers, name):
    world.begin(Verb.STOP, MEMBERS, 0)
    try:
        _copy(servers, servers.with_name(name))
    finally:
        world.end(Verb.STOP, MEMBERS)


def _copy(source, target):
    shutil.rmtree(target, ignore_errors=True)
    subprocess.run(["cp", "-a", "--sparse=always", source, target], check=True)


def _damage(path, offset):
    with path.open("r+b") as file:
        file.seek(offset)
        file.write(b"damaged")


async def _replace_table(url, value):
    async with incumbent.connect(url) as cluster:
        engine, ask = cluster.engine, context_of(cluster).ask
        while (cell := await ask(partial(engine.read_cell, "message-log", PARTITIONS_CELL))).value != value:
            write = CellWrite(PARTITIONS_CELL, value, cell.version)
            with suppress(VersionConflict):
                await ask(partial(engine.write_cells, "message-log", [write], None))
