"""A connection to a Redis server after the login, and the translation of the server's errors."""

import asyncio
import re
import ssl
from ipaddress import ip_address
from typing import Any, Final

from incumbent.engines.redis.rights import IN_SCRIPTS, recommended
from incumbent.engines.redis.settings import RedisSettings
from incumbent.engines.redis.wire import ErrorReply, Wire, Word, connect, connect_to_socket
from incumbent.errors import (
    EngineUnavailable,
    IncumbentError,
    InvalidInput,
    NotAllowed,
    OutcomeUnknown,
    Overloaded,
    Unsupported,
)
from incumbent.system.response_timeout import ResponseTimeout

LOST: Final = (OSError, ValueError)
"""A failed connection, a timeout, an answer that is not RESP."""
_REFUSED: Final = ("NOAUTH", "WRONGPASS", "NOPERM")
_REFUSED_IN_SCRIPT: Final = (
    "ACL failure in script",
    "The user executing the script can't",  # before Redis 7.2
)
"""In a script, a missing right has no error code of its own: these texts tell."""
_NOT_IN_SCRIPTS: Final = re.compile(
    r"command is not allowed from script|Unknown (\w+ )?command called from|Invalid command passed to"
)
_UNAVAILABLE_COMMAND: Final = ("ERR", "NOPERM", "unsupported")  # the last is from earlier versions of Envoy
CLOSES_MAX: Final = 2
"""A command counts as unavailable after it has closed this many connections in a row. One could be a coincidence."""


class RedisConnection:
    """Several calls may use it at once. It closes itself if the server stops answering them."""

    def __init__(self, settings: RedisSettings, host: str, port: int) -> None:
        self._settings = settings
        self.address = (host, port)
        self.needs_login = False  # whether the server refused the first command for lack of one
        self.is_shared = False  # by two pools, so the other may be awaiting a response
        self._wire = Wire()

    async def open(self) -> None:
        """Raises EngineUnavailable, NotAllowed, InvalidInput."""
        await self._settings.login.log_in(self._open)

    async def _open(self) -> None:
        settings = self._settings
        try:
            async with ResponseTimeout(settings.timeout_s):
                self._wire = await self._dial()
                await self._log_in()
        except ErrorReply as error:
            self.close()
            raise EngineUnavailable(f"{settings.shown}: {error}") from error
        except LOST as error:
            self.close()
            raise EngineUnavailable(self._lost(error)) from error
        except BaseException:
            self.close()
            raise

    async def _dial(self) -> Wire:
        settings = self._settings
        if settings.socket_path is not None and self.address in settings.addresses:
            return await connect_to_socket(settings.socket_path, settings.timeout_s)
        return await connect(
            *self.address, settings.context(), settings.timeout_s, _aliases(settings, self.address)
        )

    async def _log_in(self) -> None:
        settings, ask = self._settings, self._wire.ask
        password = settings.login.current()
        try:
            # A server with too many clients refuses the first command, so that must be a command that changes nothing. Other errors
            # have codes of their own, and come again with the next command.
            await ask("PING")
        except ErrorReply as error:
            if error.code == "ERR":
                raise
            self.needs_login = error.code == "NOAUTH"
        if settings.user is not None or password is not None:
            user = () if settings.user is None else (settings.user,)
            try:
                await ask("AUTH", *user, password or "")
            except ErrorReply as error:  # a server without AUTH quotes the arguments
                raise NotAllowed(f"{settings.shown}: {str(error).partition(', with args')[0]}") from None
        if settings.database:
            try:
                await ask("SELECT", settings.database)
            except ErrorReply as error:
                if error.code != "ERR":
                    raise translated(error, settings) from error
                problem = f"the server has no database {settings.database}: {error.text}"
                raise InvalidInput(
                    "url", problem, "use another database (a Redis Cluster only has database 0)"
                ) from error

    async def ask(self, *words: Word) -> Any:
        """Send one command. Raises ErrorReply when the server answers with an error, OutcomeUnknown without an answer."""
        try:
            return await self._wire.ask(*words)
        except LOST as error:
            self.close()
            raise OutcomeUnknown(self._lost(error)) from error

    async def ask_optional(self, *words: Word) -> Any:
        """Send a command that changes no data. Returns None if the server, the user or a proxy lacks it.

        twemproxy closes the connection instead of responding. It is then opened again. Raises what `open` raises.
        """
        for _ in range(CLOSES_MAX):
            try:
                return await self.ask(*words)
            except ErrorReply as error:
                if error.code in _UNAVAILABLE_COMMAND:
                    return None
                raise translated(error, self._settings) from error
            except OutcomeUnknown as error:
                if not isinstance(error.__cause__, ConnectionResetError):
                    raise EngineUnavailable(str(error)) from error
            await self.open()
        return None

    def send(self, *words: Word) -> None:
        self._wire.send(*words)

    async def hear(self, timeout_s: float) -> Any:
        """The next message from the server. None: there was none in that time. Raises EngineUnavailable."""
        try:
            async with asyncio.timeout(timeout_s):
                return await self._wire.hear()
        except TimeoutError:
            return None
        except LOST as error:
            raise EngineUnavailable(self._lost(error)) from error

    @property
    def is_idle(self) -> bool:
        """Whether the connection is open and no answer is outstanding, unless it is shared."""
        return self._wire.is_open if self.is_shared else self._wire.is_idle

    @property
    def is_open(self) -> bool:
        return self._wire.is_open

    def close(self) -> None:
        self._wire.close()

    def _lost(self, error: Exception) -> str:
        if isinstance(error, ssl.SSLCertVerificationError):
            fix = "check the host name, and specify the server's CA with tls_ca=, or skip verification with tls_verify=0"
            return f"{self._settings.shown}: {error}; {fix}"
        silent = isinstance(error, TimeoutError) and not error.args
        return (
            f"{self._settings.shown}: {f'no response in {self._settings.timeout_s} s' if silent else error}"
        )


def _aliases(settings: RedisSettings, address: tuple[str, int]) -> list[str]:
    """Redirections and Sentinels report IP addresses, but a certificate is often only for the hosts in the URL."""
    try:
        ip_address(address[0])
    except ValueError:
        return []
    return (
        [] if address in settings.addresses else list(dict.fromkeys(host for host, _ in settings.addresses))
    )


def translated(error: ErrorReply, settings: RedisSettings) -> IncumbentError:
    """The error of this package for a refused command or script.

    A server that cannot write now (full disk, too few replicas, a moving slot) refuses a script's first write, so nothing was done.
    An unknown error code counts as such a state, which may pass.
    """
    words = f"{settings.shown}: {error}"
    if error.code in _REFUSED or any(text in error.text for text in _REFUSED_IN_SCRIPT):
        return NotAllowed(f"{words}; grant the user these permissions: {recommended(settings)}")
    if error.code == "OOM":
        return Overloaded(f"the server's memory is full: {words}")
    if error.code not in ("ERR", "upstream"):  # Envoy reports a lost response as "upstream failure"
        return EngineUnavailable(words)
    if error.text.startswith("unknown command"):
        return Unsupported(f"{words}; the engine needs Lua scripts")
    if "accessing undeclared key" in error.text:
        return Unsupported(
            f"{words}; the engine's scripts need keys that they don't declare, so start Dragonfly with "
            "--default_lua_flags=allow-undeclared-keys, or use Redis or Valkey"
        )
    if _NOT_IN_SCRIPTS.search(error.text):
        return Unsupported(f"{words}; use a server whose scripts can call {', '.join(IN_SCRIPTS).upper()}")
    return OutcomeUnknown(words)  # a script may have failed halfway, and Redis does not roll back
