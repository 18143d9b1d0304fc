"""The password of an engine's user: given in the URL, or read from ``password_file`` for every new connection."""

from __future__ import annotations

from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from incumbent.engines.url import EngineUrl
from incumbent.errors import InvalidInput
from incumbent.system.textfile import read_text
from incumbent.text import get_logger

logger: Final = get_logger(__name__)
PASSWORD_FILE_BYTES_MAX: Final = 16 * 1024
"""Large enough for the signed tokens that cloud providers use as passwords."""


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


def read_password(file: str) -> str:
    """Return the file's only line. Spaces are part of the password. Raises InvalidInput(field="password_file")."""
    password = read_text("password_file", file, bytes_max=PASSWORD_FILE_BYTES_MAX).strip("\n")
    if not password:
        raise InvalidInput("password_file", f"{file} is empty", "write the password into it")
    if "\n" in password:
        raise InvalidInput("password_file", f"{file} has several lines", "keep only the password in it")
    return password
