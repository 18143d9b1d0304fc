"""The status pages of a voter: whether it is ready, whether it leads, and its metrics.

GET /livez     200 while the process runs and its loop answers
GET /readyz    200 when this voter knows a leader and keeps up with the committed entries, else 503
GET /leader    200 when this voter leads the cluster, else 503
GET /metrics   Prometheus text format 0.0.4

While a node waits to join its cluster, all but /livez respond with 503.
"""

import asyncio
import json
from collections.abc import Callable, Iterator, Mapping
from http import HTTPStatus
from itertools import accumulate
from typing import Any, Final

from incumbent.consensus.api import CAMPAIGN_NOTES, SERVING_NOTE, ReplicaLimits
from incumbent.consensus.leader_log.notes import NoteCode
from incumbent.ids import name_of
from incumbent.server import certificate, metrics_text
from incumbent.server.http import JSON, TEXT, Page, PageAnswer, Pages
from incumbent.system.clock import BoottimeClock
from incumbent.system.threads import on_loop
from incumbent.voter.loop.driver import Driver
from incumbent.voter.loop.metrics import BUCKETS_MS, Timings
from incumbent.voter.serving.operator_server import described
from incumbent.voter.voter import Voter, VoterStatus

LOOP_ANSWERS_S: Final = 1.0
"""If the event loop does not answer for this long, the voter does not count as alive."""
BEHIND_ENTRIES_MAX: Final = ReplicaLimits().committed_max
"""A voter applies this many in one step."""
HUNG_WRITE_NS: Final = 5_000_000_000
"""A voter whose write takes this long is not ready. The alert in examples/monitoring has the same threshold."""
ALIVE: Final = (HTTPStatus.OK, TEXT, "ok\n")
WAITING: Final = (
    HTTPStatus.SERVICE_UNAVAILABLE,
    JSON,
    json.dumps({"state": "waiting for cluster", "leads": False, "leader": None, "term": 0}) + "\n",
)

METRICS: Final = {
    "incumbent_voter_leads": ("gauge", "1 while this voter leads the cluster and serves"),
    "incumbent_voter_has_leader": ("gauge", "1 while this voter knows a leader"),
    "incumbent_voter_term": ("gauge", "the consensus term"),
    "incumbent_voter_commit_index": ("gauge", "the highest index known to be committed"),
    "incumbent_voter_applied_index": ("gauge", "the highest index applied"),
    "incumbent_voter_log_entries": ("gauge", "entries kept in the log"),
    "incumbent_voter_commit_lag": ("gauge", "entries in the log that are not known to be committed"),
    "incumbent_voter_revision": ("gauge", "the revision of the state"),
    "incumbent_voter_leases": ("gauge", "live sessions"),
    "incumbent_voter_cell_bytes": ("gauge", "size of all cells, limited by stored_bytes_max"),
    "incumbent_voter_member_bytes": ("gauge", "size of all members, limited by stored_bytes_max"),
    "incumbent_voter_stored_bytes_max": ("gauge", "this voter's setting stored_bytes_max"),
    "incumbent_voter_requests": ("gauge", "requests in flight"),
    "incumbent_voter_watches": ("gauge", "open watches"),
    "incumbent_voter_elections_total": ("counter", "campaigns for the cluster's leadership"),
    "incumbent_voter_terms_led_total": ("counter", "terms that this voter led and served"),
    "incumbent_voter_handovers_total": ("counter", "times that a leader asked this voter to take over"),
    "incumbent_voter_leaderless_seconds_total": ("counter", "time without a known leader"),
    "incumbent_voter_leader_silence_seconds_max": (
        "gauge",
        "the longest gap between the leader's messages in the last minute",
    ),
    "incumbent_voter_leader_silence_duration_seconds": (
        "histogram",
        "time between two messages of the leader",
    ),
    "incumbent_voter_fsync_duration_seconds": ("histogram", "the duration of disk writes"),
    "incumbent_voter_fsync_seconds_max": ("gauge", "the longest disk write in the last minute"),
    "incumbent_voter_fsync_seconds_total": ("counter", "time spent in disk writes"),
    "incumbent_voter_fsyncs_total": ("counter", "disk writes"),
    "incumbent_voter_commands_total": ("counter", "commands received"),
    "incumbent_voter_reads_total": ("counter", "reads received"),
    "incumbent_voter_renewals_total": ("counter", "renewals received"),
    "incumbent_voter_relayed_total": ("counter", "requests relayed for clients that cannot reach the leader"),
    "incumbent_voter_requests_refused_total": ("counter", "rejected requests, by reason"),
    "incumbent_voter_events_total": ("counter", "consensus events, by code"),
    "incumbent_voter_connected": ("gauge", "connected peers"),
    "incumbent_voter_reachable": ("gauge", "1 while this voter is connected to another, by voter"),
    "incumbent_voter_dropped_total": ("counter", "messages and requests dropped, by reason"),
    "incumbent_voter_connections_refused_total": ("counter", "rejected connections, by reason"),
}
LABELS: Final = {"incumbent_voter_events_total": "event", "incumbent_voter_reachable": "voter"}
"""The other metrics with a label have `reason`."""


