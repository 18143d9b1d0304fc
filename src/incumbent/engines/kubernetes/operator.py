"""Raise the incarnation of a namespace, which an operator does after the cluster's etcd was restored from a backup."""

import asyncio
from typing import Final

from incumbent.engines.kubernetes import parse
from incumbent.engines.kubernetes.access import open_access
from incumbent.engines.kubernetes.client import ApiServer, Conflict, Exists, Leases
from incumbent.engines.kubernetes.leases import COMMON, IN, INCARNATION, KIND, NUMBER, changed, new_lease
from incumbent.engines.kubernetes.snapshot import number_of
from incumbent.errors import EngineUnavailable, Unsupported
from incumbent.ids import TOKEN_INCARNATION_MAX
from incumbent.system.unmocked import sleep

PAUSE_S: Final = 0.02
ATTEMPTS_MAX: Final = 20


async def bump(url: str) -> int:
    """Raise the incarnation by one for all elections of the namespace, and return it. Members that joined before no longer lead.
    Those that join later have higher tokens than all before.

    Raises InvalidInput, EngineUnavailable, NotAllowed, and OutcomeUnknown when it may have been raised. Raising it twice is
    harmless.
    """
    settings, timeout_s = parse(url)
    server = ApiServer(open_access(settings))
    try:
        leases = server.until(asyncio.get_running_loop().time() + timeout_s)
        for _ in range(ATTEMPTS_MAX):
            try:
                return await _bump(leases)
            except Conflict, Exists:
                await sleep(PAUSE_S)
        raise EngineUnavailable("other clients changed the incarnation during each attempt")
    finally:
        await server.close()


async def _bump(leases: Leases) -> int:
    lease = await leases.find(INCARNATION)
    number = number_of(lease) + 1
    if number > TOKEN_INCARNATION_MAX:
        raise Unsupported(f"the incarnation is {number - 1}, the highest that fits in a fencing token")
    marks = {NUMBER: str(number)}
    if lease is None:
        await leases.create(new_lease(INCARNATION, {IN: COMMON, KIND: "incarnation"}, marks, {}))
    else:
        await leases.update(changed(lease, annotations=marks))
    return number
