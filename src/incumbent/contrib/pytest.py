"""A fixture for tests of a program that leads: an engine in memory, with faults to order.

    from incumbent.contrib.pytest import election_engine  # in conftest.py

    def test_the_work_ends(election_engine):
        with incumbent.blocking.connect(election_engine.url) as cluster, pytest.raises(incumbent.LeadershipLost):
            with cluster.election("scheduler").campaign() as term:
                election_engine.pass_time(10)           # as if the process had been stopped for 10 s
                work(term)                              # has to notice

It is a plain fixture, for blocking and asyncio code.
"""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from incumbent.engines import registry
from incumbent.system import clock
from incumbent.testing import memory

__all__ = ["election_engine"]


@pytest.fixture
def election_engine(monkeypatch: pytest.MonkeyPatch) -> Iterator[memory.MemoryEngine]:
    """An engine that only this test uses. Programs connect to its `url` as to any other."""
    engine = memory.MemoryEngine()
    # Only during a test: with this scheme every process of a real service would lead.
    monkeypatch.setitem(registry.BUILT_IN, memory.SCHEME, memory.__name__)
    monkeypatch.setattr(clock, "BoottimeClock", lambda: engine)
    monkeypatch.setattr(clock, "Deadlines", engine.deadlines)
    yield engine
    engine.close()
