"""TCP options that make a connection notice a host that has vanished."""

from __future__ import annotations

import asyncio
import socket
import sys
from typing import Final

KEEPALIVE_IDLE_S: Final = 10
UNACKNOWLEDGED_TIMEOUT_S: Final = 5.0


def configure_socket(
    transport: asyncio.BaseTransport,
    keepalive_idle_s: int = KEEPALIVE_IDLE_S,
    unacknowledged_timeout_s: float = UNACKNOWLEDGED_TIMEOUT_S,
) -> None:
    """Send small frames immediately, and close the connection if sent data is not acknowledged in time."""
    sock: socket.socket = transport.get_extra_info("socket")
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    if sys.platform == "linux" and hasattr(socket, "TCP_USER_TIMEOUT"):
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, keepalive_idle_s)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, int(unacknowledged_timeout_s * 1000))
