"""A relay in front of Redis that sees each command, and imitations of other software that are built on it."""

import socket
import threading
from contextlib import contextmanager, suppress
from socketserver import StreamRequestHandler, ThreadingTCPServer

from tests.servers.redis import _read


class Relay(ThreadingTCPServer):
    """`respond(words, forward)` returns the response as it is sent, or None to close the connection."""

    def __init__(self, server, respond):
        super().__init__(("127.0.0.1", 0), _Connection)
        self.server, self.respond = server, respond
        self.commands = []  # their names, in order
        self.clients = []  # every socket that was accepted

    @property
    def url(self):
        return "redis://{}:{}/0?accept=advisory&timeout=30".format(*self.server_address)


class _Connection(StreamRequestHandler):
    def handle(self):
        relay = self.server
        relay.clients.append(self.request)
        with suppress(OSError), socket.create_connection(relay.server) as link, link.makefile("rb") as source:

            def forward(words):
                link.sendall(b"*%d\r\n" % len(words) + b"".join(map(_bulk, words)))
                return _response(source)

            while words := _read(self.rfile):
                relay.commands.append(words[0].decode())
                if (response := relay.respond(words, forward)) is None:
                    return
                self.wfile.write(response)


def _bulk(word):
    return b"$%d\r\n%b\r\n" % (len(word), word)


def _response(source):
    line = source.readline()
    if line.startswith(b"*"):
        return line + b"".join(_response(source) for _ in range(int(line[1:])))
    return line + source.read(int(line[1:]) + 2) if line.startswith(b"$") and line != b"$-1\r\n" else line


@contextmanager
def relay(server, respond=lambda words, forward: forward(words)):
    with Relay(server, respond) as running:
        thread = threading.Thread(target=running.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield running
        finally:
            running.shutdown()
            thread.join()
            for client in running.clients:
                with suppress(OSError):
                    client.shutdown(socket.SHUT_RDWR)


_ROUTED = (b"PING", b"EVAL", b"EVALSHA")


def as_envoy(words, forward):
    """Recent versions summarize INFO, without the sections on replication and persistence."""
    if words[0] == b"INFO":
        return _bulk(b"# Server\r\nredis_version:7.2.0\r\n\r\n# Memory\r\nmaxmemory_policy:noeviction\r\n")
    if words[0] in _ROUTED:
        return forward(words)
    return b"-ERR unknown command '%b', with args beginning with: \r\n" % words[0]


def as_old_envoy(words, forward):
    return forward(words) if words[0] in _ROUTED else b"-unsupported command '%b'\r\n" % words[0]


def as_twemproxy(words, forward):
    return forward(words) if words[0] in _ROUTED else None


_DECLARED_KEYS_ONLY = b"""
local real, declared = redis, {}
for _, key in ipairs(KEYS) do declared[key] = true end
local redis = {pcall = real.pcall, call = function(command, ...)
    local key = ...
    if command ~= 'PUBLISH' and string.sub(key or '', 1, 1) == '{' and not declared[key] then
        error('script tried accessing undeclared key, key: ' .. key)
    end
    return real.call(command, ...)
end}
"""


def as_dragonfly(words, forward):
    """With its default flags, a script fails at the first key that it has not declared."""
    if words[0] == b"EVALSHA":
        return b"-NOSCRIPT No matching script.\r\n"
    return forward([b"EVAL", _DECLARED_KEYS_ONLY + words[1], *words[2:]] if words[0] == b"EVAL" else words)
