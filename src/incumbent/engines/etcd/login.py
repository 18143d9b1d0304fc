"""Log in to an etcd, and again when the token has expired."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final

from incumbent.engines.etcd.refusals import EtcdRefusal, Json, RefusalReason, reason_of
from incumbent.engines.etcd.settings import EtcdSettings
from incumbent.engines.password import Password
from incumbent.errors import EngineUnavailable, NotAllowed, OutcomeUnknown
from incumbent.system.response_timeout import ResponseTimeout
from incumbent.system.tasks import start_task
from incumbent.text import get_logger

LOGIN_S_MAX: Final = 30.0
"""How long a login may take. A member checks passwords one after the other, each for 0.1 s or more, and does not stop when the client
gives up. So a login is waited for: repeating it would make the queue longer."""
ALIVE_S_MAX: Final = 1.0
"""How long a member may take for an easy question, which is asked before the login to find out whether it answers at all."""
logger: Final = get_logger("incumbent")


class Login:
    """`post` sends a request to the present endpoint, with a time limit in seconds, and changes to the next one when it fails."""

    def __init__(self, settings: EtcdSettings, post: Callable[[str, Json, float], Awaitable[Json]]) -> None:
        self._settings = settings
        self._post = post
        given = settings.password
        self.password = Password(given) if isinstance(given, str) else Password(file=given.path)
        # None: not logged in. Empty: the URL has no login, or this etcd asks for none.
        self._token = None if settings.user else ""
        self._asking: asyncio.Task[str] | None = None

    async def token(self, timeout_s: float) -> str:
        """The token for requests. When the time is up, the login goes on, and the next caller waits for the same one.

        Raises EngineUnavailable, NotAllowed when user or password are wrong, EtcdRefusal for other refusals.
        """
        if self._token is not None:
            return self._token
        if self._asking is None:
            self._asking = start_task(self.password.log_in(self._log_in), name="incumbent-etcd-login")
            self._asking.add_done_callback(self._on_answer)
        try:
            async with ResponseTimeout(timeout_s):
                return await asyncio.shield(self._asking)
        except TimeoutError as error:
            raise EngineUnavailable(
                f"{self._settings} took longer than {timeout_s:.1f} s to log in"
            ) from error

    def forget(self, token: str | None = None) -> None:
        """Log in again before the next request. With `token`: unless there has been a new one since."""
        if self._settings.user and token in (None, self._token):
            self._token = None

    async def close(self) -> None:
        if self._asking is not None:
            self._asking.cancel()
            await asyncio.gather(self._asking, return_exceptions=True)

    def _on_answer(self, asking: asyncio.Task[str]) -> None:
        self._asking = None
        if not asking.cancelled() and asking.exception() is None:
            self._token = asking.result()

    async def _log_in(self) -> str:
        """Try each endpoint once."""
        trouble: Exception | None = None
        for _ in self._settings.endpoints:
            try:
                return await self._log_in_once()
            except (EngineUnavailable, OutcomeUnknown) as error:  # an unused token is harmless
                trouble = error
        raise EngineUnavailable(f"could not log in: {trouble}") from trouble

    async def _log_in_once(self) -> str:
        with suppress(EtcdRefusal):  # a refusal shows as well that the member answers
            await self._post("/v3/maintenance/status", {}, ALIVE_S_MAX)
        body = {"name": self._settings.user, "password": self.password.current()}
        try:
            told = await self._post("/v3/auth/authenticate", body, LOGIN_S_MAX)
        except EtcdRefusal as refusal:
            match reason_of(refusal):
                case RefusalReason.NO_LOGINS:
                    logger.warning(
                        "%s has authentication disabled, so the credentials in the URL have no effect",
                        self._settings,
                    )
                    return ""
                case RefusalReason.DENIED:
                    raise NotAllowed(
                        f"{self._settings} rejected the credentials: {refusal.words}"
                    ) from refusal
                case (
                    RefusalReason.NAMED_CERTIFICATE
                    | RefusalReason.HOST_UNKNOWN
                    | RefusalReason.INVALID
                    | RefusalReason.UNSERVED
                ):
                    raise
                case _:
                    raise EngineUnavailable(refusal.words) from refusal
        token = told.get("token")
        if not isinstance(token, str):
            raise EngineUnavailable("etcd's response to the login contained no token")
        return token
