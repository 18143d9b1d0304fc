"""The watchdogs' wait: the order of its steps, and what ends it."""

import os
from collections.abc import Iterator

import pytest

from incumbent.system.clock import BoottimeClock
from incumbent.system.deadline_loop import DeadlineLoop


@pytest.fixture
def readable() -> Iterator[tuple[int, int]]:
    """Two descriptors that are always readable, like a closed pipe or the pidfd of a dead process."""
    read, write = os.pipe()
    os.close(write)
    fds = read, os.dup(read)
    yield fds
    for fd in fds:
        os.close(fd)


@pytest.mark.linux
def test_a_death_is_reported_once_then_the_clock_is_read_then_the_orders(readable: tuple[int, int]) -> None:
    steps: list[str] = []

    def now_ns() -> int:
        steps.append("clock")
        return len(steps)

    def obey() -> bool:
        steps.append("orders")
        return True

    loop = DeadlineLoop(now_ns, readable[0], obey)
    loop.watch_process(readable[1], lambda: steps.append("death"))
    assert (loop.wait(None), loop.wait(None)) == (2, 4)
    assert steps == ["death", "clock", "orders", "clock", "orders"]


@pytest.mark.linux
def test_after_the_last_order_only_the_deadline_ends_a_wait(readable: tuple[int, int]) -> None:
    now_ns = BoottimeClock().now_ns
    loop = DeadlineLoop(now_ns, readable[0], lambda: False)
    loop.wait(None)
    assert not loop.is_listening
    due_ns = now_ns() + 10_000_000
    assert loop.wait(due_ns) >= due_ns
