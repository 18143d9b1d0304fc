"""A replacement for the system's resolver, and an address that never responds."""

import socket
import threading
from contextlib import contextmanager
from ipaddress import ip_address
from unittest.mock import patch

from incumbent.net import resolver

NAME = "server.test"


class FakeResolver:
    """Knows only `names`. The lookups of those in `hanging` wait for `released`."""

    def __init__(self):
        self.names = {NAME: ["127.0.0.1"]}
        self.hanging, self.released = set(), threading.Event()
        self.lookups = []
        self._parse = socket.getaddrinfo

    def __call__(self, host, *arguments, **options):
        try:
            addresses = [str(ip_address(host))]
        except ValueError:
            self.lookups.append(host)
            if host in self.hanging:
                self.released.wait()
            if not (addresses := self.names.get(host)):
                raise socket.gaierror(socket.EAI_AGAIN, "Temporary failure in name resolution") from None
        return [found for each in addresses for found in self._parse(each, *arguments, **options)]


@contextmanager
def fake_resolver():
    with patch.object(socket, "getaddrinfo", FakeResolver()) as fake:
        try:
            yield fake
        finally:
            fake.released.set()
            resolver.host_name.cache_clear()


@contextmanager
def unresponsive(address):
    """Linux ignores further connections while the backlog is full."""
    with socket.create_server(address, backlog=0), socket.create_connection(address):
        yield
