"""What a replica and its clients use of their machine: a disk and connections. A simulation gives another one."""

import sys
from collections.abc import Callable, Iterable
from inspect import getfile
from pathlib import Path
from typing import Protocol
from zlib import crc32

from incumbent.net.address import Address
from incumbent.net.listener import StreamListener
from incumbent.net.security import ConnectionSecurity
from incumbent.net.tls import TlsFiles
from incumbent.recipes.log.aside import put_aside
from incumbent.recipes.log.journal import Journal
from incumbent.recipes.standby.streams import FrameStream
from incumbent.system.threads import in_thread


class ReplicaListener(Protocol):
    """Takes connections until it is closed."""

    def introduced(self, stream: FrameStream) -> None:
        """This connection is a replica's or a client's, and keeps its place."""
        ...

    def ended(self, stream: FrameStream) -> None: ...

    async def close(self) -> None:
        """Ends all connections. What was sent before still leaves."""
        ...


class StandbyHost:
    """The disk and network that a replica or client uses. Only simulations need to replace it."""

    _uses_files = False  # stays so if a subclass replaces `open_journal`

    def __init__(
        self, tls: TlsFiles | None = None, node_names: Iterable[str] = (), *, is_node: bool = False
    ) -> None:
        self.security = ConnectionSecurity(tls, node_names, is_node=is_node)

    async def open_journal(self, directory: Path, name: str, node: str) -> Journal:
        """Open or create the journal of the standby `name` on this `node`."""
        self._uses_files = True
        return await Journal.open(directory, name, node)

    async def put_aside(self, directory: Path) -> None:
        """Move a replica's files out of the way without deleting them, so that it can start empty."""
        await in_thread(put_aside, directory)

    def stop_snapshot_path(self, directory: Path) -> Path | None:
        """Return where a cancelled replica saves its state, or None if its journal is not in real files."""
        return directory / "stop.snapshot" if self._uses_files else None

    def listen(self, address: Address, make: Callable[[], FrameStream]) -> ReplicaListener:
        """Accept connections on `address`, and call `make` for the stream of each one. Raises OSError."""
        return StreamListener(address, self.security.tls, make)

    async def dial(self, stream: FrameStream, address: Address) -> None:
        """Connect `stream` to the replica at `address`. Raises OSError."""
        await self.security.dial(stream, address)

    async def check_closed(self, stream: FrameStream, address: Address) -> None:
        """Raise an error if mismatched TLS settings explain why the peer closed `stream`."""
        await self.security.check_closed(stream, address)


def code_checksum(machine: type) -> int:
    """The CRC-32 of a class's name, and of the files that define it and its bases. 0 if one can't be read."""
    libraries = {"incumbent", *sys.stdlib_module_names}  # an upgrade of these is not a change of the program
    bases = [one for one in machine.__mro__ if one.__module__.partition(".")[0] not in libraries]
    try:
        return crc32(b"".join(one.__name__.encode() + Path(getfile(one)).read_bytes() for one in bases))
    except OSError, TypeError:
        return 0
