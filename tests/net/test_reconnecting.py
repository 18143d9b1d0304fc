"""Every engine reconnects without the resolver and the default executor, and follows a name that moves."""

import asyncio
import re
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from functools import partial
from pathlib import Path

import pytest

import incumbent
from incumbent.voter.client.voter_connection import VoterConnection
from tests.net.resolvers import NAME, unresponsive
from tests.servers.every import EVERY
from tests.servers.postgres import postgres

pytestmark = [pytest.mark.slow, pytest.mark.linux]

OLD, NEW, SILENT = "127.0.0.2", "127.0.0.3", "127.0.0.4"


class FullExecutor(ThreadPoolExecutor):
    def submit(self, *_):
        return Future()


class Forwarder:
    """Offers the servers' ports at another loopback address."""

    def __init__(self):
        self._listeners, self._writers, self._tasks = [], [], []

    async def listen(self, host, ports):
        self._listeners = [
            await asyncio.start_server(partial(self._serve, port), host, port) for port in ports
        ]

    def disconnect(self):
        for writer in self._writers:
            writer.transport.abort()

    def close(self):
        for listener in self._listeners:
            listener.close()
        self.disconnect()

    async def _serve(self, port, reader, writer):
        self._writers.append(writer)
        self._tasks.append(asyncio.current_task())
        with suppress(OSError, asyncio.CancelledError), closing(writer):
            far_reader, far_writer = await asyncio.open_connection("127.0.0.1", port)
            await asyncio.gather(self._copy(reader, far_writer), self._copy(far_reader, writer))

    async def _copy(self, reader, writer):
        with suppress(OSError), closing(writer):
            while data := await reader.read(1 << 16):
                writer.write(data)


@pytest.fixture(params=[engine for engine in EVERY if engine != "local"])
def named(request, tmp_path, monkeypatch):
    """A URL with a host name, and the ports of its servers."""
    with EVERY[request.param](tmp_path) as url:
        dial = VoterConnection.dial  # voters announce their own numeric addresses
        monkeypatch.setattr(
            VoterConnection,
            "dial",
            lambda cluster, at, *more, **options: dial(cluster, (NAME, at[1]), *more, **options),
        )
        text = url
        if config := url.partition("kubeconfig=")[2]:
            text = Path(config).read_text()
            Path(config).write_text(text.replace("127.0.0.1", NAME))
        yield url.replace("127.0.0.1", NAME), set(map(int, re.findall(r"127\.0\.0\.1:(\d+)", text)))


async def test_term_survives_reconnecting_while_lookups_fail_hang_or_change(named, dns):
    url, ports = named
    asyncio.get_running_loop().set_default_executor(FullExecutor())
    dns.names[NAME] = [OLD]

    async def check_renewed_and_usable():
        await asyncio.sleep(0.1)
        remaining = term.remaining()
        while remaining >= (remaining := term.remaining()):
            term.check()
            await asyncio.sleep(0.02)
        async with cluster.election("other").try_campaign(10) as other:
            assert other is not None

    with closing(Forwarder()) as forwarder, ExitStack() as stack:
        await forwarder.listen(OLD, ports)
        async with (
            incumbent.connect(url, ttl=8, guardian=False) as cluster,
            cluster.election("held").campaign() as term,
        ):
            dns.names.clear()
            forwarder.disconnect()
            await check_renewed_and_usable()

            dns.hanging.add(NAME)
            forwarder.disconnect()
            await check_renewed_and_usable()

            for port in ports:
                stack.enter_context(unresponsive((SILENT, port)))
            dns.names[NAME] = [SILENT, NEW]
            dns.released.set()
            forwarder.close()
            await forwarder.listen(NEW, ports)
            await check_renewed_and_usable()


async def test_postgresql_host_in_an_option_or_the_environment_needs_no_executor(dns, monkeypatch):
    asyncio.get_running_loop().set_default_executor(FullExecutor())
    with postgres() as server:
        host, port = server.addresses["primary"]
        url = server.url().replace(f"{host}:{port}", "")
        monkeypatch.setenv("PGHOST", NAME)
        monkeypatch.setenv("PGPORT", str(port))
        for query in ("", f"?host=unknown.test,{NAME}&port={port}"):
            async with incumbent.connect(url + query, guardian=False) as cluster:
                assert await cluster.election("free").leader() is None
