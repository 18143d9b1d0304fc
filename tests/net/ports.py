"""Ports for voters that must know each other's addresses before any of them listens, also across restarts."""

import fcntl
import os
import random
import socket
import tempfile
from pathlib import Path

Address = tuple[str, int]  # not imported, because this module also runs under earlier releases
PORTS = range(10_000, 25_000)
"""The demos and outgoing connections use higher ports, so one could be taken while its voter is down."""
LAST_PORT = Path(tempfile.gettempdir(), f"incumbent-test-port-{os.geteuid()}")


def free_addresses(*names: str) -> dict[str, Address]:
    """A free loopback port for each name."""
    found: dict[str, Address] = {}
    while len(found) < len(names):
        port = _next_port()
        try:
            with socket.create_server(("127.0.0.1", port)):
                found[names[len(found)]] = ("127.0.0.1", port)
        except OSError:
            continue
    return found


def free_port() -> int:
    return free_addresses("a")["a"][1]


def _next_port() -> int:
    """All test processes share one counter: a port also looks free while another test's server is down."""
    with os.fdopen(os.open(LAST_PORT, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o600), "r+") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        last = int(file.read() or random.SystemRandom().choice(PORTS))
        port = last + 1 if last + 1 in PORTS else PORTS.start
        file.seek(0)
        file.write(str(port))
    return port
