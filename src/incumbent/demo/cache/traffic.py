"""Clients that read and write all the time, and what they saw."""

import time
from collections.abc import Iterable
from random import Random
from typing import Final

from incumbent.check.models import UNKNOWN, Operation
from incumbent.demo.cache.client import CacheClient
from incumbent.demo.cache.judge import ABSENT_VALUE, STORED, AskedOfCache
from incumbent.errors import OutcomeUnknown
from incumbent.system.unmocked import sleep

KEYS: Final = 400
WRITES: Final = 0.1
PAUSE_S: Final = 0.004


class CacheTraffic:
    def __init__(self, addresses: Iterable[str]) -> None:
        self._addresses = tuple(addresses)
        self.history: list[Operation] = []
        self.pause_s = PAUSE_S  # the longest between two requests of a client
        self.begin_count()

    def begin_count(self) -> None:
        """Count anew, for the next line of the report."""
        self.reads = self.hits = 0
        self.longest_wait_s = 0.0

    async def play(self, name: str, rng: Random) -> None:
        """One client. Some keys are more popular than others."""
        client, number = CacheClient(self._addresses), 0
        try:
            while True:
                number += 1
                key = f"key-{int(KEYS * rng.random() ** 2)}"
                if rng.random() < WRITES:
                    await self._write(client, name, key, f"{name}-{number}")
                else:
                    await self._read(client, name, key)
                await sleep(self.pause_s * rng.random())
        finally:
            client.close()

    async def _read(self, client: CacheClient, name: str, key: str) -> None:
        called_ns = time.monotonic_ns()
        answer = await client.get(key)
        output = ABSENT_VALUE if answer.value is None else answer.value
        self._saw(name, called_ns, AskedOfCache(key), output)
        self.reads += 1
        self.hits += answer.hit

    async def _write(self, client: CacheClient, name: str, key: str, value: str) -> None:
        called_ns = time.monotonic_ns()
        output: object = UNKNOWN
        try:
            await client.put(key, value)
            output = STORED
        except OutcomeUnknown:
            pass  # a user would ask before writing again
        finally:  # also when this client ends meanwhile
            self._saw(name, called_ns, AskedOfCache(key, value), output)

    def _saw(self, name: str, called_ns: int, asked: AskedOfCache, output: object) -> None:
        ended_ns = time.monotonic_ns()
        self.history.append(Operation(name, called_ns, ended_ns, asked, output))
        self.longest_wait_s = max(self.longest_wait_s, (ended_ns - called_ns) / 1e9)
