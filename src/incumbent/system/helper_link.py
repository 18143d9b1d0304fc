"""The connection between a process and its helper, for event loops on both sides.

It is the helper's standard input and output. Windows cannot wait for those pipes, so there the input only carries
one end of a socket pair.
"""

import asyncio
import os
import socket
import subprocess
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final, Protocol

from incumbent.system import linux


class ByteChannel(Protocol):
    """A non-blocking socket or pipe."""

    def fileno(self) -> int: ...
    def recv(self, size: int, /) -> bytes: ...
    def send(self, data: bytes, /) -> int: ...


class PipeEnd:
    def __init__(self, fd: int) -> None:
        linux.os.set_blocking(fd, False)
        self._fd = fd

    def fileno(self) -> int:
        return self._fd

    def recv(self, size: int) -> bytes:
        return os.read(self._fd, size)

    def send(self, data: bytes) -> int:
        return os.write(self._fd, data)


Transports = tuple[asyncio.BaseTransport, asyncio.WriteTransport]

if sys.platform == "win32":
    DETACHED: Final = subprocess.CREATE_NEW_PROCESS_GROUP | subprocess.DETACHED_PROCESS

    @asynccontextmanager
    async def linking(
        helper: subprocess.Popen[bytes], protocol: asyncio.Protocol
    ) -> AsyncIterator[Transports]:
        assert helper.stdin is not None
        assert helper.stdout is not None
        ours, theirs = socket.socketpair()
        with theirs:
            with helper.stdin, helper.stdout:
                helper.stdin.write(theirs.share(helper.pid))
            transport, _ = await asyncio.get_running_loop().create_connection(lambda: protocol, sock=ours)
            yield transport, transport

    def link_to_parent() -> tuple[ByteChannel, ByteChannel]:
        link = socket.fromshare(sys.stdin.buffer.read())
        link.setblocking(False)
        return link, link

else:
    DETACHED: Final = 0
    """The `creationflags` that keep Ctrl-C and a closed console away from a helper on Windows."""

    @asynccontextmanager
    async def linking(
        helper: subprocess.Popen[bytes], protocol: asyncio.Protocol
    ) -> AsyncIterator[Transports]:
        """The transports for reading and writing, which the caller closes. Stay in the block until the helper has responded."""
        loop = asyncio.get_running_loop()
        reading, _ = await loop.connect_read_pipe(lambda: protocol, helper.stdout)
        try:
            writing, _ = await loop.connect_write_pipe(asyncio.BaseProtocol, helper.stdin)
        except BaseException:
            reading.close()
            raise
        yield reading, writing

    def link_to_parent() -> tuple[ByteChannel, ByteChannel]:
        """In the helper: the channels for reading and writing. They need a selector event loop."""
        return PipeEnd(sys.stdin.fileno()), PipeEnd(sys.stdout.fileno())
