"""Wake-ups keep nothing for a group that nobody watches."""

from incumbent.engines.wakeups import Wakeups


def test_only_groups_with_a_watch_are_remembered() -> None:
    wakeups = Wakeups(None, poll_s=1.0)
    watched = wakeups.news("watched")
    for number in range(100):
        wakeups.news(f"order-{number}")
    assert list(wakeups._news) == ["watched"]
    wakeups._wake("watched")
    assert watched.is_set()
