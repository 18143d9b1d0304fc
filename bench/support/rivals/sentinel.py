"""Redis with one replica and three Sentinels: how long after the primary's death the other one takes writes."""

import asyncio
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Final

from tests.net.ports import free_addresses
from tests.servers.process import ServerProcess
from tests.servers.redis import PRIMARY, REPLICA, Redis, RedisError, program, redis

from bench.support.report import case

DOWN_AFTER_MS: Final = 1000
"""Redis's own default is 30,000. Lower ones take a busy primary for a dead one."""
SENTINELS: Final = ("s1", "s2", "s3")
TIMEOUT_S: Final = 60.0
SETTLE_S: Final = 4.0
"""A second after a switch, the Sentinels may consider the new primary down. They would fail back if the old one were up."""


class SentinelFailover:
    def __init__(self, server: Redis) -> None:
        self._server = server
        self._primary = PRIMARY

    async def measure(self, trials: int) -> dict[str, Any]:
        """One case of a report."""
        name = f"Redis and Sentinel, down-after {DOWN_AFTER_MS} ms: primary killed -> writes"
        return case(name, [await self._fail_over() for _ in range(trials)])

    async def _fail_over(self) -> float:
        """Kill the primary, wait until the replica takes a write, and start the old one again, which Sentinel makes a replica."""
        dead = self._primary
        self._primary = REPLICA if dead == PRIMARY else PRIMARY
        self._server.kill(dead)
        killed = time.monotonic()
        await self._until(lambda: self._server.ask("SET", "key", "value", name=self._primary))
        took_ms = (time.monotonic() - killed) * 1000
        await asyncio.sleep(SETTLE_S)
        self._server.start(dead)
        await self._until(lambda: self._follows(dead))
        return took_ms

    def _follows(self, name: str) -> None:
        if b"master_link_status:up" not in self._server.ask("INFO", "replication", name=name):
            raise RedisError("not yet a replica")

    async def _until(self, works: object) -> None:
        assert callable(works)
        async with asyncio.timeout(TIMEOUT_S):
            while True:
                with suppress(OSError, RedisError):
                    works()
                    return
                await asyncio.sleep(0.001)


@contextmanager
def sentinels(directory: Path) -> Iterator[SentinelFailover]:
    """All of them running, and each Sentinel knows the two others."""
    binary, libraries = program()
    with redis(directory, replica=True) as server:
        host, port = server.addresses[PRIMARY]
        processes = []
        try:
            for name, (own, own_port) in free_addresses(*SENTINELS).items():
                config = directory / f"{name}.conf"
                config.write_text(
                    f"bind {own}\nport {own_port}\nsentinel monitor cache {host} {port} 2\n"
                    f"sentinel down-after-milliseconds cache {DOWN_AFTER_MS}\nsentinel failover-timeout cache 3000\n"
                )
                command = [str(binary), str(config), "--sentinel"]
                with (directory / f"{name}.log").open("ab") as log:
                    processes.append(
                        ServerProcess(command, stdout=log, stderr=log, env={"LD_LIBRARY_PATH": libraries})
                    )
            time.sleep(5)  # they greet each other every 2 s, and ask for replicas every 10 s
            for process in processes:
                process.check_listeners()
            yield SentinelFailover(server)
        finally:
            for process in processes:
                process.kill()
                process.wait()
