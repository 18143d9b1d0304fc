"""Faults that destroy data. One strikes at a time while all replicas are in sync, so nothing may be lost."""

from __future__ import annotations

import asyncio
import shutil
from contextlib import suppress
from functools import partial

import incumbent
from incumbent.demo.message_log.__main__ import BROKERS, RECOVERY_S_MAX, until_calm
from incumbent.engines.api import CellWrite
from incumbent.errors import VersionConflict
from incumbent.leadership.connect import context_of
from incumbent.recipes.partitions.node import PARTITIONS_CELL
from incumbent.recipes.partitions.table import encode_partitions

DATA_FAULTS = ("disk replaced", "journal damaged", "table restored", "table deleted")


async def strike(fault, brokers, client, backup, victim):
    """Raises TimeoutError if the brokers do not recover by themselves."""
    victims = BROKERS if fault.startswith("table") else victim
    former = {"", *(client.table.nodes[name].id for name in victims)}
    for name in victims:
        brokers.kill(name)
    if fault == "disk replaced":
        shutil.rmtree(brokers.directory / victim)
    elif fault == "journal damaged":
        with max((brokers.directory / victim).glob("log/*.segment")).open("r+b") as file:
            file.seek(150)
            file.write(b"damaged")
    else:
        await _replace_table(brokers.url, encode_partitions(backup) if fault == "table restored" else None)
    for name in victims:
        brokers.start(name)
    async with asyncio.timeout(RECOVERY_S_MAX):
        while any(
            name not in client.table.nodes or client.table.nodes[name].id in former for name in victims
        ):
            await asyncio.sleep(0.05)
    await until_calm(client)


async def _replace_table(url, value):
    async with incumbent.connect(url) as cluster:
        engine, ask = cluster.engine, context_of(cluster).ask
        while (cell := await ask(partial(engine.read_cell, "message-log", PARTITIONS_CELL))).value != value:
            write = CellWrite(PARTITIONS_CELL, value, cell.version)
            with suppress(VersionConflict):
                await ask(partial(engine.write_cells, "message-log", [write], None))
