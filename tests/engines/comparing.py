"""Runs `incumbent doctor` on a URL with several servers, and checks what it reports about them."""

import json
from contextlib import contextmanager

import pytest

from incumbent.engines import registry
from incumbent.errors import EngineUnavailable, OutcomeUnknown
from incumbent.net.address import show_address
from tests.cli.operating import command
from tests.net.ports import free_addresses
from tests.servers.haproxy import haproxy


def hosts(*addresses):
    return ",".join(map(show_address, addresses))


def other_name(address):
    return "localhost", address[1]


@contextmanager
def proxied(directory, address):
    """Yield the address of an HAProxy in front of that server."""
    front = free_addresses("proxy")["proxy"]
    timeouts = "".join(f"  timeout {name} 30s\n" for name in ("connect", "client", "server"))
    listener = f"listen one\n  bind {hosts(front)}\n  server one {hosts(address)}\n"
    with haproxy(directory, f"defaults\n  mode tcp\n{timeouts}{listener}"):
        yield front


async def expect_separate(url, *groups):
    """The command must fail, and list exactly these groups of addresses."""
    report = json.loads(await command("doctor", url, "--write", "--json", code=1))
    assert not report["fit"]
    (words,) = [each["words"] for each in report["findings"] if each["code"] == "separate-servers"]
    listed = " | ".join(sorted(", ".join(sorted(map(show_address, group))) for group in groups))
    assert f"({listed})" in words


async def expect_refusal(attempt, *addresses):
    """The first attempts may only find that a connection was lost."""
    for _ in range(3):
        with pytest.raises((EngineUnavailable, OutcomeUnknown)) as raised:
            await attempt()
    assert "several servers accept writes" in str(raised.value)
    for address in addresses:
        assert hosts(address) in str(raised.value)


async def expect_together(url, *, not_compared=()):
    """No server is blamed, and all but those addresses were compared."""
    findings = (await registry.examine(url)).findings
    assert [each.words for each in findings if each.code == "separate-servers"] == []
    unknown = [each.words for each in findings if each.code == "not-compared"]
    assert len(unknown) == len(not_compared), unknown
    for address in not_compared:
        assert any(f"whether {show_address(address)} " in words for words in unknown), unknown
