"""HTTP endpoints for a process's elections.

The endpoints are::

    GET /livez              200 while the process runs
    GET /ready              503 while the engine rejects this process's credentials, else 200; only with a cluster
    GET /leader             200 when this process leads at least one election, else 503
    GET /leader/ELECTION    200 when it leads that one, else 503
    GET /metrics            Prometheus text format 0.0.4

Each request checks the lease's deadline, so an expired term is never reported as leading.
"""

import json
from collections.abc import Iterator, Sequence
from http import HTTPStatus
from typing import Final, Protocol

from incumbent.errors import NotAllowed
from incumbent.leadership.reasons import RELEASED, Reason
from incumbent.server import certificate, metrics_text
from incumbent.server.board import Board, CandidateStatus
from incumbent.server.http import JSON, TEXT, PageAnswer, Pages
from incumbent.system.clock import wall_ms

METRICS: Final = {
    "incumbent_leads": ("gauge", "1 while this candidate leads"),
    "incumbent_jeopardy": ("gauge", "1 while this candidate leads and a renewal is overdue"),
    "incumbent_lease_remaining_seconds": ("gauge", "time until the term ends, unless it is renewed"),
    "incumbent_terms_total": ("counter", "terms begun"),
    "incumbent_renewals_total": ("counter", "renewals confirmed during terms"),
    "incumbent_terms_ended_total": ("counter", "terms ended, by reason"),
    "incumbent_terms_failed_total": ("counter", "terms whose work raised, or whose command failed"),
    "incumbent_start_time_seconds": ("gauge", "when these metrics began to count, as a Unix time"),
}


class HasLastError(Protocol):
    """A cluster object of either API."""

    @property
    def last_error(self) -> BaseException | None: ...


LOSSES: Final = tuple(str(reason) for reason in Reason if reason not in RELEASED)
"""Their series start at 0, because Prometheus doesn't count the step from a missing series as an increase."""


def pages(board: Board, cluster: HasLastError | None = None) -> Pages:
    """Return the endpoints for `StatusServer`. They include ``/ready`` if you pass a `cluster`."""
    ready: Pages = {} if cluster is None else {"/ready": lambda _: _ready(cluster)}
    started_s = wall_ms() / 1000
    return {
        **ready,
        "/livez": lambda _: (HTTPStatus.OK, TEXT, "ok\n"),
        "/leader": lambda _: _leader(board.leading()),
        "/leader/": lambda election: _leader([s for s in board.leading() if s.election == election]),
        "/metrics": lambda _: metrics_text.response(_exposition(board.standings(), started_s)),
    }


def _ready(cluster: HasLastError) -> PageAnswer:
    error = cluster.last_error
    if isinstance(error, NotAllowed):
        return HTTPStatus.SERVICE_UNAVAILABLE, TEXT, "the engine rejects this process\n"
    if error is not None:  # an outage affects every process, so it must not take them all out of service
        return HTTPStatus.OK, TEXT, "running, but requests to the engine fail; see the log\n"
    return HTTPStatus.OK, TEXT, "ok\n"


def _leader(leads: Sequence[CandidateStatus]) -> PageAnswer:
    body = {
        # Tokens are sent as text too: JSON readers that use doubles lose bits above 2**53.
        "leads": [
            {
                "election": s.election,
                "candidate": s.candidate,
                "token": str(s.token),
                "remaining_s": round(s.remaining_s, 3),
            }
            for s in leads
        ]
    }
    return HTTPStatus.OK if leads else HTTPStatus.SERVICE_UNAVAILABLE, JSON, json.dumps(body) + "\n"


def _exposition(standings: Sequence[CandidateStatus], started_s: float) -> Iterator[str]:
    values: dict[str, list[tuple[CandidateStatus, dict[str, str], float]]] = {
        "incumbent_leads": [(s, {}, s.leads) for s in standings],
        "incumbent_jeopardy": [(s, {}, s.jeopardy) for s in standings],
        "incumbent_lease_remaining_seconds": [(s, {}, s.remaining_s) for s in standings],
        "incumbent_terms_total": [(s, {}, s.terms) for s in standings],
        "incumbent_renewals_total": [(s, {}, s.renewals) for s in standings],
        "incumbent_terms_ended_total": [
            (s, {"reason": reason}, n)
            for s in standings
            for reason, n in {**dict.fromkeys(LOSSES, 0), **dict(s.ended)}.items()
        ],
        "incumbent_terms_failed_total": [(s, {}, s.failed) for s in standings],
        "incumbent_start_time_seconds": [(s, {}, started_s) for s in standings],
    }
    yield from certificate.exposition()
    for name, (kind, text) in METRICS.items():
        yield from metrics_text.header(name, kind, text)
        for standing, labels, value in values[name]:
            number = int(value) if value.is_integer() else value
            yield metrics_text.sample(
                name, number, election=standing.election, candidate=standing.candidate, **labels
            )
