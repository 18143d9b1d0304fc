"""One program, unchanged but for its URL, is led by every engine: two processes, a kill, and a resource that sees tokens rise."""

import asyncio
import sqlite3
import time
from contextlib import closing
from itertools import pairwise
from pathlib import Path

import pytest

from incumbent.check.history import HistoryEvent, HistoryEventKind
from incumbent.engines.api import Claimed
from incumbent.engines.conformance.harness import request_id
from incumbent.engines.registry import BUILT_IN
from tests.engines import user_program
from tests.engines.candidates import Candidates, candidates
from tests.engines.leading import opened
from tests.servers.every import EVERY

pytestmark = pytest.mark.slow

TTL_S = 3.0


def test_no_engine_is_left_out() -> None:
    assert EVERY.keys() == BUILT_IN.keys()


@pytest.mark.parametrize("engine", EVERY)
def test_one_program_runs_on_every_engine(engine: str, tmp_path: Path) -> None:
    """The first is killed while the second may already wait; the second resigns on a signal, and goes; the first is back and leads."""
    database = tmp_path / "jobs.db"
    program = (user_program.__file__, str(database), "none")
    (tmp_path / "server").mkdir()
    with (
        EVERY[engine](tmp_path / "server") as url,
        candidates(tmp_path, TTL_S, program) as standing,
    ):
        standing.start("a", url)
        first = until_written(standing, 0)
        standing.start("b", url)
        standing.kill("a")
        second = until_written(standing, first.token)
        standing.start("a", url)
        assert standing.terminate("b") == 0
        until_written(standing, second.token)
        assert [event.candidate for event in standing.elected()] == ["a", "b", "a"]
        assert standing.until_ended(second.token).reason == "resigned"
        standing.check()
    assert written(database) == [event.token for event in standing.elected()]


@pytest.mark.parametrize("engine", ["postgresql", "mysql", "kubernetes"])
def test_a_waiter_gives_a_silent_holder_its_whole_ttl(engine: str, tmp_path: Path) -> None:
    """On these engines the waiter ends the session. It only claims here, so no roster can correct what it has seen."""

    async def wait_for_silent_holder(url: str) -> float:
        async with opened(url) as holder, opened(url) as waiter:
            lasting = await waiter.open_session(600.0, request_id())
            began_s = time.monotonic()
            silent = await holder.open_session(TTL_S, request_id())
            assert isinstance(await holder.claim(await holder.join(silent, "e", request_id(), b"")), Claimed)
            member = await waiter.join(lasting, "e", request_id(), b"")
            while not isinstance(await waiter.claim(member), Claimed):
                await asyncio.sleep(0.05)
            return time.monotonic() - began_s

    with EVERY[engine](tmp_path) as url:
        assert asyncio.run(wait_for_silent_holder(url)) >= TTL_S


def until_written(standing: Candidates, token: int) -> HistoryEvent:
    """The first write that the resource accepted with a higher token."""

    def accepted() -> list[HistoryEvent]:
        return [event for event in standing.events(HistoryEventKind.ACCEPTED) if event.token > token]

    standing.until(lambda: bool(accepted()), f"nothing was written above {token}")
    first = accepted()[0]
    # A listener's thread records the election, possibly after the first write.
    standing.until(
        lambda: first.token in [each.token for each in standing.elected()], "no record of the term"
    )
    return first


def written(database: Path) -> list[int]:
    """The tokens of all rows, in the order in which they were written, each once."""
    with closing(sqlite3.connect(database)) as connection:
        tokens = [token for (token,) in connection.execute("select token from jobs order by number")]
    assert all(before <= after for before, after in pairwise(tokens))
    return sorted(set(tokens))
