"""The HTTP face says who leads by the clock at the moment of the question."""

import asyncio
import http.client
import json
import socket
import struct
import time
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import pytest

import incumbent
from incumbent.errors import InvalidInput
from incumbent.leadership.events import EventKind, TermEvent
from incumbent.leadership.reasons import Reason
from incumbent.server import voter
from incumbent.server.board import Board
from incumbent.server.http import CONNECTIONS_MAX, StatusServer, warn_if_open
from incumbent.server.labels import NAMES_MAX
from incumbent.server.terms import METRICS, pages
from tests.skips import has_ipv6

S = 1_000_000_000


@dataclass
class Clock:
    ns: int = 0

    def now_ns(self) -> int:
        return self.ns


def event(kind: EventKind, *, deadline_s: int, token: int = 5, reason: Reason | None = None) -> TermEvent:
    return TermEvent(
        kind=kind, election="e/1", candidate='a"b', token=token, time_ns=0, pid=1, deadline_ns=deadline_s * S, reason=reason
    )  # fmt: skip


@pytest.fixture
def clock() -> Clock:
    return Clock()


@pytest.fixture
def board(clock: Clock) -> Board:
    return Board(clock)


@pytest.fixture
def server(board: Board) -> Iterator[StatusServer]:
    with StatusServer(pages(board), ("127.0.0.1", 0)) as server:
        yield server


def get(server: StatusServer, path: str) -> tuple[int, str]:
    connection = http.client.HTTPConnection(*server.address, timeout=5)
    try:
        connection.request("GET", path)
        response = connection.getresponse()
        return response.status, response.read().decode()
    finally:
        connection.close()


def test_it_lives_and_leads_nothing_yet(server: StatusServer) -> None:
    assert get(server, "/livez") == (200, "ok\n")
    assert get(server, "/leader") == (503, '{"leads": []}\n')


def test_it_says_that_it_leads_until_the_deadline_and_not_after(
    server: StatusServer, board: Board, clock: Clock
) -> None:
    """P11: nothing was told of the loss, and still the answer is no."""
    board(event(EventKind.ELECTED, deadline_s=5, token=2**60 + 1))
    status, body = get(server, "/leader/e%2F1")
    assert status == 200
    assert json.loads(body)["leads"] == [
        {"election": "e/1", "candidate": 'a"b', "token": str(2**60 + 1), "remaining_s": 5.0}
    ]
    assert get(server, "/leader/other")[0] == 503
    clock.ns = 5 * S
    assert get(server, "/leader/e%2F1")[0] == 503
    board(event(EventKind.EXTENDED, deadline_s=9))
    assert get(server, "/leader")[0] == 200
    board(event(EventKind.LOST, deadline_s=9, reason=Reason.EXPIRED))
    assert get(server, "/leader")[0] == 503


def test_failures_are_counted_from_zero(server: StatusServer, board: Board) -> None:
    for error, count in ((None, 0), ("ValueError", 1)):
        board(event(EventKind.ELECTED, deadline_s=5))
        board(replace(event(EventKind.RELEASED, deadline_s=5, reason=Reason.BODY_ENDED), error=error))
        values = dict(line.rsplit(" ", 1) for line in get(server, "/metrics")[1].splitlines())
        who = '{election="e/1",candidate="a\\"b"}'
        assert values[f"incumbent_terms_failed_total{who}"] == str(count)
        assert 0 <= time.time() - float(values[f"incumbent_start_time_seconds{who}"]) < 60


