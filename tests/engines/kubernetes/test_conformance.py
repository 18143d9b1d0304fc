"""The engine on Kubernetes passes the suite, on the strict fake of the Lease API, or on real API servers."""

import asyncio
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from incumbent.engines.api import Engine
from incumbent.engines.kubernetes import connect
from incumbent.testing import CHECKS, Check, run_check
from incumbent.testing.kubernetes import KubernetesFake
from tests.engines.kubernetes.api import RealApi, api_server


class KubernetesService:
    ttl_s = 0.5
    ttl_long_s = 600.0
    expiry_late_max_s = 0.6  # an observer that comes late waits for the whole duration
    patience_s = 5.0

    def __init__(self, api: KubernetesFake | RealApi, url: str) -> None:
        self._api = api
        self._url = url

    async def client(self) -> Engine:
        return await connect(self._url)

    def now_s(self) -> float:
        return time.monotonic()

    async def pass_time(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    async def restart(self) -> bool:
        await self._api.stop()
        await self._api.start()
        return True

    async def kill(self, client: Engine) -> bool:
        await client.close()  # to the server it is the same; test_processes.py kills real ones
        return True


class KubernetesHarness:
    def __init__(self, path: Path) -> None:
        self._path = path

    @asynccontextmanager
    async def service(self) -> AsyncIterator[KubernetesService]:
        async with api_server() as api:
            if isinstance(api, KubernetesFake):
                # A replica that lags must not matter: nothing may be read from a watch cache.
                api.store.replica_lag = 50
            url = f"kubernetes://default?kubeconfig={api.kubeconfig(self._path / 'kubeconfig')}"
            yield KubernetesService(api, url)


@pytest.mark.slow
@pytest.mark.parametrize("check", CHECKS, ids=lambda check: check.__name__)
async def test_the_kubernetes_engine_conforms(check: Check, tmp_path: Path) -> None:
    skipped = await run_check(check, KubernetesHarness(tmp_path))
    if skipped:
        pytest.skip(skipped)


class HarnessWithTimes:
    """Always on the fake, because no API server that the tests can start has such versions."""

    def __init__(self, path: Path) -> None:
        self._path = path

    @asynccontextmanager
    async def service(self) -> AsyncIterator[KubernetesService]:
        async with KubernetesFake() as api:
            api.store.versions_are_times = True
            api.store.replica_lag = 50
            url = f"kubernetes://default?kubeconfig={api.kubeconfig(self._path / 'kubeconfig')}"
            yield KubernetesService(api, url)


@pytest.mark.long
@pytest.mark.parametrize("check", CHECKS, ids=lambda check: check.__name__)
async def test_it_conforms_with_versions_of_19_digits(check: Check, tmp_path: Path) -> None:
    skipped = await run_check(check, HarnessWithTimes(tmp_path))
    if skipped:
        pytest.skip(skipped)
