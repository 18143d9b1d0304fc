"""Checks for `incumbent doctor` that the voters in a URL are one cluster.

Every node's hello lists the voters with which its cluster was formed. Their IDs include their disks, so the list identifies the
cluster even if another one has the same names.
"""

from collections.abc import Sequence
from typing import Final

from incumbent.engines.cluster.remote import greet
from incumbent.engines.comparison import ServerComparison, Signs
from incumbent.engines.examination import Finding
from incumbent.net.address import Address, show_address
from incumbent.net.tls import Tls

ANY_CLUSTER: Final = ""
FIX: Final = "list only the voters of one cluster"


async def compare_servers(seeds: Sequence[Address], tls: Tls | None) -> list[Finding]:
    """Sends no secret, because a seed may belong to another cluster."""
    addresses = {show_address(seed): seed for seed in seeds}
    if len(addresses) < 2:
        return []

    async def identify(name: str) -> Signs:
        hello = await greet(ANY_CLUSTER, tls, addresses[name])
        return {(hello.cluster, hello.voters)}

    comparison = ServerComparison()
    return comparison.findings(await comparison.ask(addresses, identify), FIX)
