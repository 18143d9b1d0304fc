"""When a leader that cannot commit steps down."""

from incumbent.recipes.log.stall import RETRY_TTLS, StallWatch


def test_idle_or_slowly_committing_leader_is_not_stalled():
    watch = StallWatch(2)
    assert not any(watch.is_stalled(now, epoch=1, committed=5, end=5) for now in range(50))
    assert not any(watch.is_stalled(now, epoch=1, committed=now // 2, end=999) for now in range(50, 99))


def test_second_step_down_without_a_commit_is_delayed():
    watch = StallWatch(2)

    def stalled_after(epoch, committed):
        return next(
            now for now in range(999) if watch.is_stalled(now, epoch=epoch, committed=committed, end=9)
        )

    assert stalled_after(1, 5) == 3
    watch.yielded(5)
    assert stalled_after(2, 5) == 2 * RETRY_TTLS + 1
    assert stalled_after(3, 6) == 3