def pages(voter: Voter, loop: asyncio.AbstractEventLoop) -> Pages:
    """The pages for `StatusServer`, which calls them from its threads."""
    return pages_from_start(lambda: voter, loop)


def pages_from_start(current: Callable[[], Voter | None], loop: asyncio.AbstractEventLoop) -> Pages:
    """Like `pages`, for a node that may not have joined its cluster yet. Until it has, `current` returns None."""

    def page(of_voter: Callable[[Voter], PageAnswer], while_waiting: PageAnswer) -> Page:
        def answer() -> PageAnswer:
            voter = current()
            return while_waiting if voter is None else of_voter(voter)

        def ask(_: str) -> PageAnswer:
            try:
                return on_loop(loop, answer, LOOP_ANSWERS_S)
            except TimeoutError:
                return (
                    HTTPStatus.SERVICE_UNAVAILABLE,
                    TEXT,
                    f"the loop did not answer for {LOOP_ANSWERS_S} s\n",
                )

        return ask

    return {
        "/livez": page(lambda _: ALIVE, ALIVE),
        "/readyz": page(_ready, WAITING),
        "/leader": page(_leader, WAITING),
        "/metrics": page(_metrics, WAITING),
    }


def _metrics(voter: Voter) -> PageAnswer:
    return metrics_text.response(exposition(voter))


def _ready(voter: Voter) -> PageAnswer:
    known = voter.driver.summary().leader is not None and not voter.driver.ended
    status = HTTPStatus.OK if known and _keeps_up(voter.driver) else HTTPStatus.SERVICE_UNAVAILABLE
    return status, JSON, json.dumps(described(voter.driver)) + "\n"


def _keeps_up(driver: Driver) -> bool:
    """Entries are applied after the present write. So a busy voter on a slow disk is always a little behind."""
    summary = driver.summary()
    behind = summary.commit - summary.applied
    writing_ns = driver.status().metrics.writes.unfinished_ns(BoottimeClock().now_ns())
    if writing_ns is None:
        return behind == 0
    return behind <= BEHIND_ENTRIES_MAX and writing_ns < HUNG_WRITE_NS


def _leader(voter: Voter) -> PageAnswer:
    leadership = voter.driver.leadership
    leads = leadership.serving and not voter.driver.ended
    body = {"leads": leads, "leader": leadership.leader, "term": leadership.term}
    return (HTTPStatus.OK if leads else HTTPStatus.SERVICE_UNAVAILABLE), JSON, json.dumps(body) + "\n"


