"""Checks for `incumbent doctor` that the servers in a URL are one ensemble.

An ensemble has no ID, and four-letter words may be disabled. So each server opens a session, and the others try to continue it, as
a renewal would. A deposed leader may miss a new session, but its own is older and so is known to the others.
"""

import asyncio
import secrets
from typing import Final

from incumbent.engines.comparison import ServerComparison, Signs
from incumbent.engines.examination import Finding
from incumbent.engines.zookeeper import wire
from incumbent.engines.zookeeper.session_connection import SessionConnection, attach
from incumbent.engines.zookeeper.settings import ZooKeeperSettings
from incumbent.errors import OutcomeUnknown, SessionGone, Unsupported
from incumbent.net.address import Address, show_address

SESSION_MS: Final = 20_000
"""Outlasts the comparison, unless the server shortens it. A session that could not be ended has no nodes, and expires."""
FIX: Final = "list only the servers of one ensemble, and check their server.N settings"


class _TrialSession:
    """An empty session, which one server opens and any server can try to continue."""

    def __init__(self, settings: ZooKeeperSettings, address: Address) -> None:
        self._settings = settings
        self._address = address
        self._grant = wire.SessionGrant(SESSION_MS, 0, wire.NOBODY)
        self._in_use = asyncio.Lock()  # a server closes the session's other connections

    async def open(self) -> None:
        connection = await self._attach(self._address)
        self._grant = connection.attached
        # With local sessions, the ensemble only learns of one that tries to create an ephemeral node.
        nowhere = f"/incumbent-doctor-{secrets.token_hex(8)}/node"
        try:
            (response,) = await connection.ask(wire.create(nowhere, b"", sequential=False, owned=False))
        finally:
            connection.close()
        if isinstance(response, OutcomeUnknown):
            raise response
        if response.error != wire.NO_NODE:
            raise Unsupported(f"it rejected a trial session with the error {response.error}")

    async def is_known_to(self, address: Address) -> bool:
        async with self._in_use:
            try:
                connection = await self._attach(address)
            except SessionGone:
                return False
            connection.close()
            return True

    async def end(self) -> None:
        connection = await self._attach(self._address)
        connection.end()

    async def _attach(self, address: Address) -> SessionConnection:
        return await attach(self._settings, address, SESSION_MS, self._grant.session, self._grant.password)


async def compare_servers(settings: ZooKeeperSettings) -> list[Finding]:
    """Opens a session on each server, and ends it."""
    addresses = {show_address(address): address for address in settings.hosts}
    if len(addresses) < 2:
        return []
    sessions = {name: _TrialSession(settings, address) for name, address in addresses.items()}

    async def known_sessions(name: str) -> Signs:
        known = {each for each in opened if await sessions[each].is_known_to(addresses[name])}
        if name not in known:
            raise SessionGone("its trial session expired during the comparison")
        return known

    comparison = ServerComparison()
    opened = await comparison.ask(sessions, lambda name: sessions[name].open())
    findings = comparison.findings(await comparison.ask(opened, known_sessions), FIX)
    await comparison.ask(opened, lambda name: sessions[name].end())
    return findings
