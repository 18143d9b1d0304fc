"""Makes the engine apply a scheduler's write, and withholds the response and the former leader's report."""

import asyncio
import threading
from contextlib import contextmanager

import pytest

from incumbent.contrib import unstarted_ticks
from incumbent.contrib.unstarted_ticks import UnstartedTicks
from tests.contrib.differential import until


def stall_next_run(leader, engine):
    """The next write that begins a tick is applied, but ends the term. The leader then stays out of the election."""
    cell = leader._cell
    write = cell.write

    async def stalled(value):
        await write(value)
        if leader._record._open:
            leader.resign("the test has stalled it", 3600)
            engine.pass_time(10 * leader._ttl_s)
            raise TimeoutError

    cell.write = stalled


class Reports:
    """The reports of former leaders, which only reach the engine after `arrive`."""

    def __init__(self):
        self.may_arrive = threading.Event()
        self.arrived = 0

    def arrive(self):
        before = self.arrived
        self.may_arrive.set()
        until(lambda: self.arrived > before)

    @contextmanager
    def delayed(self):
        write = UnstartedTicks._write

        async def write_later(*arguments):
            while not self.may_arrive.is_set():
                await asyncio.sleep(0.005)
            await write(*arguments)
            self.arrived += 1

        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(UnstartedTicks, "_write", write_later)
            patch.setattr(unstarted_ticks, "READ_AGAIN_S_MIN", 0.01)
            patch.setattr(unstarted_ticks, "READ_AGAIN_S_MAX", 0.01)
            yield self


@pytest.fixture
def reports():
    with Reports().delayed() as delayed:
        yield delayed
        delayed.may_arrive.set()
