"""Finds the primary through Redis Sentinel, and closes the connections to a former primary."""

import asyncio
from contextlib import suppress
from contextvars import Context
from dataclasses import replace
from functools import partial
from typing import Final

from incumbent.engines.password import Password
from incumbent.engines.redis.connection import RedisConnection
from incumbent.engines.redis.settings import RedisSettings
from incumbent.engines.redis.wire import ErrorReply
from incumbent.errors import EngineUnavailable, IncumbentError, InvalidInput, NotAllowed, OutcomeUnknown
from incumbent.net.address import Address, show_address
from incumbent.net.pool import ConnectionPool
from incumbent.system.response_timeout import ResponseTimeout
from incumbent.system.tasks import start_task
from incumbent.system.unmocked import sleep
from incumbent.text import get_logger

logger: Final = get_logger(__name__)
FOLLOW_EVERY_S: Final = 1.0
"""How often to ask the Sentinels again. After a failover the former primary may keep accepting writes for a long time."""
STRAGGLERS_S: Final = 0.25
"""How long to wait for the other Sentinels after the first has answered."""
REUSED_TIMEOUT_S: Final = 0.5
"""How long a Sentinel may take on a connection that was idle, before a new one is tried. A balancer may have forgotten it."""


class Sentinels:
    """Asks all Sentinels in the URL, and believes the one with the newest configuration. Call `close` at the end."""

    def __init__(self, settings: RedisSettings) -> None:
        assert settings.sentinel is not None
        self._settings, self._sentinel = settings, settings.sentinel
        self._pools = {
            address: ConnectionPool[RedisConnection](
                partial(self._open_sentinel, address),
                is_usable=lambda link: link.is_idle,
                close=RedisConnection.close,
                idle_max=1,
            )
            for address in self._sentinel.addresses
        }
        self._primary: Address | None = None
        self.epoch = 0  # of the configuration that named it; each failover raises it
        self._links: set[RedisConnection] = set()  # to the primary
        self._follower: asyncio.Task[None] | None = None
        self._closed = False

    async def connect(self, _moved_to: Address | None = None, /) -> RedisConnection:
        """Open a connection to the primary, whatever a redirection says. Raises EngineUnavailable, NotAllowed, InvalidInput."""
        for pool in self._pools.values():
            pool.clear()  # whatever broke the caller's last connection may have broken these too
        link = RedisConnection(self._settings, *await self._find_primary())
        await link.open()
        try:
            with suppress(ErrorReply):  # ROLE is an optional right: a replica also refuses the first write
                if (await link.ask("ROLE"))[0] != b"master":
                    raise EngineUnavailable(f"{show_address(link.address)} is not the primary at the moment")
            if self._closed:
                raise EngineUnavailable("this engine is closed")
        except BaseException as error:
            link.close()
            if isinstance(error, OutcomeUnknown):
                raise EngineUnavailable(str(error)) from error
            raise
        self._links.add(link)
        if self._follower is None or self._follower.done():
            self._follower = start_task(self._follow(), name="incumbent-sentinels", context=Context())
        return link

    async def close(self) -> None:
        self._closed = True
        for pool in self._pools.values():
            pool.close()
        if self._follower is not None:
            self._follower.cancel()
            await asyncio.gather(self._follower, return_exceptions=True)

    async def _follow(self) -> None:
        is_failing = False
        while self._links:
            await sleep(FOLLOW_EVERY_S)
            try:
                await self._find_primary()
                is_failing = False
            except IncumbentError as error:
                if not is_failing:
                    logger.warning("a failover cannot be detected at the moment: %s", error)
                is_failing = True
            self._links = {link for link in self._links if link.is_open}
        for pool in self._pools.values():
            pool.clear()

    async def _find_primary(self) -> Address:
        asking = [start_task(self._ask(address)) for address in self._pools]
        try:
            pending = set(asking)
            while pending and not any(task.done() and not task.exception() for task in asking):
                _, pending = await asyncio.wait(pending, return_when=asyncio.FIRST_COMPLETED)
            if pending:
                await asyncio.wait(pending, timeout=STRAGGLERS_S)
        finally:
            for task in asking:
                task.cancel()
            outcomes = await asyncio.gather(*asking, return_exceptions=True)
        answers = [outcome for outcome in outcomes if isinstance(outcome, tuple)]
        if not answers:
            raise self._failure([outcome for outcome in outcomes if isinstance(outcome, BaseException)])
        epoch, primary = max(answers, key=lambda answer: answer[0])
        # Perhaps only outdated Sentinels answered. But epochs also start again when Sentinels are set up again.
        is_outdated = epoch < self.epoch and len(answers) < len(outcomes)
        if is_outdated and any(link.is_open and link.address == self._primary for link in self._links):
            assert self._primary is not None
            return self._primary
        self.epoch = epoch
        if self._primary not in (None, primary):
            logger.warning("%s: the primary is now %s", self._settings.shown, show_address(primary))
        self._primary = primary
        for link in self._links:
            if link.address != primary:
                link.close()
        return primary

    def _failure(self, errors: list[BaseException]) -> BaseException:
        # Once the primary was found, an unknown name means that the Sentinels are being set up again.
        if self._primary is None and all(isinstance(error, InvalidInput) for error in errors):
            return errors[0]
        kind = NotAllowed if any(isinstance(error, NotAllowed) for error in errors) else EngineUnavailable
        shown = self._settings.shown
        reasons = (
            f"{show_address(address)}: {str(error).removeprefix(f'{shown}: ')}"
            for address, error in zip(self._pools, errors, strict=True)
        )
        return kind(f"{shown}: no Sentinel reported a primary: {'; '.join(reasons)}")

    async def _ask(self, address: Address) -> tuple[int, Address]:
        """Return the epoch of this Sentinel's configuration, and its primary."""
        if (link := self._pools[address].take_idle()) is not None:
            with suppress(TimeoutError, OutcomeUnknown, NotAllowed):
                async with ResponseTimeout(REUSED_TIMEOUT_S):
                    return await self._ask_on(link)
        return await self._ask_on(await self._open_sentinel(address))

    async def _ask_on(self, link: RedisConnection) -> tuple[int, Address]:
        name = self._sentinel.master_name
        try:
            state = await link.ask("SENTINEL", "MASTER", name)
            # During a failover, only this command already gives the address that belongs to the new epoch.
            host, port = await link.ask("SENTINEL", "GET-MASTER-ADDR-BY-NAME", name)
            answer = int(state[state.index(b"config-epoch") + 1]), (host.decode(), int(port))
        except BaseException as error:
            link.close()
            if isinstance(error, ErrorReply):
                raise _refusal(error, name) from error
            raise
        self._pools[link.address].give_back(link)
        return answer

    async def _open_sentinel(self, address: Address) -> RedisConnection:
        settings, sentinel = self._settings, self._sentinel
        as_sentinel = replace(settings, user=sentinel.user, login=sentinel.login, database=0)
        link = RedisConnection(as_sentinel, *address)
        await link.open()
        if link.needs_login and sentinel.login == Password() and settings.login != Password():
            link.close()  # many installations have one password for Redis and for the Sentinels
            link = RedisConnection(replace(settings, database=0), *address)
            try:
                await link.open()
            except NotAllowed as error:
                raise NotAllowed(f"{error}; set sentinel_password to the Sentinels' password") from error
        return link


def _refusal(error: ErrorReply, name: str) -> IncumbentError:
    if error.code == "NOAUTH":
        return NotAllowed(f"{error}; set sentinel_password to the Sentinels' password")
    if error.code == "NOPERM":
        return NotAllowed(f"{error}; grant +sentinel|master +sentinel|get-master-addr-by-name")
    if error.text.startswith("No such master"):
        return InvalidInput(
            "master_name", f"the Sentinel does not know {name!r}", "use a name that SENTINEL MASTERS lists"
        )
    if error.text.startswith("unknown command"):
        return InvalidInput(
            "url",
            "the host is not a Sentinel",
            "list the Sentinels (usually on port 26379), or remove master_name",
        )
    return EngineUnavailable(str(error))
