"""An API server, and engines on it whose clock the test moves."""

import asyncio
import secrets
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from incumbent.engines.api import Claimed, Member, Session, Waiting
from incumbent.engines.kubernetes.access import open_access
from incumbent.engines.kubernetes.client import ApiServer, Leases
from incumbent.engines.kubernetes.engine import KubernetesEngine
from incumbent.engines.kubernetes.settings import KubernetesSettings
from incumbent.testing.kubernetes import KubernetesFake
from tests.engines.go_candidate import GoCandidate
from tests.engines.kubernetes.api import api_server

TTL_S = 10.0


class Clock:
    """Stands still until it is moved."""

    def __init__(self) -> None:
        self.time_ns = 1_000_000_000_000

    def now_ns(self) -> int:
        return self.time_ns

    def now_s(self) -> float:
        return self.time_ns / 1e9

    def move(self, seconds: float) -> None:
        self.time_ns += round(seconds * 1e9)


class KubernetesLab:
    def __init__(self, api: Any, path: Path) -> None:
        self.api = api  # a KubernetesFake, or as much of it as real servers have
        self.clock = Clock()
        self.settings = KubernetesSettings(str(api.kubeconfig(path / "kubeconfig")), "", "default")
        self.url = f"kubernetes://default?kubeconfig={self.settings.kubeconfig}"
        self.server = ApiServer(open_access(self.settings))  # for looking, and for foreign candidates
        self._engines: list[KubernetesEngine] = []

    async def engine(self, *, timeout_s: float = 5.0) -> KubernetesEngine:
        server = ApiServer(open_access(self.settings))
        engine = KubernetesEngine(server, self.settings, call_timeout_s=timeout_s, clock=self.clock)
        await engine._informer.start()
        self.closes(engine)
        return engine

    def closes(self, engine: KubernetesEngine) -> None:
        self._engines.append(engine)

    @property
    def is_fake(self) -> bool:
        return isinstance(self.api, KubernetesFake)

    def go(self, name: str = "e", *, identity: str = "go-1", duration_s: int = 15) -> GoCandidate:
        return GoCandidate(self.server, name, identity, self.clock.now_s, duration_s)

    @property
    def leases(self) -> Leases:
        return self.server.until(asyncio.get_running_loop().time() + 5.0)

    async def close(self) -> None:
        for engine in self._engines:
            await engine.close()
        await self.server.close()


@asynccontextmanager
async def kubernetes_lab(path: Path) -> AsyncIterator[KubernetesLab]:
    async with api_server() as api:
        lab = KubernetesLab(api, path)
        try:
            yield lab
        finally:
            if lab.is_fake:
                api.faults.clear()
            await lab.close()
            if not lab.is_fake:
                await _let_tls_close()


async def _let_tls_close() -> None:
    """asyncio closes a connection that is cancelled just after its handshake gracefully, which needs the server's
    response. A connection that nobody closes still causes a ResourceWarning."""
    transports = asyncio.get_running_loop()._transports
    for _ in range(50):
        if all(transport.get_protocol() is None for transport in list(transports.values())):
            return
        await asyncio.sleep(0.01)


async def joined(engine: KubernetesEngine, group: str = "e", ttl: float = TTL_S) -> tuple[Session, Member]:
    session = await engine.open_session(ttl, secrets.token_hex(16))
    return session, await engine.join(session, group, secrets.token_hex(16), b"")


async def leading(engine: KubernetesEngine, group: str = "e", ttl: float = TTL_S) -> tuple[Session, Claimed]:
    session, member = await joined(engine, group, ttl)
    return session, await claimed(engine, member)


async def claimed(engine: KubernetesEngine, member: Member) -> Claimed:
    answer = await engine.claim(member)
    assert isinstance(answer, Claimed), answer
    return answer


async def waits(engine: KubernetesEngine, member: Member) -> Waiting:
    answer = await engine.claim(member)
    assert isinstance(answer, Waiting), answer
    return answer
