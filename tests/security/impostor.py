"""Somebody on the network who poses as an engine's server: listens on loopback, and keeps what he hears."""

import socket
import ssl
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress

LISTEN_S = 0.3
SSL_REQUEST = 8
"""Bytes with which a client of PostgreSQL asks for TLS."""


class Impostor:
    """Shows the certificate of `tls`, and gives `answer` once on each connection."""

    def __init__(self, tls: ssl.SSLContext | None, answer: bytes, *, postgres: bool) -> None:
        self._answer = answer
        self._tls = tls
        self._postgres = postgres
        self._socket = socket.create_server(("127.0.0.1", 0))
        self.port = self._socket.getsockname()[1]
        self._heard: list[bytes] = []
        self._threads: list[threading.Thread] = []

    def heard(self) -> bytes:
        """All that was said to him, once nobody speaks any more."""
        self._socket.shutdown(socket.SHUT_RDWR)
        for thread in self._threads:
            thread.join()
        return b"".join(self._heard)

    def serve(self) -> None:
        with suppress(OSError):
            while True:
                client, _ = self._socket.accept()
                self._threads.append(threading.Thread(target=self._listen, args=(client,)))
                self._threads[-1].start()

    def _listen(self, client: socket.socket) -> None:
        client.settimeout(LISTEN_S)
        with client, suppress(OSError):
            if self._postgres:
                client.recv(SSL_REQUEST)
                client.sendall(b"S")
            line = client if self._tls is None else self._tls.wrap_socket(client, server_side=True)
            with line:
                answer = self._answer
                while data := line.recv(65536):
                    self._heard.append(data)
                    line.sendall(answer)
                    answer = b""


@contextmanager
def impostor(
    tls: ssl.SSLContext | None, answer: bytes = b"", *, postgres: bool = False
) -> Iterator[Impostor]:
    one = Impostor(tls, answer, postgres=postgres)
    accepting = threading.Thread(target=one.serve)
    accepting.start()
    try:
        yield one
    finally:
        with suppress(OSError):
            one._socket.shutdown(socket.SHUT_RDWR)
        accepting.join()
        one._socket.close()