def exposition(voter: Voter) -> Iterator[str]:
    """The lines of the metrics page."""
    status = voter.status()
    replica, metrics, counts = status.driver.node.replica, status.driver.metrics, status.driver.counts
    now_ns = BoottimeClock().now_ns()
    values: dict[str, Any] = {
        "incumbent_voter_leads": int(replica.serving),
        "incumbent_voter_has_leader": int(replica.leader is not None),
        "incumbent_voter_term": replica.term,
        "incumbent_voter_commit_index": replica.commit,
        "incumbent_voter_applied_index": replica.applied,
        "incumbent_voter_log_entries": replica.last_index - replica.first_index + 1,
        "incumbent_voter_commit_lag": replica.last_index - replica.commit,
        "incumbent_voter_revision": status.driver.node.revision,
        "incumbent_voter_leases": status.driver.node.leases,
        "incumbent_voter_cell_bytes": status.driver.node.cell_bytes,
        "incumbent_voter_member_bytes": status.driver.node.member_bytes,
        "incumbent_voter_stored_bytes_max": status.stored_bytes_max,
        "incumbent_voter_requests": status.driver.node.requests,
        "incumbent_voter_watches": status.driver.watches,
        "incumbent_voter_elections_total": sum(counts.get(code, 0) for code in CAMPAIGN_NOTES),
        "incumbent_voter_terms_led_total": counts.get(SERVING_NOTE, 0),
        "incumbent_voter_handovers_total": counts.get(NoteCode.CAMPAIGN_HANDED_OVER.value, 0),
        "incumbent_voter_leaderless_seconds_total": metrics.leaderless_ns_at(now_ns) / 1e9,
        "incumbent_voter_leader_silence_seconds_max": metrics.silences.peak_ns(now_ns) / 1e9,
        "incumbent_voter_leader_silence_duration_seconds": metrics.silences,
        "incumbent_voter_fsync_duration_seconds": metrics.writes,
        "incumbent_voter_fsync_seconds_max": metrics.writes.peak_ns(now_ns) / 1e9,
        "incumbent_voter_fsync_seconds_total": metrics.writes.total_ns / 1e9,
        "incumbent_voter_fsyncs_total": sum(metrics.writes.counts),
        "incumbent_voter_commands_total": metrics.commands,
        "incumbent_voter_reads_total": metrics.reads,
        "incumbent_voter_renewals_total": metrics.renewals,
        "incumbent_voter_relayed_total": metrics.relayed,
        "incumbent_voter_requests_refused_total": dict(metrics.refused),
        "incumbent_voter_events_total": dict(counts),
        "incumbent_voter_connected": sum(status.connected.values()),
        "incumbent_voter_reachable": _reachable(status),
        "incumbent_voter_dropped_total": {**metrics.dropped, **_those(status.network, "dropped")},
        "incumbent_voter_connections_refused_total": _those(status.network, "refused"),
    }
    yield from certificate.exposition()
    for name, (kind, text) in METRICS.items():
        yield from metrics_text.header(name, kind, text)
        value = values[name]
        if isinstance(value, dict):
            label = LABELS.get(name, "reason")
            for which, count in sorted(value.items()):
                yield metrics_text.sample(name, count, **{label: which})
        elif isinstance(value, Timings):
            yield from _histogram(name, value)
        else:
            yield metrics_text.sample(name, value)


def _reachable(status: VoterStatus) -> dict[str, int]:
    """Learners are left out, because a majority doesn't need them."""
    names = {name_of(voter) for voter in status.voters} - {name_of(status.me)}
    return {name: int(status.connected.get(name, False)) for name in names}


def _histogram(name: str, timings: Timings) -> Iterator[str]:
    bounds = [*(str(ms / 1000) for ms in BUCKETS_MS), "+Inf"]
    for bound, count in zip(bounds, accumulate(timings.counts), strict=True):
        yield metrics_text.sample(f"{name}_bucket", count, le=bound)
    yield metrics_text.sample(f"{name}_sum", timings.total_ns / 1e9)
    yield metrics_text.sample(f"{name}_count", sum(timings.counts))


def _those(counts: Mapping[str, int], kind: str) -> dict[str, int]:
    return {reason: count for reason, count in counts.items() if reason.startswith(kind)}
