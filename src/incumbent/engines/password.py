"""The password of an engine's user: given in the URL, or taken from a file or a function for every new connection.

1. `registry.resolve` keeps the argument ``password=`` in `ResolvedUrl.password_function`, without calling it.
2. `registry.connect` creates a `PasswordFunction` for the engine, waits for its first result, and passes it to the engine's
   ``read_settings``. Without a function, that uses `Password.from_url`.
3. The engine opens each connection inside `Password.log_in`, which calls the function again, and sends `Password.current`.
   etcd does this for each login after the first. ZooKeeper doesn't wait for the function: see its ``current_login``.

The guardian is another process, so it can read a file but can't call a function. It gets the password in a session's reference.
"""

import re
import time
from collections.abc import Awaitable, Callable
from concurrent.futures import Future
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final
from urllib.parse import quote

from incumbent.engines.reference import URL_BYTES_MAX
from incumbent.engines.url import EngineUrl
from incumbent.errors import EngineUnavailable, InvalidInput, NotAllowed
from incumbent.net.resolver import POLL_S, SLOW_S
from incumbent.system import callbacks
from incumbent.system.textfile import read_text
from incumbent.system.threads import DaemonExecutor
from incumbent.system.unmocked import sleep
from incumbent.text import get_logger

logger: Final = get_logger(__name__)
PASSWORD_FILE_BYTES_MAX: Final = 16 * 1024
"""Large enough for the signed tokens that cloud providers use as passwords."""
CALL_S_MAX: Final = 30.0
"""After this time, a password function that hangs is called again, on one of THREADS_MAX threads."""
THREADS_MAX: Final = 16
_threads: Final = DaemonExecutor(THREADS_MAX, "incumbent-password")


@dataclass(slots=True, unsafe_hash=True)
class Password:
    """Has either a fixed `text` or a `file`, or neither if there is no password."""

    text: str | None = field(default=None, repr=False)
    file: str | None = None
    _last_read: str | None = field(default=None, init=False, repr=False, compare=False)
    _last_problem: str = field(default="", init=False, repr=False, compare=False)

    @classmethod
    def from_url(cls, url: EngineUrl, text: str | None, option: str = "password_file") -> Password:
        """`text` is the password in the URL, if any. Doesn't open the file. Raises InvalidInput."""
        file = url.options.get(option)
        if file is None:
            return cls(text)
        if not file:
            raise InvalidInput(option, "is empty", "specify the file that contains the password")
        if text is not None:
            raise InvalidInput(option, "the URL also contains a password", "remove one of them")
        return cls(None, str(Path(file).absolute()))  # the program may change its directory later

    @classmethod
    def with_user(cls, url: EngineUrl, password_function: PasswordFunction | None) -> Password:
        """For servers that need both a user and a password, or neither. Raises InvalidInput."""
        password = password_function or cls.from_url(url, url.password)
        if (url.user is None) != (password == cls()):
            fix = f"use {url.scheme}://user:password@host or user@host?password_file=FILE, or omit both"
            raise InvalidInput("url", "contains only one of user name and password", fix)
        return password

    def current(self) -> str | None:
        """Return the password for a new connection or login. Raises InvalidInput until the file has been read once.

        After that, an unusable file is logged and the previous password is returned: the file may be half written.
        """
        if self.file is None:
            return self.text
        try:
            self._last_read, self._last_problem = read_password(self.file), ""
        except InvalidInput as error:
            if self._last_read is None:
                raise
            if error.problem != self._last_problem:
                logger.warning("using the previous password: %s", error)
            self._last_problem = error.problem
        return self._last_read

    async def log_in[T](self, connect: Callable[[], Awaitable[T]]) -> T:
        """Call `connect`, which uses `current` and raises NotAllowed if the server rejects that."""
        return await connect()


