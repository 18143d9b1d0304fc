"""A pytest fixture that provides an in-memory engine, with faults that you trigger yourself.

It works for both blocking and async code::

    from incumbent.contrib.pytest import election_engine  # in conftest.py

    def test_the_work_ends(election_engine):
        election_engine.redirect(client)  # the application's
        with pytest.raises(incumbent.LeadershipLost), client.election("scheduler").campaign() as term:
            election_engine.pass_time(60)  # as if the process had been paused for a minute
            work(term)  # must notice the loss
"""

from collections.abc import Iterator

import pytest

from incumbent.engines import registry
from incumbent.system import clock
from incumbent.testing import memory

__all__ = ["election_engine"]


@pytest.fixture
def election_engine(monkeypatch: pytest.MonkeyPatch) -> Iterator[memory.MemoryEngine]:
    """Provide an engine for this test only. Pass it your client with ``redirect(client)``, or connect to its `url`.

    Its tokens are higher than those of earlier tests. It can inject these faults:

    - ``pass_time(duration)`` advances the clock, as if the whole process had been paused.
    - ``end_leases()`` ends every client's session, and with it any leadership.
    - ``with cut_off():`` partitions the current clients from the engine. Clients that connect later are not
      affected.
    """
    engine = memory.MemoryEngine()
    # Only during a test: with this scheme every process of a real service would lead.
    monkeypatch.setitem(registry.BUILT_IN, memory.SCHEME, memory.__name__)
    monkeypatch.setattr(clock, "BoottimeClock", lambda: engine)
    monkeypatch.setattr(clock, "Deadlines", engine.deadlines)
    yield engine
    engine.close()