def test_metrics_count_terms_renewals_and_reasons(server: StatusServer, board: Board) -> None:
    board(event(EventKind.ELECTED, deadline_s=5))
    board(event(EventKind.EXTENDED, deadline_s=7))
    board(event(EventKind.JEOPARDY, deadline_s=7))
    lines = get(server, "/metrics")[1].splitlines()
    who = 'election="e/1",candidate="a\\"b"'
    assert f"incumbent_leads{{{who}}} 1" in lines
    assert f"incumbent_jeopardy{{{who}}} 1" in lines
    assert f"incumbent_lease_remaining_seconds{{{who}}} 7" in lines
    assert f'incumbent_terms_ended_total{{{who},reason="expired"}} 0' in lines
    board(event(EventKind.LOST, deadline_s=7, reason=Reason.EXPIRED))
    lines = get(server, "/metrics")[1].splitlines()
    assert f"incumbent_leads{{{who}}} 0" in lines
    assert f"incumbent_terms_total{{{who}}} 1" in lines
    assert f"incumbent_renewals_total{{{who}}} 1" in lines
    assert f'incumbent_terms_ended_total{{{who},reason="expired"}} 1' in lines
    assert all(f"# TYPE {name} {kind}" in lines for name, (kind, _) in METRICS.items())


async def test_a_candidate_that_has_never_led_is_exported(server, board, tmp_path):
    async with incumbent.connect(tmp_path) as cluster:
        cluster.election("jobs", candidate="a", listener=board)
    assert 'incumbent_leads{election="jobs",candidate="a"} 0' in get(server, "/metrics")[1].splitlines()
    assert get(server, "/leader/jobs")[0] == 503


def test_large_counters_are_exact(server, board):
    board(event(EventKind.ELECTED, deadline_s=5))
    board._totals["e/1", 'a"b'].events[EventKind.EXTENDED] = 12_345_678
    assert '"} 12345678\n' in get(server, "/metrics")[1]


def test_many_names_are_merged_in_the_metrics_but_not_in_the_health_checks(server, board):
    for number in range(NAMES_MAX + 50):
        for name in (f"lock/{number}", f"order-{number}"):
            board(replace(event(EventKind.ELECTED, deadline_s=5), election=name))
            board(replace(event(EventKind.RELEASED, deadline_s=5, reason=Reason.BODY_ENDED), election=name))
    board(event(EventKind.ELECTED, deadline_s=5))
    assert (len(board.standings()), len(board._terms)) == (2 * NAMES_MAX + 2, 1)
    lines = get(server, "/metrics")[1].splitlines()
    assert any(line.startswith('incumbent_terms_total{election="lock/0",') for line in lines)
    assert 'incumbent_terms_total{election="lock/*",candidate=""} 50' in lines
    assert 'incumbent_terms_total{election="(other)",candidate=""} 51' in lines
    assert get(server, "/leader/e%2F1")[0] == 200


def test_an_unknown_page_names_the_known_ones(server: StatusServer) -> None:
    status, body = get(server, "/")
    assert status == 404
    assert "/metrics" in body


def test_a_port_in_use_is_refused_by_field(server: StatusServer, board: Board) -> None:
    with pytest.raises(InvalidInput, match="^listen: "):
        StatusServer(pages(board), server.address)


@pytest.mark.slow
def test_a_probe_is_answered_among_a_thousand_silent_connections(server: StatusServer) -> None:
    """P77: a liveness probe that is closed unanswered has a healthy node restarted."""
    silent = []
    try:
        for number in range(1000):
            silent.append(socket.create_connection(server.address, timeout=5))
            if number % 250 == 249:
                assert get(server, "/livez") == (200, "ok\n")
        assert len(server._server.connections) <= CONNECTIONS_MAX
    finally:
        for each in silent:
            each.close()


