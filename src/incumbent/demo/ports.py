"""Ports for processes that must know each other's addresses before they listen, and keep them across restarts."""

import random
import socket
from typing import Final

from incumbent.errors import IncumbentError

PORTS: Final = range(25_000, 30_000)
"""Below the ephemeral ports of Linux, macOS and Windows, which any connection could take while a node is down."""


def reserve_port() -> int:
    """A free TCP port on loopback, which no other demo picks until this process ends."""
    reason = ""
    for port in random.SystemRandom().sample(PORTS, len(PORTS)):
        with socket.socket() as probe, socket.socket(type=socket.SOCK_DGRAM) as reservation:
            try:
                reservation.bind(("127.0.0.1", port))
                probe.bind(("127.0.0.1", port))
            except OSError as error:
                reason = str(error.strerror)
                continue
            # The TCP port has to stay free for the node, so the UDP port of that number marks it as taken.
            reservation.detach()
            return port
    raise IncumbentError(f"the demo found no free port from {PORTS[0]} to {PORTS[-1]} on 127.0.0.1: {reason}")
