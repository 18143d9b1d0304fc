"""Ctrl-C cancels a program only between two steps of its event loop."""

import pytest

from tests.engines.programs import run

PROGRAM = """
import asyncio, signal
from incumbent.system.interrupt import run_interruptibly

def finish(future):
    signal.raise_signal(signal.SIGINT)
    future.set_result(None)
    print("set")

async def main():
    future = asyncio.Future()
    asyncio.get_running_loop().call_soon(finish, future)
    await future
    await asyncio.sleep(20)

try:
    run_interruptibly(main())
except KeyboardInterrupt:
    print("interrupted")
"""


@pytest.mark.slow
def test_interrupt_does_not_cancel_a_future_that_is_being_completed():
    assert run(PROGRAM) == (0, "set\ninterrupted\n")
