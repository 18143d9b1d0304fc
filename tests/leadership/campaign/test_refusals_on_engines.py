"""Real servers that refuse, or that answer what a leader does not expect, with real candidates."""

import asyncio
import logging
from pathlib import Path

import pytest
from kazoo.client import KazooClient

import incumbent
from incumbent.engines import registry
from incumbent.errors import IncarnationChanged
from incumbent.leadership.connect import context_of
from incumbent.leadership.reasons import Reason
from incumbent.leadership.reports.leader import Leader
from incumbent.leadership.term import Term
from tests.engines.leading import opened
from tests.engines.zookeeper.service import service
from tests.leadership.lab import until
from tests.servers.redis import redis

pytestmark = pytest.mark.slow
TTL_S = 3.0


async def test_a_leader_ends_when_a_latch_of_curator_comes_to_its_election(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """P19: the engine cannot say which of the two is first, and the latch believes that it leads."""
    caplog.set_level(logging.ERROR, "incumbent")
    terms: list[Term] = []

    async def work(term: Term) -> None:
        terms.append(term)
        await asyncio.Event().wait()

    with service(tmp_path, 1) as running:
        stranger = KazooClient(running.server.hosts)
        await asyncio.to_thread(stranger.start)
        async with incumbent.connect(running.url("app"), ttl=TTL_S) as cluster:
            leading = asyncio.create_task(cluster.election("e").run(work))
            try:
                await until(lambda: terms)
                latch = "/app/e/_c_0a1b2c3d-0a1b-0a1b-0a1b-0a1b2c3d4e5f-latch-"
                made = await asyncio.to_thread(stranger.create, latch, b"", ephemeral=True, sequence=True)
                await until(lambda: not terms[0].is_valid, within_s=1)
                assert terms[0].reason is Reason.REFUSED
                assert any("latch-" in record.getMessage() for record in caplog.records)
                await asyncio.sleep(1)
                assert len(terms) == 1
                await asyncio.to_thread(stranger.delete, made)
                await until(lambda: len(terms) == 2, within_s=20)
            finally:
                leading.cancel()
                await asyncio.gather(leading, return_exceptions=True)
                await asyncio.to_thread(stranger.stop)
                await asyncio.to_thread(stranger.close)


async def test_a_redis_that_lost_its_data_is_led_on_after_a_bump(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """P31: the log names the remedy once, and observers do not take the candidate that refuses to lead for the leader."""
    caplog.set_level(logging.ERROR, "incumbent")
    terms: list[Term] = []

    async def work(term: Term) -> None:
        terms.append(term)
        await asyncio.Event().wait()

    with redis(tmp_path, persistent=False) as server:
        url = server.url().replace("redis://", "redis://default:secret@") + "?accept=advisory"
        server.ask("config", "set", "requirepass", "secret")
        async with opened(url) as other:  # with such a lease, the candidate's own wait outlasts the test
            await other.open_session(3600.0, "a long lease")
        async with (
            incumbent.connect(url, ttl=TTL_S) as cluster,
            incumbent.connect(url, ttl=TTL_S) as operator,
        ):
            leading = asyncio.create_task(cluster.election("e").run(work))
            await until(lambda: terms)
            await asyncio.to_thread(server.kill)
            await asyncio.to_thread(server.start)
            server.ask("config", "set", "requirepass", "secret")
            told = lambda: [r.getMessage() for r in caplog.records if "engine bump" in r.getMessage()]  # noqa: E731
            await until(told)
            for _ in range(50):
                assert not isinstance(await operator.election("e").leader(), Leader)
                await asyncio.sleep(0.1)
            (line,) = told()
            assert "redis://default:***@" in line
            assert line.count("engine bump") == 1
            assert await registry.bump(url) == 1
            await until(lambda: len(terms) == 2)
            assert terms[1].token > terms[0].token
            leading.cancel()


@pytest.mark.parametrize(
    "advice", ["", ": run `incumbent engine bump URL`", ": incumbent engine bump '{url}'"]
)
async def test_the_remedy_for_a_restore_has_the_command_and_the_url_once(tmp_path, advice):
    url = f"local://{tmp_path}"
    async with incumbent.connect(url) as cluster:
        error = IncarnationChanged("restored" + advice.format(url=url))
        text = str(error) + context_of(cluster).fix_of_reset(error)
    assert (text.count("engine bump"), text.count(url)) == (1, 1)