class PasswordFunction(Password):
    """`text` is the latest result. Callers poll, because callbacks would pile up on a call that hangs."""

    def __init__(self, function: Callable[[], str]) -> None:
        super().__init__("")
        self.function = function
        self._began_s = 0.0
        self._rejected = self.text
        self._call: Future[None] | None = None

    def start(self, every_s: float = 0.0) -> Future[None]:
        """Start a call in another thread, unless one is running or began less than `every_s` ago."""
        now_s = time.monotonic()
        if self._call is None or now_s >= self._began_s + (every_s if self._call.done() else CALL_S_MAX):
            if self._call is not None:
                self._call.cancel()  # if it is still queued
            self._call, self._began_s = _threads.submit(self._run), now_s
        return self._call

    async def refresh(self, within_s: float = CALL_S_MAX) -> None:
        """Raises EngineUnavailable if the function fails or is slow, and InvalidInput for a wrong first result."""
        call, end_s = self.start(), time.monotonic() + within_s
        while not call.done() or call.cancelled():
            if time.monotonic() > end_s:
                raise EngineUnavailable(f"the password function did not return within {within_s:g} s")
            await sleep(POLL_S)
        call.result()

    async def log_in[T](self, connect: Callable[[], Awaitable[T]]) -> T:
        """While the function is slow or fails, use its previous result until the server rejects that."""
        try:
            await self.refresh(SLOW_S)
        except EngineUnavailable:
            if (previous := self.text) != self._rejected:
                with suppress(NotAllowed):
                    return await connect()
                self._rejected = previous
            await self.refresh()
        return await connect()

    def _run(self) -> None:
        try:
            result: object = callbacks.call("password", self.function)
            if not isinstance(result, str) or not result or "\0" in result:  # libpq would drop the host
                fix = "return a non-empty str without NUL characters"
                raise InvalidInput("password", "the function returned no text", fix)
        except BaseException as error:  # a SystemExit would stop the event loop that renews the leases
            if isinstance(error, InvalidInput) and not self.text:
                raise  # later, a permanent error would end terms although the previous password works
            problem = f"the password function raised {type(error).__name__}: {error}"
            if problem != self._last_problem:
                logger.warning("%s", problem)
            self._last_problem = problem
            raise EngineUnavailable(problem) from error
        self.text, self._last_problem = str(result), ""


def replace_password(url: EngineUrl, password_function: PasswordFunction) -> EngineUrl:
    """Remove the URL's own password. The guardian connects with `text`, so that gets the function's result if it fits.

    Raises InvalidInput if an option also specifies a password.
    """
    if other := url.options.keys() & {"password", "password_file"}:
        raise InvalidInput("password", f"the URL also has the option {min(other)}", "remove one of them")
    before_login, after_login = re.split(r"(?<=://)(?:[^/?]*@)?", url.text, maxsplit=1)
    user = quote(url.user or "", safe="")
    password = quote(password_function.text or "", safe="")
    text = f"{before_login}{user}:{password}@{after_login}"
    if len(text.encode()) > URL_BYTES_MAX:
        text = f"{before_login}{user}@{after_login}"
    return replace(url, password=None, text=text)


def read_password(file: str) -> str:
    """Return the file's only line. Spaces are part of the password. Raises InvalidInput(field="password_file")."""
    password = read_text("password_file", file, bytes_max=PASSWORD_FILE_BYTES_MAX).strip("\n")
    if not password:
        raise InvalidInput("password_file", f"{file} is empty", "write the password into it")
    if "\n" in password:
        raise InvalidInput("password_file", f"{file} has several lines", "keep only the password in it")
    return password


# Pickles contain the module, names and fields of the two classes below.


class UrlText(str):  # noqa: SLOT000  - a str can't have slots
    """The result of Django's ``engine_url()`` if the password can change. Only `registry.resolve` reads the function.

    Programs pass that string to ``connect()`` or an integration, and rely on it to follow their backend's passwords.
    """

    password_function: Callable[[], str]


@dataclass(frozen=True, slots=True, repr=False)
class FunctionUrl(EngineUrl):
    """The form in which `ResolvedUrl` pickles its parsed URL and its password function. No engine receives one."""

    source: PasswordFunction = field(kw_only=True)

    @classmethod
    def pack(cls, url: EngineUrl, source: PasswordFunction) -> FunctionUrl:
        return cls(
            url.scheme, url.hosts, url.path, url.options, url.user, url.password, url.text, source=source
        )

    def unpack(self) -> tuple[EngineUrl, PasswordFunction]:
        url = EngineUrl(self.scheme, self.hosts, self.path, self.options, self.user, self.password, self.text)
        return url, self.source
