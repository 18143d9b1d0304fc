"""Servers that refuse to run as root: they get another user, and a directory that is theirs."""

import os
import shutil
import stat
import subprocess
import sysconfig
import tempfile
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import Final

from tests.servers import janitor
from tests.servers.packages import NotAvailable, conda
from tests.servers.process import ServerProcess

NOBODY: Final = 65534
"""The user and the group without rights, on every Linux."""


class Home:
    """A directory outside of pytest's, which only root may enter when root runs the tests."""

    def __init__(self, name: str) -> None:
        self.path = Path(tempfile.mkdtemp(prefix=f"incumbent-{name}-"))
        self._cancel_removal = janitor.run_at_exit("rm", "-rf", self.path)
        self._user: int | None = None
        if os.geteuid() == 0:
            self._user = NOBODY
            try:
                os.chown(self.path, NOBODY, NOBODY)
            except OSError as error:
                self.remove()
                raise NotAvailable(
                    f"{name} can't run as root, and there is no other user: {error}"
                ) from error
            if not _is_open(self.path.parent):
                self.remove()
                raise NotAvailable(
                    f"{name} can't run as root: set TMPDIR to a directory that all users can enter"
                )

    def write(self, name: str, text: str) -> Path:
        """A file that the server may read, and others may not."""
        path = self.path / name
        path.write_text(text)
        path.chmod(0o600)
        if self._user is not None:
            os.chown(path, NOBODY, NOBODY)
        return path

    def run(self, command: Sequence[str], environment: Mapping[str, str], timeout_s: float) -> None:
        """To its end. Raises CalledProcessError with what it said."""
        done = subprocess.run(
            command, cwd=self.path, env=self._environment(environment), timeout=timeout_s, check=False,
            stdout=subprocess.PIPE, stderr=subprocess.STDOUT, user=self._user, group=self._user,
            extra_groups=None if self._user is None else [],
        )  # fmt: skip
        if done.returncode:
            error = subprocess.CalledProcessError(done.returncode, command, done.stdout)
            error.add_note(done.stdout.decode(errors="replace")[-2000:])
            raise error

    def start(self, command: Sequence[str], environment: Mapping[str, str], log: str) -> ServerProcess:
        with (self.path / log).open("ab") as file:
            return ServerProcess(
                command, cwd=self.path, env=self._environment(environment), stdin=subprocess.DEVNULL,
                stdout=file, stderr=file, user=self._user, group=self._user,
                extra_groups=None if self._user is None else [],
            )  # fmt: skip

    def remove(self) -> None:
        shutil.rmtree(self.path, ignore_errors=True)
        self._cancel_removal()

    def _environment(self, added: Mapping[str, str]) -> dict[str, str]:
        return {"PATH": os.environ.get("PATH", ""), "HOME": str(self.path), "LC_ALL": "C", **added}


@cache
def reachable(tree: Path) -> Path:
    """`tree`, or a copy of it if the server's user can't enter it, as under /root. The copy is removed at exit."""
    if os.geteuid() != 0 or _is_open(tree):
        return tree
    copy = Home("programs").path / tree.name
    shutil.copytree(tree, copy, symlinks=True, copy_function=_link_or_copy)
    for directory, _, _ in os.walk(copy):
        Path(directory).chmod(0o755)
    return copy


def python() -> str:
    """An interpreter of the tests' version that every user can run. The tests' own may be under /root."""
    return str(reachable(conda("python", sysconfig.get_python_version()).parent) / "bin" / "python")


def _is_open(directory: Path) -> bool:
    """Whether every user can enter the directory."""
    paths = {directory, *directory.parents, *directory.resolve().parents}
    return all(path.stat().st_mode & stat.S_IXOTH for path in paths)


def _link_or_copy(source: str, target: str) -> None:
    if Path(source).stat().st_mode & stat.S_IROTH:
        with suppress(OSError):  # the copy may be on another file system
            os.link(source, target)
            return
    shutil.copyfile(source, target)
    Path(target).chmod(0o755)
