"""How COMMAND learns its fencing token: a variable, and a file that is replaced in one step."""

import errno
import stat
from contextlib import suppress
from pathlib import Path
from typing import Final
lazy import tempfile

from incumbent.errors import InvalidInput
from incumbent.system.atomic_file import write_atomically
from incumbent.system.linux import fcntl, os

TOKEN_FILE: Final = "INCUMBENT_TOKEN_FILE"  # noqa: S105  - a variable's name


class TokenFile:
    """A token in the environment grows old in processes that outlive a term. The file always has the last one."""

    def __init__(self, given: str | None) -> None:
        """None: a file in a directory of its own, which `close` removes, or the watchdog of a dead supervisor. Raises InvalidInput."""
        self._lock: int | None = None
        try:
            self.own = None if given else Path(tempfile.mkdtemp(prefix="incumbent-"))
        except OSError as error:  # as in a container whose disk is read-only
            raise InvalidInput(
                "--token-file",
                f"is required, because no temporary directory could be created: {error.strerror}",
                "specify a writable file, or set TMPDIR",
            ) from error
        self.path = Path(given or "").absolute() if self.own is None else self.own / "token"
        try:  # fail now, not weeks later when this host has to take over
            self._keep_directory()
            if self.path.is_dir():
                raise self._unwritable(os.strerror(errno.EISDIR))
            tempfile.TemporaryFile(dir=self.path.parent).close()
        except OSError as error:
            self.close()
            raise self._unwritable(error.strerror) from error

    def write(self, token: int) -> None:
        """Replace the file atomically. Raises InvalidInput if that fails; COMMAND must not start then."""
        beside = self.path.with_name(f".{self.path.name}.{os.getpid()}")
        try:
            self._keep_directory()
            write_atomically(self.path, b"%d\n" % token, durable=False, unfinished=beside)
            if self.own is not None:
                self.path.chmod(0o644)  # whatever the umask is, for the same reason as the directory
        except OSError as error:
            raise self._unwritable(error.strerror) from error

    def close(self) -> None:
        self._unlock()
        if self.own is not None:
            remove(self.own)

    def _keep_directory(self) -> None:
        """Recreate the directory if a cleaner removed it, and lock it, which makes systemd-tmpfiles skip it."""
        if self.own is None:
            return
        self.own.mkdir(0o700, parents=True, exist_ok=True)
        self._unlock()
        self._lock = _open_own(self.own)
        os.fchmod(self._lock, 0o755)  # COMMAND may change its user, and a token is no secret
        with suppress(OSError):
            fcntl.flock(self._lock, fcntl.LOCK_SH | fcntl.LOCK_NB)

    def _unlock(self) -> None:
        if self._lock is not None:
            os.close(self._lock)
            self._lock = None

    def _unwritable(self, reason: str | None) -> InvalidInput:
        return InvalidInput(
            "--token-file",
            f"{self.path} cannot be written: {reason}",
            "use a file in a writable directory with free space",
        )


def remove(directory: Path) -> None:
    """Remove a directory that a TokenFile made."""
    with suppress(OSError):
        os.close(_open_own(directory))
        for file in directory.iterdir():
            file.unlink()
        directory.rmdir()


def _open_own(directory: Path) -> int:
    """Once a cleaner has removed the directory, any user can put something else in its place."""
    fd: int = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
    status = os.fstat(fd)
    # Some network file systems change the owner, so it counts only in a shared directory such as /tmp.
    if status.st_uid != os.geteuid() and directory.parent.stat().st_mode & stat.S_ISVTX:
        os.close(fd)
        raise PermissionError(errno.EPERM, "its directory belongs to another user")
    return fd
