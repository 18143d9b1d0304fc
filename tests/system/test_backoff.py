"""Backoff doubles up to its bound, and uses its random generator predictably."""

from random import Random

import pytest

from incumbent.system.backoff import Backoff


def test_pauses_double_up_to_the_bound_and_reset() -> None:
    backoff = Backoff(min_s=1, max_s=5)
    assert [backoff.next_s() for _ in range(5)] == [1, 2, 4, 5, 5]
    backoff.reset()
    assert backoff.next_s() == 1


def test_each_pause_takes_one_draw_from_the_upper_half() -> None:
    backoff, twin = Backoff(Random(7), min_s=1, max_s=5), Random(7)
    assert [backoff.next_s() for _ in range(4)] == [twin.uniform(top / 2, top) for top in (1, 2, 4, 5)]


async def test_pause_sleeps_for_the_next_pause(monkeypatch: pytest.MonkeyPatch) -> None:
    slept: list[float] = []

    async def sleep(seconds: float) -> None:
        slept.append(seconds)

    backoff = Backoff(min_s=1, max_s=5)
    with monkeypatch.context() as patch:
        patch.setattr("incumbent.system.unmocked.sleep", sleep)
        await backoff.pause()
        await backoff.pause()
    assert slept == [1, 2]
