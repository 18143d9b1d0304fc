"""An executor that goes on after the main thread has ended."""

import asyncio
import os
import threading
import time

import pytest

from incumbent.system.threads import DaemonExecutor, on_loop
from tests.engines.programs import run


def test_calls_run_in_order_and_give_results_and_errors() -> None:
    executor = DaemonExecutor(1, "one")
    seen: list[int] = []
    futures = [executor.submit(seen.append, number) for number in range(100)]
    failed = executor.submit(int, "x")
    executor.shutdown()
    assert seen == list(range(100))
    assert all(future.result() is None for future in futures)
    assert isinstance(failed.exception(), ValueError)
    with pytest.raises(RuntimeError, match="one was shut down"):
        executor.submit(int)


def test_a_call_on_a_loop_takes_one_turn() -> None:
    """Each turn of a busy loop can take a large part of a probe's timeout."""
    loop, executor = asyncio.new_event_loop(), DaemonExecutor(1, "probe")

    def after_one_turn(fn):
        result = executor.submit(on_loop, loop, fn, 10.0)
        while not loop._ready:
            time.sleep(0.001)
        loop.call_soon(loop.stop)
        loop.run_forever()
        return result.result()

    assert after_one_turn(threading.get_ident) == threading.get_ident()
    with pytest.raises(ZeroDivisionError):
        after_one_turn(lambda: 1 / 0)
    late = []
    with pytest.raises(TimeoutError):
        on_loop(loop, lambda: late.append("called"), 0.01)
    loop.run_until_complete(asyncio.sleep(0))
    assert not late
    loop.close()
    executor.shutdown()


def test_as_many_calls_run_at_once_as_there_are_threads() -> None:
    executor = DaemonExecutor(3, "three")
    together = threading.Barrier(3, timeout=5)
    futures = [executor.submit(together.wait) for _ in range(3)]
    assert sorted(future.result() for future in futures) == [0, 1, 2]
    executor.shutdown()


def test_calls_that_have_not_begun_can_be_cancelled() -> None:
    executor = DaemonExecutor(1, "one")
    begun, end = threading.Event(), threading.Event()
    first = executor.submit(lambda: begun.set() or end.wait(5))
    begun.wait(5)
    second = executor.submit(int)
    executor.shutdown(wait=False, cancel_futures=True)
    end.set()
    assert second.cancelled()
    assert first.result(5) is True


def test_a_forked_child_has_threads_of_its_own() -> None:
    executor = DaemonExecutor(1, "one")
    executor.submit(int).result(5)
    pid = os.fork()
    if pid == 0:
        try:
            os._exit(executor.submit(lambda: 7).result(5))
        finally:
            os._exit(1)
    assert os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]) == 7
    executor.shutdown()


PROGRAM = """
import threading, time
from incumbent.system.threads import DaemonExecutor
executor = DaemonExecutor(1, "one")
def late():
    time.sleep(0.3)
    print(executor.submit(lambda: "done").result(5), flush=True)
threading.Thread(target=late).start()
"""


@pytest.mark.slow
def test_it_goes_on_after_the_main_thread_has_ended() -> None:
    assert run(PROGRAM) == (0, "done\n")
