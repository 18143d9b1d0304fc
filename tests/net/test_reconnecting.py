"""Every engine reconnects without the resolver and the default executor, and follows a name that moves."""

import asyncio
import re
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

import incumbent
from incumbent.voter.client.voter_connection import VoterConnection
from tests.engines.topologies.balancer import HOST, Balancer
from tests.net.resolvers import NAME, unresponsive
from tests.servers.every import EVERY
from tests.servers.postgres import postgres

pytestmark = [pytest.mark.slow, pytest.mark.linux]

OLD, NEW, SILENT = "127.0.0.2", "127.0.0.3", "127.0.0.4"


class FullExecutor(ThreadPoolExecutor):
    def submit(self, *_):
        return Future()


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


async def next_renewal(term):
    remaining = term.remaining()
    while remaining >= (remaining := term.remaining()):
        term.check()
        await asyncio.sleep(0.02)


async def test_term_survives_reconnecting_while_lookups_fail_hang_or_change(named, dns):
    url, ports = named
    asyncio.get_running_loop().set_default_executor(FullExecutor())
    dns.names[NAME] = [OLD]

    async def check_renewed_and_usable():
        await asyncio.sleep(0.1)
        await next_renewal(term)
        async with cluster.election("other").try_campaign(10) as other:
            assert other is not None

    def forward_from(host):
        return [forwarding.enter_context(closing(Balancer((HOST, port), (host, port)))) for port in ports]

    with ExitStack() as forwarding, ExitStack() as stack:
        forwarders = forward_from(OLD)
        async with (
            incumbent.connect(url, ttl=8, guardian=False) as cluster,
            cluster.election("held").campaign() as term,
        ):
            dns.names.clear()
            for forwarder in forwarders:
                forwarder.disconnect()
            await check_renewed_and_usable()

            dns.hanging.add(NAME)
            for forwarder in forwarders:
                forwarder.disconnect()
            await check_renewed_and_usable()

            for port in ports:
                stack.enter_context(unresponsive((SILENT, port)))
            dns.names[NAME] = [SILENT, NEW]
            dns.released.set()
            forwarding.close()
            forward_from(NEW)
            await check_renewed_and_usable()


async def test_holder_and_waiter_reconnect_after_a_malformed_response(named, dns):
    url, ports = named
    dns.names[NAME] = [OLD]

    async def lead_next():
        async with waiter.election("held").campaign() as following:
            return following.token

    with ExitStack() as stack:
        forwarders = [stack.enter_context(closing(Balancer((HOST, port), (OLD, port)))) for port in ports]
        async with (
            incumbent.connect(url, ttl=8, guardian=False) as holder,
            incumbent.connect(url, ttl=8, guardian=False) as waiter,
            asyncio.timeout(40),
            asyncio.TaskGroup() as tasks,
        ):
            async with holder.election("held").campaign() as term:
                waiting = tasks.create_task(lead_next())
                await asyncio.sleep(0.5)
                for forwarder in forwarders:
                    forwarder.inject(b"\xff" * 20 + b"\r\n")
                await next_renewal(term)
                assert not waiting.done()
            assert await waiting > term.token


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
