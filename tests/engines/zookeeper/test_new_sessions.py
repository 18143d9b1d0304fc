"""A server that opens a new session when it is asked to continue one, as ClickHouse Keeper is reported to do."""

import asyncio
import itertools
import json
import subprocess
import sys
from unittest.mock import AsyncMock

import pytest

import incumbent
from incumbent.engines.zookeeper import doctor, renewal, wire
from incumbent.errors import EngineUnavailable, OutcomeUnknown, Unsupported
from incumbent.recipes import Lock
from tests.engines.leading import opened
from tests.engines.topologies.balancer import Balancer
from tests.engines.zookeeper.service import service

pytestmark = pytest.mark.slow


class SessionRemover(Balancer):
    """Turns each handshake into the request for a new session."""

    async def _serve(self, reader, writer):
        read = reader.read

        async def read_handshake(size):
            reader.read, data = read, await read(size)
            if len(data) < len(wire.connect(0)):
                return data  # a four-letter word
            fresh = wire.framed(wire.connect(int.from_bytes(data[16:20])))
            return fresh + data[len(fresh) :]

        reader.read = read_handshake
        await super()._serve(reader, writer)


@pytest.fixture(scope="module")
def running(tmp_path_factory):
    with service(tmp_path_factory.mktemp("zookeeper"), 1) as running:
        yield running


@pytest.fixture
def url(running):
    relay = SessionRemover(*running.server.clients.values())
    yield f"zookeeper://{relay.host}/app?timeout=30"
    relay.close()


@pytest.mark.parametrize("ttl", [10, 60])
async def test_no_term_begins_on_a_server_that_cannot_continue_a_session(url, ttl):
    """P10: the session would expire while its holder works."""
    async with incumbent.connect(url, ttl=ttl, guardian=False) as cluster:
        for _ in range(2):
            with pytest.raises(Unsupported, match="use Apache ZooKeeper"):
                async with asyncio.timeout(30), Lock(cluster, "backup").hold():
                    pytest.fail("the lock was granted")


@pytest.mark.parametrize("options", [(), ("--write",)])
def test_the_doctor_finds_a_server_that_cannot_continue_a_session(url, options):
    command = [sys.executable, "-m", "incumbent", "doctor", "--json", *options, url]
    done = subprocess.run(command, capture_output=True, check=False)
    assert done.stdout, done.stderr
    report = json.loads(done.stdout)
    assert (done.returncode, report["fit"]) == (1, False)
    assert [each["code"] for each in report["findings"] if each["severity"] == "fault"] == ["cannot-renew"]


@pytest.mark.parametrize("fault", ["closed", "silent"])
@pytest.mark.parametrize("position", range(4))
async def test_the_doctor_reports_the_same_if_one_handshake_fails(url, monkeypatch, position, fault):
    """A server that stalls for longer than a new session's timeout closes the connection."""
    expected = await doctor.examine(url)
    attach = doctor.attach
    handshakes = itertools.count()

    async def fails_once(*arguments):
        if next(handshakes) != position:
            return await attach(*arguments)
        if fault == "silent":
            raise TimeoutError
        raise EngineUnavailable("closed by the server")

    monkeypatch.setattr(doctor, "attach", fails_once)
    assert await doctor.examine(url) == expected
    assert next(handshakes) > position


async def test_the_doctor_gives_up_on_a_server_that_opens_no_session(url, monkeypatch):
    attach = AsyncMock(side_effect=EngineUnavailable("closed by the server"))
    monkeypatch.setattr(doctor, "attach", attach)
    with pytest.raises(EngineUnavailable, match="not serving clients"):
        await doctor.examine(url)
    assert attach.await_count == doctor.TRIAL_ATTEMPTS


async def test_only_the_first_session_of_an_engine_is_renewed_on_trial(running, monkeypatch):
    attach, attached = renewal.attach, []

    async def recorded(*arguments, **options):
        attached.append(await attach(*arguments, **options))
        return attached[-1]

    monkeypatch.setattr(renewal, "attach", recorded)
    async with opened(running.url("once")) as engine:
        for request in "abc":
            await engine.open_session(16.0, request)
    assert len(attached) == 1


async def test_a_trial_renewal_that_fails_is_an_unknown_outcome(running, monkeypatch):
    async def unreachable(*arguments, **options):
        raise EngineUnavailable("cannot be reached")

    async with opened(running.url("unknown")) as engine:
        with monkeypatch.context() as patch:
            patch.setattr(renewal, "attach", unreachable)
            with pytest.raises(OutcomeUnknown, match="was opened"):
                await engine.open_session(60.0, "request")
        await engine.renew(await engine.open_session(60.0, "request"))
