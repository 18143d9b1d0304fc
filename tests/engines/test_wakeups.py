"""Wake-ups keep nothing for a group that nobody watches."""

import asyncio

from incumbent.engines.wakeups import UNWANTED_MAX, Wakeups


def test_only_groups_with_a_watch_are_remembered() -> None:
    wakeups = Wakeups(None, poll_s=1.0)
    watched = wakeups.news("watched")
    for number in range(100):
        wakeups.news(f"order-{number}")
    assert list(wakeups._news) == ["watched"]
    wakeups._wake("watched")
    assert watched.is_set()


async def test_a_listener_without_channels_stays_subscribed_however_much_it_hears():
    async def listen(ready, wake):
        ready()
        for number in range(10 * UNWANTED_MAX):
            wake(str(number))
        await asyncio.Event().wait()

    wakeups = Wakeups(listen, poll_s=1.0)
    async with asyncio.timeout(10):
        await wakeups.prepare()
        await wakeups.prepare()
    await wakeups.close()
