"""Checks for `incumbent doctor` that the endpoints in a URL are one etcd.

Cluster IDs cannot show that: they are a hash of the peer URLs, so all etcds with the default settings have the same one. Instead,
each endpoint grants a lease, and the others look it up. A deposed leader may miss a new lease, but its own is older and so is
known to the others.
"""

import secrets
from contextlib import AsyncExitStack
from typing import Final

from msgspec.structs import replace

from incumbent.engines.comparison import RESPONSE_TIMEOUT_S, ServerComparison, Signs
from incumbent.engines.etcd.gateway import ATTEMPT_S_MAX, Gateway
from incumbent.engines.etcd.history import EtcdHistory
from incumbent.engines.etcd.layout import lease_for
from incumbent.engines.etcd.settings import EtcdSettings
from incumbent.engines.etcd.store import EtcdStore
from incumbent.engines.examination import Finding
from incumbent.net.address import show_address

LEASE_TTL_S: Final = round(4 * RESPONSE_TIMEOUT_S)
"""Outlasts the comparison. A lease that could not be revoked has no keys, and expires."""
FIX: Final = "list only the members of one etcd, and check their --initial-cluster settings"


async def compare_servers(settings: EtcdSettings) -> list[Finding]:
    """Grants a lease on each endpoint, and revokes it."""
    endpoints = {show_address(endpoint): endpoint for endpoint in settings.endpoints}
    if len(endpoints) < 2:
        return []
    stores: dict[str, EtcdStore] = {}
    leases = {name: lease_for(secrets.token_hex(16), 0) for name in endpoints}

    async def grant(name: str) -> None:
        await stores[name].grant(leases[name], LEASE_TTL_S, timeout=ATTEMPT_S_MAX)

    async def known_leases(name: str) -> Signs:
        return {each for each in granted if await stores[name].granted(leases[each], timeout=ATTEMPT_S_MAX)}

    async def revoke(name: str) -> None:
        await stores[name].revoke(leases[name], timeout=ATTEMPT_S_MAX)

    async with AsyncExitStack() as stack:
        for name, endpoint in endpoints.items():
            gateway = Gateway(replace(settings, endpoints=(endpoint,)), EtcdHistory())
            stack.push_async_callback(gateway.close)
            stores[name] = EtcdStore(gateway)
        comparison = ServerComparison()
        granted = await comparison.ask(endpoints, grant)
        findings = comparison.findings(await comparison.ask(granted, known_leases), FIX)
        await comparison.ask(granted, revoke)
    return findings
