"""Lineages reveal an engine that lost writes, and the comparison of logs finds who may lead then."""

from incumbent.recipes.log.comparison import LogReport, compare_logs, compare_torn_logs
from incumbent.recipes.log.lineage import TERMS_MAX, Lineage, LineageTerm

ALL = {"a": "a1", "b": "b1", "c": "c1"}
BACKUP = Lineage().led_by(10, "a1")
LATER = BACKUP.led_by(20, "b1")
RESTORED = BACKUP.led_by(30, "a1")


def report(process, lineage, *runs, **fields):
    runs = ((0, 0), *runs)
    fields = {"members": ALL, "minimum": 2, "history": 1, "runs": runs, "position": runs[-1]} | fields
    return LogReport(processes=(process,), lineage=lineage, **fields)


def after_restore(**fields):
    return {
        "a": report("a1", RESTORED, (10, 5), (30, 99), **fields),
        "b": report("b1", LATER, (10, 5), (20, 50), **fields),
        "c": report("c1", LATER, (10, 5), (20, 49), **fields),
    }


def test_lineage_covers_only_the_writes_that_led_to_it():
    assert LATER.covers(BACKUP.last)
    assert Lineage().covers(Lineage().last)
    assert not Lineage().covers(BACKUP.last)
    assert not RESTORED.covers(LATER.last)
    assert not RESTORED.changed(9).covers(BACKUP.changed(1).last)
    assert not BACKUP.led_by(20, "a1").covers(LATER.last)  # the same token, issued twice
    assert not Lineage().led_by(40, "c1").covers(LATER.last)  # the name was reused


def test_lineage_is_bounded():
    lineage = BACKUP
    for epoch in range(11, 11 + TERMS_MAX):
        lineage = lineage.led_by(epoch, "a1")
    assert len(lineage.terms) == TERMS_MAX
    assert lineage.has_forgotten(BACKUP.last)
    assert not lineage.covers(LineageTerm(9))


def test_stale_leader_loses_despite_newest_and_longest_log():
    """P60."""
    assert compare_logs(after_restore(), ALL).complete == ("b",)


def test_disputed_leader_loses_although_the_others_have_seen_its_term():
    """P60."""
    reports = {
        "a": report("a1", RESTORED, (10, 5), (30, 99)),
        "b": report("b1", RESTORED, (10, 49), disputes=30),
        "c": report("c1", RESTORED, (10, 50)),
    }
    assert compare_logs(reports, ALL).complete == ("c",)
    followed = reports | {"c": report("c1", RESTORED, (10, 5), (30, 99))}
    assert "a, c lost records" in compare_logs(followed, ALL).problem


def test_comparison_waits_for_every_known_replica():
    reports = after_restore()
    del reports["b"]
    assert compare_logs(reports, {}) == ((), "waiting for b to start")


def test_nobody_leads_if_both_branches_may_have_committed():
    """P60."""
    assert "diverged" in compare_logs(after_restore(minimum=1), ALL).problem
    lost_witness = after_restore() | {"c": report("c2", Lineage())}
    assert "diverged" in compare_logs(lost_witness, ALL).problem


def test_fewer_disks_than_the_minimum_may_be_lost():
    reports = after_restore() | {"a": report("a2", Lineage())}
    assert compare_logs(reports, {}).complete == ("b",)
    assert "a, b lost records" in compare_logs(reports | {"b": report("b2", Lineage())}, {}).problem


def test_forced_history_overrules_the_earlier_one():
    reports = after_restore() | {"a": report("a1", RESTORED, (10, 5), (30, 6), history=2)}
    assert compare_logs(reports, ALL).complete == ("a",)


def test_torn_log_leads_only_if_no_better_copy_can_exist():
    torn = {
        name: report(ALL[name], BACKUP, (10, end), torn=True)
        for name, end in zip("abc", (4, 5, 3), strict=True)
    }
    assert compare_torn_logs(torn, ALL).complete == ("b",)
    assert compare_torn_logs({"a": torn["a"]}, ALL) == ((), "waiting for b, c to start")
    assert compare_torn_logs({"a": torn["a"], "c": report("c1", BACKUP, (10, 3))}, ALL).complete == ("c",)
