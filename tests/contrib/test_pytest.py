"""The fixture for tests of a program that leads."""

import asyncio
import time
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from datetime import UTC, datetime
from functools import partial

import freezegun
import pytest
import time_machine

import incumbent
from incumbent.contrib.pytest import election_engine
from incumbent.testing.memory import MemoryEngine

__all__ = ["election_engine"]
TTL_S = 20.0  # no test waits for it


def stopped(engine: MemoryEngine) -> AbstractContextManager[object]:
    return nullcontext(engine.pass_time(2 * TTL_S))


def evicted(engine: MemoryEngine) -> AbstractContextManager[object]:
    return nullcontext(engine.end_leases())


@contextmanager
def cut_off(engine: MemoryEngine) -> Iterator[None]:
    with engine.cut_off():
        engine.pass_time(2 * TTL_S)
        yield


@pytest.mark.parametrize(
    ("fault", "reason"), [(stopped, "expired"), (evicted, "evicted"), (cut_off, "expired")]
)
def test_a_thread_that_leads_learns_of_its_loss(election_engine: MemoryEngine, fault, reason: str) -> None:
    with incumbent.blocking.connect(election_engine.url, ttl=TTL_S) as cluster:
        leading = cluster.election("e").campaign()
        with pytest.raises(incumbent.LeadershipLost) as lost, leading as term, fault(election_engine):
            while True:
                term.check()
                time.sleep(0.001)
        assert lost.value.reason == reason


@pytest.mark.parametrize("order", ["pass_time", "end_leases"])
async def test_a_task_that_leads_is_cancelled(election_engine: MemoryEngine, order: str) -> None:
    async with incumbent.connect(election_engine.url, ttl=TTL_S) as cluster:
        with pytest.raises(incumbent.LeadershipLost):
            async with cluster.election("e").campaign():
                getattr(election_engine, order)(*([TTL_S] if order == "pass_time" else []))
                await asyncio.Event().wait()


def test_the_next_candidate_leads_once_the_first_is_cut_off(election_engine: MemoryEngine) -> None:
    with incumbent.blocking.connect(election_engine.url, ttl=TTL_S) as one:
        leading = one.election("e").campaign()
        with pytest.raises(incumbent.LeadershipLost), leading as first, election_engine.cut_off():
            two = incumbent.blocking.connect(election_engine.url, ttl=TTL_S)
            with two.election("e").try_campaign(0.05) as nobody:
                assert nobody is None
            election_engine.pass_time(2 * TTL_S)
            with two.election("e").campaign() as second:
                assert not first.is_valid
                assert second.token > first.token
            two.close()
        with one.election("e").campaign() as third:
            assert third.token > second.token


async def test_without_the_fixture_there_is_no_such_engine() -> None:
    with pytest.raises(incumbent.InvalidInput, match="'memory' is not a known engine"):
        async with incumbent.connect("memory://x"):
            pass


def token_of_a_test(skipped_s: float = 0.0) -> int:
    """The last token of a test that has its own engine."""
    with pytest.MonkeyPatch.context() as patch, contextmanager(election_engine.__wrapped__)(patch) as engine:
        engine.pass_time(skipped_s)
        with incumbent.Client(engine.url) as client, client.lock("report") as term:
            return term.token


@pytest.mark.parametrize("freeze", [freezegun.freeze_time, partial(time_machine.travel, tick=False)])
def test_tokens_rise_from_test_to_test_whatever_they_do_to_the_clock(freeze) -> None:
    tokens = [token_of_a_test(), token_of_a_test(skipped_s=3600), token_of_a_test()]
    for year in (2100, 2001, 2001):
        with freeze(datetime(year, 1, 1, tzinfo=UTC)):
            tokens.append(token_of_a_test())
    tokens.append(token_of_a_test())
    assert tokens == sorted(set(tokens))


def test_tokens_start_at_the_time_so_that_they_rise_from_run_to_run_and_after_a_reboot() -> None:
    assert token_of_a_test() / 1e6 == pytest.approx(time.time(), abs=60)
