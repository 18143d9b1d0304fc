"""The retry loop and the cached client that the built-in engines' enders share."""

from abc import ABC, abstractmethod
from typing import ClassVar

from incumbent.engines.api import Ref
from incumbent.errors import EngineUnavailable, OutcomeUnknown, Overloaded
from incumbent.system.unmocked import sleep


class BaseEnder[R, C](ABC):
    """An `Ender` for references of type R. It keeps one client of type C, for the server of the last reference."""

    retry_pause_s: ClassVar[float] = 0.05
    may_have_ended: ClassVar[tuple[type[Exception], ...]] = (OutcomeUnknown,)
    """Errors that are retried, and after which `end` returns True even if it finds the session ended."""
    retried: ClassVar[tuple[type[Exception], ...]] = (EngineUnavailable, Overloaded, OutcomeUnknown)
    """The other errors that are retried. The rest are raised."""

    def __init__(self) -> None:
        self._client: C | None = None
        self._server: object = None

    async def prepare(self, ref: Ref) -> None:
        """Connect now, so that `end` is quick. Raises EngineUnavailable, NotAllowed, InvalidInput."""
        reference = self._parse(ref)
        await self._warm_up(await self._client_for(reference), reference)

    async def end(self, ref: Ref) -> bool:
        """End the session, and return False if it had already ended. Retries forever: the caller sets a timeout."""
        reference = self._parse(ref)
        client = await self._client_for(reference)
        perhaps_ended = False
        while True:
            for _ in range(self._attempts_per_round(client)):
                try:
                    return await self._end_once(client, reference) or perhaps_ended
                except self.may_have_ended:
                    perhaps_ended = True
                except self.retried:
                    pass
            await sleep(self.retry_pause_s)

    def server_of(self, ref: Ref) -> object:
        """Return a value that is equal for all sessions that one ender can end at the same time. Raises InvalidInput."""
        return self._server_of(self._parse(ref))

    async def close(self) -> None:
        client, self._client = self._client, None
        if client is not None:
            await self._close(client)

    async def _client_for(self, reference: R) -> C:
        server = self._server_of(reference)
        if self._client is None or self._server != server:
            await self.close()
            self._client, self._server = self._open(reference), server
        return self._client

    def _attempts_per_round(self, _client: C, /) -> int:
        """How many attempts to make without a pause."""
        return 1

    @abstractmethod
    def _parse(self, ref: Ref) -> R: ...

    @abstractmethod
    def _server_of(self, reference: R) -> object:
        """A value that is equal for all references that can share a client."""

    @abstractmethod
    def _open(self, reference: R) -> C:
        """Create a client, which connects when it is first used."""

    @abstractmethod
    async def _warm_up(self, client: C, reference: R, /) -> None:
        """Connect without touching the session."""

    @abstractmethod
    async def _end_once(self, client: C, reference: R, /) -> bool:
        """Make one attempt, with a timeout. Return False if the session had already ended."""

    @abstractmethod
    async def _close(self, client: C, /) -> None: ...
