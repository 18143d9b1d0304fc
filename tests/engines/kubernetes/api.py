"""The API server that the engine's tests stand on: the strict fake in this process, or with INCUMBENT_TEST_KUBERNETES=1.37 real ones.

INCUMBENT_TEST_KUBERNETES_SERVERS=2 puts two of them behind one address. A test that uses what only the fake has is skipped there.
"""

import asyncio
import atexit
import os
import tempfile
from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager
from functools import cache
from pathlib import Path
from typing import Any, Final, Never

import pytest

from incumbent.testing.kubernetes import KubernetesFake
from tests.servers.apiservers import ADMIN, VERBS, ApiServers, api_servers, user
from tests.servers.kubernetes import FAKE, VERSION

SERVERS: Final = int(os.environ.get("INCUMBENT_TEST_KUBERNETES_SERVERS", "1"))


def _only_the_fake(self: RealApi) -> Never:
    pytest.skip("needs a switch that only the fake has")


class RealApi:
    """As much of `KubernetesFake` as there is on real servers."""

    faults: Any = property(_only_the_fake)
    requests: Any = property(_only_the_fake)
    store: Any = property(_only_the_fake)

    def __init__(self, servers: ApiServers) -> None:
        self._servers = servers
        self._token = ADMIN
        self._forbidden: set[str] = set()
        self._where = ["default"]
        self._tell()

    @property
    def url(self) -> str:
        return self._servers.url

    @property
    def ca(self) -> Path:
        return self._servers.ca

    @property
    def token(self) -> str:
        return self._token

    @token.setter
    def token(self, token: str) -> None:
        self._token = token
        self._tell()

    @property
    def forbidden(self) -> set[str]:
        return self._forbidden

    @forbidden.setter
    def forbidden(self, verbs: set[str]) -> None:
        self._forbidden = verbs
        self._tell()

    def allow(self, namespace: str) -> None:
        """Give the tested user a Role there, too."""
        self._where.append(namespace)
        self._tell()

    def _tell(self) -> None:
        verbs = [verb for verb in VERBS if verb not in self._forbidden]
        users = [{**user("tested", *verbs, namespace=where), "token": self._token} for where in self._where]
        self._servers.is_cluster(users=users)

    def kubeconfig(self, path: Path, *, namespace: str = "default") -> Path:
        return self._servers.kubeconfig(path, token=self._token, namespace=namespace)

    def compact(self) -> None:
        self._servers.compact()

    async def stop(self) -> None:
        await asyncio.to_thread(self._servers.close)

    async def start(self) -> None:
        await asyncio.to_thread(self._servers.restart)


@cache
def _servers() -> ApiServers:
    """One for all tests of this process."""
    stack = ExitStack()
    atexit.register(stack.close)
    directory = stack.enter_context(tempfile.TemporaryDirectory(prefix="incumbent-api-"))
    return stack.enter_context(api_servers(Path(directory), SERVERS))


@asynccontextmanager
async def api_server() -> AsyncIterator[KubernetesFake | RealApi]:
    """Without any Lease."""
    if VERSION == FAKE:
        async with KubernetesFake() as fake:
            yield fake
        return
    servers = await asyncio.to_thread(_servers)
    if not servers.processes:
        await asyncio.to_thread(servers.restart)
    api = RealApi(servers)
    await asyncio.to_thread(servers.empty)
    yield api