def test_the_time_for_a_request_is_for_all_of_it(
    server: StatusServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    """One byte now and then keeps no place."""
    monkeypatch.setattr("incumbent.server.http.REQUEST_TIMEOUT_S", 0.5)
    with socket.create_connection(server.address, timeout=5) as slow:
        began = time.monotonic()
        with suppress(OSError):
            while time.monotonic() - began < 30:
                slow.sendall(b"G")
                slow.settimeout(0.1)
                with suppress(TimeoutError):
                    assert slow.recv(1) == b""
                    break
        assert time.monotonic() - began < 20


@pytest.mark.slow
def test_a_connection_may_ask_again(server: StatusServer, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each request has its own time."""
    monkeypatch.setattr("incumbent.server.http.REQUEST_TIMEOUT_S", 1.0)
    connection = http.client.HTTPConnection(*server.address, timeout=5)
    for _ in range(3):
        connection.request("GET", "/livez")
        assert connection.getresponse().read() == b"ok\n"
        assert connection.sock is not None, "the server has closed the connection"
        time.sleep(0.5)
    connection.close()


def test_a_reset_connection_is_one_line_for_who_debugs(
    server: StatusServer, caplog: pytest.LogCaptureFixture, capfd: pytest.CaptureFixture[str]
) -> None:
    caplog.set_level("DEBUG")
    with socket.create_connection(server.address, timeout=5) as broken:
        broken.sendall(b"GET /livez HT")
        broken.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))  # close() resets it
    for _ in range(500):
        if caplog.records:
            break
        time.sleep(0.01)
    assert [(record.levelname, record.exc_info) for record in caplog.records] == [("DEBUG", None)]
    assert capfd.readouterr() == ("", "")


def test_pages_that_others_can_read_are_told_of_at_every_start(caplog: pytest.LogCaptureFixture) -> None:
    warn_if_open(("127.0.0.1", 8080), insecure=False)
    assert caplog.messages == []
    warn_if_open(("10.0.0.1", 8080), insecure=True)
    warn_if_open(("10.0.0.1", 8080), insecure=False)
    meant, not_said = caplog.messages
    assert "can read" in meant
    assert "--insecure" not in meant
    assert "--insecure" in not_said


@pytest.mark.slow
async def test_a_real_election_shows(tmp_path: Path) -> None:
    board = Board()
    with StatusServer(pages(board), ("127.0.0.1", 0)) as server:
        async with incumbent.connect(f"local://{tmp_path / 'x'}", ttl=2.0) as cluster:
            async with cluster.election("scheduler", listener=board).campaign() as term:
                await until_page(server, lambda status, page: status == 200 and page["leads"])
                _, body = get(server, "/leader/scheduler")
                assert json.loads(body)["leads"][0]["token"] == str(term.token)
            await until_page(server, lambda status, _: status == 503)


async def until_page(server: StatusServer, shows: Callable[[int, Any], object]) -> None:
    """Listeners hear in a thread of their own."""
    async with asyncio.timeout(10):
        while True:
            status, body = get(server, "/leader/scheduler")
            if shows(status, json.loads(body)):
                return
            await asyncio.sleep(0.01)


def test_every_metric_is_documented() -> None:
    page = (Path(__file__).parent.parent.parent / "docs" / "reference" / "metrics.md").read_text()
    assert [name for name in [*METRICS, *voter.METRICS] if f"`{name}`" not in page] == []


@pytest.mark.parametrize("method", ["HEAD", "OPTIONS"])
def test_other_methods_of_load_balancers_get_the_same_status(server, board, method):
    with closing(http.client.HTTPConnection(*server.address, timeout=30)) as connection:

        def status():  # on one connection, where a body after HEAD would corrupt the next response
            connection.request(method, "/leader")
            with connection.getresponse() as response:
                response.read()
                return response.status

        assert status() == 503
        board(event(EventKind.ELECTED, deadline_s=5))
        assert status() == 200


def test_it_listens_on_ipv6(board):
    if not has_ipv6():
        pytest.skip("this machine has no IPv6 loopback address")
    with StatusServer(pages(board), ("::1", 0)) as server:
        assert get(server, "/livez") == (200, "ok\n")


def test_a_query_is_ignored_and_a_name_may_contain_slashes(server, board):
    board(event(EventKind.ELECTED, deadline_s=5))
    for path in ("/livez?x=1", "/leader/e/1", "/leader/e%2F1?x=/"):
        assert get(server, path)[0] == 200
    assert get(server, "/leader/e/2")[0] == 503
    assert get(server, "/livez/x")[0] == 404
