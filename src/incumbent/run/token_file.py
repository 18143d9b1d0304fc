"""How COMMAND learns its fencing token: a variable, and a file that is replaced in one step."""

from __future__ import annotations

import os
import tempfile
from contextlib import suppress
from pathlib import Path
from typing import Final

from incumbent.errors import InvalidInput

TOKEN_FILE: Final = "INCUMBENT_TOKEN_FILE"  # noqa: S105  - a variable's name


class TokenFile:
    """A token in the environment grows old in processes that outlive a term. The file always has the last one."""

    def __init__(self, given: str | None) -> None:
        """None: a file in a directory of its own, which `close` removes, or the watchdog of a dead supervisor. Raises InvalidInput."""
        try:
            self.own = None if given else Path(tempfile.mkdtemp(prefix="incumbent-"))
        except OSError as error:  # as in a container whose disk is read-only
            raise InvalidInput(
                "--token-file",
                f"is needed: {error.strerror}",
                "name a file that can be written, or set TMPDIR",
            ) from error
        self.path = Path(given).absolute() if given else self._own_file()

    def _own_file(self) -> Path:
        assert self.own is not None
        self.own.chmod(0o755)  # COMMAND may change its user, and a token is no secret
        return self.own / "token"

    def write(self, token: int) -> None:
        """Replace the file. Raises InvalidInput if that fails: then the old content is still there, and COMMAND must not start."""
        beside = self.path.with_name(f".{self.path.name}.{os.getpid()}")
        try:
            beside.write_text(f"{token}\n")
            beside.replace(self.path)
        except OSError as error:
            with suppress(OSError):
                beside.unlink()
            raise InvalidInput(
                "--token-file",
                f"{self.path} cannot be written: {error.strerror}",
                "name a file on a disk with room",
            ) from error

    def close(self) -> None:
        if self.own is not None:
            remove(self.own)


def remove(directory: Path) -> None:
    """Remove a directory that a TokenFile made."""
    with suppress(OSError):
        for file in directory.iterdir():
            file.unlink()
        directory.rmdir()
