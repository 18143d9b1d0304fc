"""The one place where server processes are started.

Test servers have no passwords, so they may listen only on loopback or on a link that the test has created.
"""

import struct
import subprocess
import sys
import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from ipaddress import IPv4Address, IPv4Network, IPv6Address, ip_address
from pathlib import Path
from typing import Any, Final

from tests.servers import family, janitor

Address = tuple[IPv4Address | IPv6Address, int]

LINKS: Final = set[IPv4Network]()
"""The networks that `cable` and `spaces` have created in this process and not yet removed."""
LISTEN: Final = "0A"
HAS_PROC: Final = sys.platform == "linux"


class Exposed(AssertionError):
    """A server listened on an address that other machines could reach."""


class ServerProcess(subprocess.Popen[Any]):
    """A server that does not outlive the test process. Call `check_listeners` as soon as it is ready."""

    def __init__(self, command: Sequence[str | Path], **options: Any) -> None:
        janitor.start()
        self._user = options.get("user")
        self._since = time.time()
        self._cancel: janitor.Cancel | None = None
        super().__init__(command, **options)
        self._cancel = janitor.kill_at_exit(self.pid, self._since)

    def listeners(self) -> list[Address]:
        """The TCP addresses on which the server and its descendants listen. Empty without /proc."""
        found = list[Address]()
        if HAS_PROC and self.poll() is None:
            files = {file for pid in family.family(self.pid) for file in self._open_files(pid)}
            for table in ("tcp", "tcp6"):
                # These are the tables of the server's own network namespace.
                with (
                    suppress(FileNotFoundError, ProcessLookupError),
                    Path(f"/proc/{self.pid}/net/{table}").open() as rows,
                ):
                    found += [address for inode, address in listening(rows) if f"socket:[{inode}]" in files]
        return found

    def check_listeners(self) -> None:
        """Kill the server and raise Exposed if it listens anywhere but on loopback or the test's own links."""
        if exposed := [f"{host} port {port}" for host, port in self.listeners() if not is_private(host)]:
            self.kill_family()
            raise Exposed(
                f"A test server listened on {', '.join(exposed)}, and was killed. "
                f"Bind it to loopback or to the test's own link: {self.args!r}"
            )

    def kill_family(self) -> None:
        """Kill the server and all its descendants at the same moment, and wait for the server."""
        if self.poll() is None:
            for pid in family.kill(self.pid):
                janitor.remove_segments(pid, self._since)
        self.wait()

    def poll(self) -> int | None:
        if (status := super().poll()) is not None:
            self._clean_up()
        return status

    def wait(self, timeout: float | None = None) -> int:
        status = super().wait(timeout)
        self._clean_up()
        return status

    def _clean_up(self) -> None:
        cancel, self._cancel = self._cancel, None
        if cancel is not None:
            janitor.remove_segments(self.pid, self._since)
            cancel()

    def _open_files(self, pid: int) -> list[str]:
        directory, files = Path(f"/proc/{pid}/fd"), list[str]()
        try:
            for link in directory.iterdir():
                with suppress(FileNotFoundError):
                    files.append(str(link.readlink()))
        except FileNotFoundError, ProcessLookupError:
            pass
        except PermissionError:  # root in a container usually can't inspect another user's processes
            command = ["find", directory, "-printf", r"%l\n"]
            return subprocess.run(
                command,
                cwd="/",
                user=self._user,
                group=self._user,
                capture_output=True,
                text=True,
                check=False,
            ).stdout.splitlines()
        return files


def listening(table: Iterable[str]) -> Iterator[tuple[int, Address]]:
    """The inode and address of each listening socket in the lines of /proc/net/tcp or /proc/net/tcp6."""
    rows = map(str.split, table)
    next(rows, None)
    for row in rows:
        if row[3] != LISTEN:
            return  # the kernel lists all listeners first, and the connections can be many
        digits, port = row[1].split(":")
        words = [int(digits[at : at + 8], 16) for at in range(0, len(digits), 8)]
        host = ip_address(struct.pack(f"={len(words)}I", *words))
        yield int(row[9]), (getattr(host, "ipv4_mapped", None) or host, int(port, 16))


def is_private(host: IPv4Address | IPv6Address) -> bool:
    return host.is_loopback or any(host in link for link in tuple(LINKS))
