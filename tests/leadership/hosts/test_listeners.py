"""Listeners are called on their own threads: in order, each term whole. One that hangs blocks no other."""

import asyncio
import threading
from pathlib import Path

import pytest

import incumbent
from incumbent.leadership.events import EventKind, TermEvent
from incumbent.leadership.hosts import listeners as telling
from incumbent.leadership.hosts.listeners import EVENTS_MAX, ListenerDispatcher

TTL_S = 0.3
CHANGES = (EventKind.ELECTED, EventKind.EXTENDED, EventKind.JEOPARDY, EventKind.EXTENDED, EventKind.LOST)


def event(kind: EventKind, token: int = 1, *, deadline_ns: int = 0) -> TermEvent:
    return TermEvent(
        kind=kind,
        election="e",
        candidate="a",
        token=token,
        time_ns=0,
        pid=1,
        deadline_ns=deadline_ns,
    )


class Slow:
    """A listener that waits until it may continue."""

    def __init__(self) -> None:
        self.heard: list[TermEvent] = []
        self.go = threading.Event()
        self.called = threading.Event()

    def __call__(self, event: TermEvent) -> None:
        self.called.set()
        self.go.wait()  # a timeout here would lose the event on a busy machine; the test has its own
        self.heard.append(event)


async def told(dispatcher: ListenerDispatcher, slow: Slow) -> list[TermEvent]:
    slow.go.set()
    await dispatcher.close()
    return slow.heard


async def test_a_listener_hears_everything_in_order() -> None:
    """P24, P29: also the last events, while closing."""
    dispatcher, slow = ListenerDispatcher(), Slow()
    for token in range(50):
        for kind in CHANGES:
            dispatcher.tell(slow, event(kind, token))
    heard = await told(dispatcher, slow)
    assert [(e.token, e.kind) for e in heard] == [(token, kind) for token in range(50) for kind in CHANGES]


async def test_renewals_that_were_not_told_yet_are_merged_into_the_last() -> None:
    """P26: Observers may receive quick changes merged, but always the latest state and every new token."""
    dispatcher, slow = ListenerDispatcher(), Slow()
    dispatcher.tell(slow, event(EventKind.ELECTED))
    for deadline_ns in range(10 * EVENTS_MAX):
        dispatcher.tell(slow, event(EventKind.EXTENDED, deadline_ns=deadline_ns))
    dispatcher.tell(slow, event(EventKind.LOST))
    heard = await told(dispatcher, slow)
    assert len(heard) <= 4
    assert heard[-2].deadline_ns == 10 * EVENTS_MAX - 1


async def test_one_that_is_too_slow_is_told_whole_terms_and_the_latest(
    caplog: pytest.LogCaptureFixture,
) -> None:
    """P24, P26: the oldest terms of which it heard nothing are left out, the bound holds, and the last token arrives."""
    dispatcher, slow = ListenerDispatcher(), Slow()
    terms = EVENTS_MAX
    dispatcher.tell(slow, event(EventKind.ELECTED, 0))
    assert slow.called.wait(10)
    dispatcher.tell(slow, event(EventKind.LOST, 0))
    for token in range(1, terms):
        for kind in CHANGES:
            dispatcher.tell(slow, event(kind, token))
    heard = await told(dispatcher, slow)
    assert len(heard) <= EVENTS_MAX + 1
    assert heard[0].token == 0
    assert heard[-1] == event(EventKind.LOST, terms - 1)
    tokens = sorted({e.token for e in heard})
    assert len(tokens) > EVENTS_MAX / len(CHANGES) - 2
    for token in tokens:
        kinds = [e.kind for e in heard if e.token == token]
        assert (kinds.count(EventKind.ELECTED), kinds.count(EventKind.LOST)) == (1, 1)
        assert (kinds[0], kinds[-1]) == (EventKind.ELECTED, EventKind.LOST)
    assert "events behind" in caplog.text


@pytest.mark.slow
async def test_a_term_that_goes_on_for_ever_is_not_forgotten() -> None:
    """P24: a term that changes between JEOPARDY and HELD for ever has its beginning and its end delivered."""
    dispatcher, slow = ListenerDispatcher(), Slow()
    dispatcher.tell(slow, event(EventKind.ELECTED))
    assert slow.called.wait(10)  # a term of which nothing was delivered may be dropped whole
    for _ in range(2 * EVENTS_MAX):
        dispatcher.tell(slow, event(EventKind.JEOPARDY))
        dispatcher.tell(slow, event(EventKind.EXTENDED))
    dispatcher.tell(slow, event(EventKind.LOST))
    heard = await told(dispatcher, slow)
    assert len(heard) <= EVENTS_MAX + 1
    assert (heard[0].kind, heard[-1].kind) == (EventKind.ELECTED, EventKind.LOST)


async def test_one_that_fails_is_told_the_rest(caplog: pytest.LogCaptureFixture) -> None:
    heard: list[EventKind] = []

    def broken(event: TermEvent) -> None:
        heard.append(event.kind)
        raise ValueError(event.kind)

    dispatcher = ListenerDispatcher()
    for kind in CHANGES:
        dispatcher.tell(broken, event(kind))
    await dispatcher.close()
    assert heard[0] is EventKind.ELECTED
    assert heard[-1] is EventKind.LOST
    assert "a listener raised" in caplog.text


async def test_an_unhashable_listener_will_do() -> None:
    class Unhashable(list[TermEvent]):
        def __call__(self, event: TermEvent) -> None:
            self.append(event)

    listener, dispatcher = Unhashable(), ListenerDispatcher()
    dispatcher.tell(listener, event(EventKind.ELECTED))
    dispatcher.tell(listener, event(EventKind.LOST))
    await dispatcher.close()
    assert len(listener) == 2


@pytest.mark.slow
async def test_listeners_that_come_and_go_leave_nothing_behind() -> None:
    """A new listener for each term, such as a lambda, makes neither threads nor memory grow."""
    dispatcher = ListenerDispatcher()
    heard: list[TermEvent] = []
    for token in range(5 * telling.IDLE_MAX):

        def listen(event: TermEvent, token: int = token) -> None:
            assert event.token == token
            heard.append(event)

        dispatcher.tell(listen, event(EventKind.ELECTED, token))
        while len(heard) <= token:
            await asyncio.sleep(0)
    assert len(dispatcher._queues) <= telling.IDLE_MAX + 1
    await dispatcher.close()
    assert not [thread for thread in threading.enumerate() if thread.name == "incumbent-teller"]


@pytest.mark.slow
@pytest.mark.timing
async def test_a_listener_that_hangs_stops_neither_renewals_nor_the_end(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """P21, P29: the term is renewed and released, other listeners hear of it, and closing waits for a bounded time."""
    monkeypatch.setattr(telling, "DRAIN_S_MAX", 0.1)
    hanging, heard = threading.Event(), list[EventKind]()

    def hang(_: TermEvent) -> None:
        hanging.set()
        threading.Event().wait(3)  # for ever, as far as this story goes

    def listen(event: TermEvent) -> None:
        heard.append(event.kind)

    async with asyncio.timeout(10), incumbent.connect(f"local://{tmp_path}/x", ttl=TTL_S) as cluster:
        for listener in (hang, listen):
            async with cluster.election("e", listener=listener).campaign() as term:
                await asyncio.sleep(3 * TTL_S)
                assert term.is_valid
        assert hanging.is_set()
    assert (heard[0], heard[-1]) == (EventKind.ELECTED, EventKind.RELEASED)
    assert heard.count(EventKind.EXTENDED) >= 3
    assert "a listener is blocked" in caplog.text
