"""Checks for `incumbent doctor` that the nodes or Sentinels in a URL all lead to one primary.

A former primary that still accepts writes shares its data and a replication ID with its successor, so only run IDs count.
"""

import re
from dataclasses import replace
from typing import Final

from incumbent.engines.comparison import ServerComparison, Signs
from incumbent.engines.examination import Finding
from incumbent.engines.redis.pool import RedisPool
from incumbent.engines.redis.scripts import Script
from incumbent.engines.redis.settings import RedisSettings
from incumbent.errors import Unsupported
from incumbent.net.address import Address, show_address

FIX: Final = "list only the nodes of one Redis Cluster, or the Sentinels of one primary, and make a former primary a replica"
_IDENTIFY: Final = Script(
    """
local info = redis.pcall('INFO')
return {'- 1 0 0 0 0 0 0', type(info) == 'string' and info or ''}
""",
    (),
    alone=True,
)
_RUN_ID: Final = re.compile(rb"^run_id:(\w+)", re.MULTILINE)


async def compare_servers(settings: RedisSettings) -> list[Finding]:
    """Changes nothing."""
    addresses = {show_address(address): address for address in settings.addresses}
    if len(addresses) < 2:
        return []
    comparison = ServerComparison()
    signs = await comparison.ask(addresses, lambda name: _identify(_with_only(settings, addresses[name])))
    return comparison.findings(signs, FIX)


async def _identify(settings: RedisSettings) -> Signs:
    """Return the run ID of the primary that has the elections."""
    pool = RedisPool(settings, 1)
    try:
        _, (info,) = await pool.run(_IDENTIFY, reads=True)
    finally:
        await pool.close()
    signs = set(_RUN_ID.findall(info))
    if not signs:
        raise Unsupported("scripts cannot run INFO; grant +info")
    return signs


def _with_only(settings: RedisSettings, address: Address) -> RedisSettings:
    sentinel = None if settings.sentinel is None else replace(settings.sentinel, addresses=(address,))
    host, port = address
    return replace(settings, addresses=(address,), host=host, port=port, sentinel=sentinel)
