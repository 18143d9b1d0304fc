"""The engine in memory keeps the protocol of all engines."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest

from incumbent.engines.api import Engine
from incumbent.testing import CHECKS, Check, run_check
from incumbent.testing.memory import MemoryEngine


class ServiceInMemory:
    ttl_s = 20.0  # skipped by `pass_time`, and longer than any stall of a busy machine
    ttl_long_s = 3000.0
    expiry_late_max_s = 20.0
    patience_s = 5.0

    def __init__(self) -> None:
        self.engine = MemoryEngine()

    async def client(self) -> Engine:
        return self.engine.client()

    def now_s(self) -> float:
        return self.engine.now_ns() / 1e9

    async def pass_time(self, seconds: float) -> None:
        self.engine.pass_time(seconds)

    async def restart(self) -> bool:
        return False

    async def kill(self, client: Engine) -> bool:
        await client.close()
        return True


class HarnessInMemory:
    @asynccontextmanager
    async def service(self) -> AsyncIterator[ServiceInMemory]:
        service = ServiceInMemory()
        yield service
        service.engine.close()


@pytest.mark.parametrize("check", CHECKS, ids=lambda check: check.__name__)
async def test_the_engine_in_memory_conforms(check: Check) -> None:
    assert await run_check(check, HarnessInMemory()) in (None, "this service cannot be restarted")
