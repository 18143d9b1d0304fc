"""The checker accepts what is true, and finds each kind of untruth."""

from dataclasses import replace

import pytest

from incumbent.check.history import HistoryEvent, HistoryEventKind
from tests.incidents.comparison import FAILOVER_MS, TOLERANCE_MS, Comparison, Mismatch
from tests.incidents.truth import ClockStep, RealTerm, Truth, wall_ms
from tests.incidents.views import Sample, Scrape, of_command, of_dashboard

OFF = TOLERANCE_MS + 1
TRUTH = Truth(
    [RealTerm(1, "a", 1000, 5000), RealTerm(3, "b", 9000, 30_000, error="ValueError")],
    worked_ms=[5000, 20_000, 30_000],
)
FIRST = {"token": 1, "candidate": "a", "began_ms": 1000, "ended_ms": 5000, "reason": "expired"}
SECOND = {"token": 3, "candidate": "b", "began_ms": 9000, "gap_ms": 4000}
LATE_MS = 30_001 + FAILOVER_MS


def history(first=None, second=None):
    return of_command("history", 9500, 9500, 0, {"history": [FIRST | (first or {}), SECOND | (second or {})]})


def found(*samples, truth=TRUTH, causes=()):
    return Comparison(truth).add_samples(samples, causes).mismatches


def test_a_true_history_is_clean_and_counted():
    comparison = Comparison(TRUTH).add_samples([history(), history({"ended_ms": 5000 + TOLERANCE_MS})])
    assert comparison.is_clean
    assert comparison.counts == {"history": 2, "starts": 2, "ends": 1, "gaps": 1}
    assert not Comparison(TRUTH).add_samples([Sample("history", 0, 0)]).is_clean


@pytest.mark.parametrize(
    ("first", "second", "mismatches"),
    [
        ({"began_ms": 1000 + OFF}, {}, {Mismatch.START}),
        ({"began_ms": 1000 - OFF}, {}, {Mismatch.START}),
        ({"ended_ms": 5000 + OFF}, {}, {Mismatch.END}),
        ({"ended_after_ms": 3000, "ended_ms": 9000}, {"gap_ms": None, "gap_max_ms": 6000}, set()),
        ({"ended_after_ms": 5000 + OFF, "ended_ms": 9000}, {}, {Mismatch.END}),
        ({"ended_after_ms": 3000, "ended_ms": 9001}, {}, {Mismatch.OVERLAP}),
        ({"ended_ms": None}, {}, {Mismatch.OVERLAP}),
        ({}, {"gap_ms": 139}, {Mismatch.GAP}),
        ({}, {"gap_ms": 0}, {Mismatch.GAP}),
        ({}, {"gap_ms": None, "gap_max_ms": 4000 - OFF}, {Mismatch.GAP}),
        ({}, {"gap_ms": None}, {Mismatch.NO_GAP}),
        ({"candidate": "b"}, {}, {Mismatch.INVENTED}),
        ({}, {"token": 4}, {Mismatch.INVENTED}),
        ({"error": "ValueError"}, {}, {Mismatch.ERROR}),
        ({}, {"ended_ms": 30_000, "reason": "body_ended"}, {Mismatch.ERROR}),
        ({}, {"ended_ms": 30_000, "reason": "body_ended", "error": "ValueError"}, set()),
    ],
)
def test_each_value_of_a_history_is_compared(first, second, mismatches):
    assert found(history(first, second)) == mismatches


@pytest.mark.parametrize(("renewed_ms", "mismatches"), [(0, set()), (7000, {Mismatch.MISSING})])
def test_a_term_may_be_missing_only_if_it_could_not_be_recorded(renewed_ms, mismatches):
    terms = [TRUTH.terms[0], RealTerm(2, "c", 6000, 8000, renewed_ms), TRUTH.terms[1]]
    assert found(history(), truth=replace(TRUTH, terms=terms)) == mismatches


@pytest.mark.parametrize(
    ("began_ms", "fault_ms", "mismatches"),
    [
        (7000, 7010, set()),
        (7000, 7001 + FAILOVER_MS, {Mismatch.INVENTED}),
        (12_000, 12_010, {Mismatch.INVENTED}),
    ],
    ids=["next to a fault", "without a fault", "during another term"],
)
def test_a_record_without_a_term_is_accepted_only_next_to_a_fault(began_ms, fault_ms, mismatches):
    sample = history({}, {"token": 2, "candidate": "c", "began_ms": began_ms})
    assert found(sample, truth=replace(TRUTH, faults_ms=[fault_ms])) == mismatches


