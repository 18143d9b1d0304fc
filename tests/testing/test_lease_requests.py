"""The fake of the Lease API gives the real one's answers. With INCUMBENT_TEST_KUBERNETES=1.37 the same list is held to that one."""

import ssl
from collections.abc import AsyncIterator
from typing import Any

import aiohttp
import pytest

from incumbent.testing.kubernetes import KubernetesFake
from tests.engines.kubernetes.api import RealApi, api_server
from tests.testing.lease_requests import REQUESTS, Ask


@pytest.fixture
async def api() -> AsyncIterator[KubernetesFake | RealApi]:
    async with api_server() as api:
        if isinstance(api, KubernetesFake):
            api.store.namespaces = {"default"}
        else:
            api.allow("nowhere")
        yield api


async def test_every_request_is_answered_as_by_the_real_one(api: KubernetesFake | RealApi) -> None:
    tls: Any = True if isinstance(api, KubernetesFake) else ssl.create_default_context(cafile=api.ca)
    headers = {"Authorization": f"Bearer {api.token}"}
    saved: dict[str, Any] = {}
    wrong: list[str] = []
    async with aiohttp.ClientSession(
        api.url, headers=headers, connector=aiohttp.TCPConnector(ssl=tls)
    ) as http:
        for ask in REQUESTS:
            body = ask.body(saved) if callable(ask.body) else ask.body
            async with http.request(ask.method, ask.path, json=body) as reply:
                answer = await reply.json()
            if ask.save:
                saved[ask.save] = answer
            if not _is_as_told(ask, reply.status, answer, saved):
                wrong.append(f"{ask.what}: {reply.status} {str(answer)[:300]}")
    assert wrong == []


def _is_as_told(ask: Ask, status: int, answer: Any, saved: dict[str, Any]) -> bool:
    if status != ask.code:
        return False
    if status >= 400:
        return answer["kind"] == "Status" and answer.get("reason", "") == ask.reason
    return bool(ask.holds(answer, saved))
