"""TCP options that make a connection notice a host that has vanished."""

import asyncio
import socket
import sys
from contextlib import suppress
from typing import Final

KEEPALIVE_IDLE_S: Final = 10
"""Between keep-alive probes. They also keep balancers from forgetting the connection."""
UNACKNOWLEDGED_TIMEOUT_S: Final = 5.0
"""The other host's kernel acknowledges data even if its process is slow or paused."""
READ_BYTES_MAX: Final = 64 * 1024
"""asyncio allocates 256 KiB for each read. glibc can serve that with mmap, which adds three system calls to every response."""


def limit_reads(transport: asyncio.BaseTransport) -> None:
    if hasattr(transport, "max_size"):  # only in asyncio's own transports
        transport.max_size = READ_BYTES_MAX


def configure_socket(
    connection: asyncio.BaseTransport | socket.socket,
    keepalive_idle_s: int = KEEPALIVE_IDLE_S,
    unacknowledged_timeout_s: float = UNACKNOWLEDGED_TIMEOUT_S,
) -> None:
    """Send small frames immediately, and close the connection if sent data is not acknowledged in time."""
    sock: socket.socket = (
        connection.get_extra_info("socket") if hasattr(connection, "get_extra_info") else connection
    )
    if getattr(sock, "family", None) not in (socket.AF_INET, socket.AF_INET6):
        return
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    if sys.platform != "darwin":
        with suppress(AttributeError, OSError):  # Wine lacks these options
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, keepalive_idle_s)
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, keepalive_idle_s)
    if sys.platform == "linux" and hasattr(socket, "TCP_USER_TIMEOUT"):
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, int(unacknowledged_timeout_s * 1000))