def test_a_stepped_clock_explains_only_its_own_error():
    truth = replace(TRUTH, steps=[ClockStep("b", 0, 60_000), ClockStep("b", 2000, 3_600_000)])
    assert found(history({}, {"began_ms": 3_609_000, "gap_ms": 3_604_000}), truth=truth) == set()
    assert found(history({}, {"began_ms": 69_000}), truth=truth) == {Mismatch.START}
    assert found(history({"ended_ms": 7000}, {"began_ms": 3_609_000}), truth=truth) == {Mismatch.END}


def why(*codes, at_ms=LATE_MS):
    return of_command("why", at_ms, at_ms, 0, {"why": [{"code": code, "text": ""} for code in codes]})


def dashboard(state, status="live", **term):
    first = {"token": "1", "candidate": "a", "began": 1000, "ended": 5000, "estimated": False, "gap": None}
    view = {"row": {"state": state, "leader": "b"}, "terms": [first | {"reason": "expired"} | term]}
    return of_dashboard({"state": status, "now": LATE_MS}, view, LATE_MS)


def listed(problem):
    return of_command("list", LATE_MS, LATE_MS, 0, {"elections": [{"leader": "b", "problem": problem}]})


@pytest.mark.parametrize(
    ("sample", "mismatches"),
    [
        (of_command("status", LATE_MS, LATE_MS, 0, {"leader": "b"}), {Mismatch.HEALTHY}),
        (of_command("status", LATE_MS, LATE_MS, 1, {"leader": None}), set()),
        (of_command("status", LATE_MS, LATE_MS, 0, {"leader": "b", "problems": ["failing"]}), set()),
        (listed(None), {Mismatch.HEALTHY}),
        (listed({"code": "stuck"}), set()),
        (dashboard("ok"), {Mismatch.HEALTHY}),
        (dashboard("idle"), {Mismatch.HEALTHY}),
        (dashboard("ok", status="unreachable"), set()),
        (dashboard("problem"), set()),
        (dashboard("problem", ended=9000), {Mismatch.END}),
        (why("leads", "stuck"), {Mismatch.HEALTHY}),
        (why("stuck", "leads"), set()),
        (why("no_candidates"), {Mismatch.CAUSE}),
        (why("leads", at_ms=LATE_MS - 1), set()),
        (of_command("status", 20_000, 20_000, 0, {"leader": "a"}), {Mismatch.LEADER}),
    ],
)
def test_views_must_notice_that_nobody_works(sample, mismatches):
    assert found(sample, causes=["stuck"]) == mismatches


def test_a_failover_begins_again_with_each_fault():
    assert found(why("leads"), truth=replace(TRUTH, faults_ms=[LATE_MS - 1])) == set()


@pytest.mark.parametrize(
    ("at_ms", "leads", "terms", "failed", "is_right"),
    [
        (20_000, 1, 1, 0, True),
        (30_000, 0, 1, 0, True),
        (40_000, 0, 1, 1, True),
        (20_000, 0, 1, 0, False),
        (40_000, 1, 1, 1, False),
        (20_000, 1, 2, 0, False),
        (40_000, 0, 1, 0, False),
    ],
)
def test_the_metrics_are_compared(at_ms, leads, terms, failed, is_right):
    values = {"leads": leads, "terms_total": terms, "terms_failed_total": failed}
    series = {f'incumbent_{name}{{election="e"}}': value for name, value in values.items()}
    comparison = Comparison(TRUTH).add_scrapes([Scrape("board", "b", 0, at_ms, at_ms, series)])
    assert comparison.mismatches == (set() if is_right else {Mismatch.METRIC})


def test_a_paused_leaders_term_ends_at_its_deadline():
    who = {"election": "e", "candidate": "a", "process": "1", "token": 1}
    events = [
        HistoryEvent(HistoryEventKind.ELECTED, 0, 1, deadline_ns=2 * 10**9, **who),
        HistoryEvent(HistoryEventKind.ENDED, 9 * 10**9, 2, **who),
    ]
    assert Truth.of(events).terms[0].ended_ms == wall_ms(2 * 10**9)
