"""An HTTP server for the endpoints that load balancers, liveness probes and metrics scrapers read.

It runs in its own threads, so it responds even while the event loop is busy. Responses are computed for each
request. `terms` provides the endpoints for elections, and `voter` those for a voter.
"""

import socket
import sys
import time
from collections.abc import Callable, Mapping
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, Final, Self, cast
from urllib.parse import unquote

from incumbent.errors import InvalidInput
from incumbent.net.address import is_loopback
from incumbent.net.connection_slots import ConnectionSlots
from incumbent.system import callbacks
from incumbent.system.unmocked import daemon_thread
from incumbent.text import get_logger

logger: Final = get_logger("incumbent")

CONNECTIONS_MAX: Final = 64
"""At one time. A newcomer replaces the oldest connection, so silent connections cannot block probes."""
QUEUE_MAX: Final = 1024
"""The number of connections that wait in the kernel until they are accepted. Beyond it, a client's system tries again after a second."""
REQUEST_TIMEOUT_S: Final = 5.0
"""The limit for a whole request and its answer. A slow client cannot extend it."""
JSON: Final = "application/json"
TEXT: Final = "text/plain; version=0.0.4; charset=utf-8"

PageAnswer = tuple[HTTPStatus, str, str]
"""The status, the content type, and the content."""
Page = Callable[[str], PageAnswer]
"""Called with the rest of the path if the page's name ends with a slash, else with an empty text."""
Pages = Mapping[str, Page]


class StatusServer:
    """Serves HTTP endpoints during a ``with`` block.

    For example::

        with StatusServer(pages(board), ("127.0.0.1", 8080)):
            ...

    Args:
        pages: The endpoints, from one of the `pages` functions.
        listen: The host and port to bind. Port 0 selects a free port.

    Raises:
        InvalidInput: The address can't be bound.
    """

    def __init__(self, pages: Pages, listen: tuple[str, int]) -> None:
        handler = type("Handler", (_Handler,), {"pages": pages})
        try:
            self._server = _Server(listen, handler)
        except OSError as error:
            raise InvalidInput(
                "listen", f"{listen[0]}:{listen[1]} cannot be bound: {error}", "use a free address"
            ) from error
        self._thread = daemon_thread("incumbent-http", self._server.serve_forever)

    @property
    def address(self) -> tuple[str, int]:
        """The host and port that the server is bound to."""
        host, port = self._server.server_address[:2]
        return str(host), port

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._server.shutdown()
        self._thread.join()
        self._server.server_close()


class _Server(ThreadingHTTPServer):
    daemon_threads = True
    allow_reuse_address = True
    request_queue_size = QUEUE_MAX

    def __init__(self, listen: tuple[str, int], handler: type[BaseHTTPRequestHandler]) -> None:
        self.connections = ConnectionSlots(CONNECTIONS_MAX)
        self.address_family = socket.AF_INET6 if ":" in listen[0] else socket.AF_INET
        super().__init__(listen, handler)

    def process_request(self, request: Any, client_address: Any) -> None:
        time.sleep(self.connections.wait_s())
        self.connections.add(request, request, client_address[0])
        super().process_request(request, client_address)

    def process_request_thread(self, request: Any, client_address: Any) -> None:
        try:
            super().process_request_thread(request, client_address)
        finally:
            self.connections.remove(request)

    def service_actions(self) -> None:
        """Called by `serve_forever` twice a second."""
        self.connections.close_older_than(REQUEST_TIMEOUT_S)

    def handle_error(self, _: Any, client_address: Any) -> None:
        error = sys.exception()
        if isinstance(error, OSError):  # the client reset the connection, or closed it before the answer
            logger.debug("the HTTP client %s was lost: %s", client_address[0], error)
        else:
            logger.error("the request of the HTTP client %s failed", client_address[0], exc_info=error)


class _Handler(BaseHTTPRequestHandler):
    pages: Pages
    timeout = REQUEST_TIMEOUT_S
    protocol_version = "HTTP/1.1"
    server_version = "incumbent"

    def handle_one_request(self) -> None:
        super().handle_one_request()
        cast(_Server, self.server).connections.restart(self.request)

    def do_GET(self) -> None:
        path = self.path.partition("?")[0]
        names = (name for name in self.pages if name == path or (name[-1:] == "/" and path.startswith(name)))
        if name := max(names, key=len, default=""):
            self._answer(*callbacks.call("pages", self.pages[name], unquote(path.removeprefix(name))))
        else:
            self._answer(HTTPStatus.NOT_FOUND, TEXT, f"no such page; there are {', '.join(self.pages)}\n")

    # Load balancers check with these too: OPTIONS is HAProxy's default.
    do_HEAD = do_OPTIONS = do_GET  # noqa: N815 - the base class's names

    def _answer(self, status: HTTPStatus, content_type: str, body: str) -> None:
        data = body.encode()
        self.send_response(status)
        self.send_header("Content-Type", content_type)
        self.send_header("Content-Length", str(len(data)))
        self.send_header("Cache-Control", "no-store")
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(data)

    def log_message(self, format: str, *args: object) -> None:  # noqa: A002 - the base class's name
        """Requests are not logged: probes and scrapers send many."""


def warn_if_open(listen: tuple[str, int], *, insecure: bool) -> None:
    """Warn at every start that other hosts can read the pages. They have no TLS and no login."""
    if is_loopback(listen[0]):
        return
    advice = "" if insecure else "; set insecure (--insecure) to confirm that this is intended"
    logger.warning("http=%s:%s: every host that reaches it can read the status pages%s", *listen, advice)
