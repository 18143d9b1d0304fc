"""Checks where and for whom the dashboard may listen, and runs it on uvicorn."""

import asyncio
import errno
import socket
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Final

import uvicorn

from incumbent.dashboard.app import Operate, build_app
from incumbent.dashboard.feed import EventFeed, FeedSources
from incumbent.dashboard.reader import SharedReader
from incumbent.dashboard.security import RequestGate
from incumbent.errors import InvalidInput
from incumbent.net.address import Address, is_loopback, show_address
from incumbent.system.unmocked import sleep

CONNECTIONS_MAX: Final = 900
SHUTDOWN_S_MAX: Final = 3


@dataclass(frozen=True, slots=True, kw_only=True)
class DashboardSettings:
    """Raises InvalidInput for a combination that is not safe."""

    listen: Address
    users: Mapping[str, str] = field(default_factory=dict, repr=False)
    hosts: Sequence[str] = ()
    operate: Operate | None = None
    tls_certificate: str | None = None
    tls_key: str | None = None
    insecure: bool = False

    def __post_init__(self) -> None:
        fix = "pass --credentials-file, a file with one user:password on each line"
        if not self.users and not is_loopback(self.listen[0]):
            raise InvalidInput("--listen", f"{self.listen[0]} is not loopback, so it needs credentials", fix)
        if not self.users and self.hosts:
            raise InvalidInput("--allow-host", "needs credentials", fix)
        if not self.users and self.operate is not None:
            raise InvalidInput("--allow-changes", "needs credentials", fix)
        if (self.tls_certificate is None) != (self.tls_key is None):
            raise InvalidInput("--tls-certificate", "must be used together with --tls-key", "pass both")
        for option, file in (("--tls-certificate", self.tls_certificate), ("--tls-key", self.tls_key)):
            if file == "":  # often an unset variable, which must not turn TLS off
                raise InvalidInput(option, "is empty", "specify a PEM file, or remove the option")
        if self.tls_certificate is None and not self.insecure and not is_loopback(self.listen[0]):
            raise InvalidInput(
                "--listen",
                f"{self.listen[0]} is not loopback, so passwords would cross the network unencrypted",
                "pass --tls-certificate and --tls-key, or --insecure if only a proxy with TLS can reach it",
            )


class _EmbeddedUvicorn(uvicorn.Server):
    @contextmanager
    def capture_signals(self) -> Iterator[None]:
        """The caller handles signals, and cancels `serve`."""
        yield


async def serve(
    reader: SharedReader,
    sources: FeedSources,
    settings: DashboardSettings,
    on_listening: Callable[[str], None],
) -> None:
    """Serve until cancelled. `on_listening` receives the page's URL. Raises InvalidInput and Unsupported."""
    host = settings.listen[0]
    feed = EventFeed(reader, sources, operations=settings.operate is not None)
    config = uvicorn.Config(
        RequestGate(build_app(feed, settings.operate), hosts=(host, *settings.hosts), users=settings.users),
        ws="none",
        lifespan="off",
        log_config=None,
        log_level="warning",
        server_header=False,
        proxy_headers=False,
        limit_concurrency=CONNECTIONS_MAX,
        timeout_graceful_shutdown=SHUTDOWN_S_MAX,
        ssl_certfile=settings.tls_certificate,
        ssl_keyfile=settings.tls_key,
    )
    try:
        config.load()
    except OSError as error:
        raise InvalidInput(
            "--tls-certificate",
            f"the certificate or its key cannot be loaded ({error})",
            "pass PEM files, saved as UTF-8",
        ) from error
    server = _EmbeddedUvicorn(config)
    with _bind(settings.listen) as listener:
        serving, feeding = asyncio.create_task(server.serve([listener])), asyncio.create_task(feed.run())
        try:
            address = show_address((host, listener.getsockname()[1]))
            on_listening(f"{'https' if config.is_ssl else 'http'}://{address}/")
            for ended in (await asyncio.wait((serving, feeding), return_when=asyncio.FIRST_COMPLETED))[0]:
                ended.result()
        finally:
            feed.close()
            feeding.cancel()
            while not server.started and not serving.done():
                await sleep(0)  # uvicorn skips its shutdown if told to exit during its start
            server.should_exit = True
            await asyncio.wait((serving, feeding))


def _bind(address: Address) -> socket.socket:
    try:
        listener = socket.create_server(
            address, family=socket.AF_INET6 if ":" in address[0] else socket.AF_INET
        )
    except OSError as error:
        if error.errno == errno.EADDRINUSE:
            problem = (
                f"{show_address(address)} is already in use, perhaps by another dashboard or a voter's --http"
            )
            fix = "choose another port with --listen PORT, or any free one with --listen 0"
        else:
            problem = f"cannot listen on {show_address(address)} ({error.strerror})"
            fix = "use an address of this machine, and a port that this user may open"
        raise InvalidInput("--listen", problem, fix) from error
    listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)  # accepted connections inherit it
    return listener
