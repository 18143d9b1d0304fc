"""Connections of one session: what they must not mix up."""

import asyncio
import math
import struct
from collections.abc import Iterator
from typing import Any

import pytest
from msgspec.structs import replace

from incumbent.engines.zookeeper import renewal, session_connection, session_requests, wire
from incumbent.engines.zookeeper.hosts import ZooKeeperHosts
from incumbent.engines.zookeeper.reference import ZooKeeperReference
from incumbent.engines.zookeeper.session_requests import SessionRequests
from incumbent.errors import EngineUnavailable, ProtocolViolation
from tests.sim.loop import simulate

REFERENCE = ZooKeeperReference(
    "/incumbent", "/incumbent/s", 7, b"secret", 5.0, 0.0, 5000, (("127.0.0.1", 1), ("127.0.0.1", 2))
)


class Line:
    """Stands for a Visit, and answers everything."""

    over = False
    login = None

    def __init__(self, xids: Iterator[int], used: list[int]) -> None:
        self.xids = xids
        self._used = used

    async def ask(self, *requests: wire.Request) -> list[wire.WireAnswer]:
        self._used += [next(self.xids) for _ in requests]
        return [wire.WireAnswer(1, wire.OK) for _ in requests]

    def close(self) -> None:
        pass


async def test_no_two_requests_of_a_session_have_the_same_number(monkeypatch: pytest.MonkeyPatch) -> None:
    """P3: a server takes a request for done when one of its session and its number is committed, also one that was asked for over
    an earlier connection to another server."""
    used: list[int] = []

    async def attach(*arguments: Any, instead: bool) -> Line:
        return Line(arguments[3], used)

    monkeypatch.setattr(renewal, "attach", attach)
    requests = SessionRequests(REFERENCE.settings, ZooKeeperHosts(REFERENCE.hosts), REFERENCE)
    requests.keep(Line(iter(range(40, 50)), used))  # type: ignore[arg-type]
    await requests.do(wire.exists("/a"), wire.exists("/b"))
    for _ in range(3):
        await requests.do(wire.exists("/a"), anew=True)
    assert used == [40, 41, 42, 43, 44]
    await requests.close()


@pytest.mark.parametrize(("response_s", "attempts"), [(0.1, 3), (1.5, 1)])
def test_a_renewal_waits_longer_for_a_server_whose_latest_response_was_slow(
    monkeypatch, response_s, attempts
):
    reference = replace(REFERENCE, timeout_ms=30_000)
    tried = []

    class SlowLine(Line):
        async def ask(self, *requests):
            await asyncio.sleep(response_s)
            return await super().ask(*requests)

    async def attach(*arguments, instead):
        tried.append(arguments[1])
        await asyncio.sleep(3)
        return Line(arguments[3], [])

    async def story(_):
        requests = SessionRequests(reference.settings, ZooKeeperHosts(reference.hosts), reference)
        requests.keep(SlowLine(iter(range(10)), []))
        await requests.do(wire.exists("/a"))
        await requests.do(wire.exists("/a"), anew=True)
        await requests.close()

    monkeypatch.setattr(renewal, "attach", attach)
    monkeypatch.setattr(session_requests, "THREAD_TIMEOUT_MS_MIN", math.inf)  # a thread has no virtual time
    simulate(story)
    assert len(tried) == attempts


def test_a_server_that_refused_and_then_hangs_gets_no_extra_time(monkeypatch):
    reference = replace(REFERENCE, timeout_ms=600_000, hosts=REFERENCE.hosts[:1])
    tried = []

    async def attach(*arguments, instead):
        tried.append(arguments[1])
        if len(tried) == 1:
            raise EngineUnavailable("connection refused")
        await asyncio.Event().wait()

    async def story(_):
        requests = SessionRequests(reference.settings, ZooKeeperHosts(reference.hosts), reference)
        with pytest.raises(EngineUnavailable, match="timed out"):
            async with asyncio.timeout(2 * session_requests.HOST_TIMEOUT_MAX_S):
                await requests.do(wire.exists("/a"))
        await requests.close()

    monkeypatch.setattr(renewal, "attach", attach)
    monkeypatch.setattr(session_requests, "THREAD_TIMEOUT_MS_MIN", math.inf)  # a thread has no virtual time
    simulate(story)
    assert len(tried) == 2


def test_two_who_hold_a_session_begin_at_different_numbers() -> None:
    first, second = session_connection.fresh_xids(), session_connection.fresh_xids()
    numbers = {next(first), next(second)}
    assert len(numbers) == 2  # of half a billion
    assert all(0 < number <= wire.XID_FIRST_MAX < wire.XID_OF_CLOSE for number in numbers)


@pytest.mark.parametrize(
    ("said", "error"),
    [
        (struct.pack(">i?i", wire.CHECK, False, 0), wire.OK),
        (struct.pack(">i?ii", -1, False, wire.NO_NODE, wire.NO_NODE), wire.NO_NODE),
        (struct.pack(">i?ii", -1, False, wire.SESSION_MOVED, wire.SESSION_MOVED), wire.SESSION_MOVED),
    ],
)
def test_what_a_transaction_says_is_read(said: bytes, error: int) -> None:
    """P1: the leader's word on whether a member is there counts, and not only what this server shows."""
    frame = struct.pack(">iqi", 5, 9, wire.OK) + said + struct.pack(">i?i", -1, True, -1)
    assert wire.answer(frame, wire.MULTI) == (5, wire.WireAnswer(9, error))


def test_a_transaction_that_says_nothing_is_refused() -> None:
    with pytest.raises(ProtocolViolation):
        wire.answer(struct.pack(">iqi", 5, 9, wire.OK), wire.MULTI)
