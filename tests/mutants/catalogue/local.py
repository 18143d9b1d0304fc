"""Faults in how the local engine skips and wakes waiters, compares clocks, and allows for outages."""

from typing import Final

from tests.mutants.mutant import Mutant, suite

STORE: Final = "engines/local/store.py"
OUTAGE_SOURCE: Final = "engines/local/outages.py"
OUTAGES: Final = "tests/engines/local/test_outages.py::test_"
SKIPPING: Final = "tests/engines/local/test_skipping.py::test_"
CLOCKS: Final = "tests/engines/local/test_clocks.py::test_"
WAKING: Final = "tests/engines/local/test_waking_one.py::test_"

LOCAL: Final[tuple[Mutant, ...]] = (
    Mutant(
        "a local claim leaves its member skippable",
        STORE,
        "            if is_marked:\n",
        "            if False:\n",
        (suite(f"{SKIPPING}a_repeated_stand_that_succeeds_removes_the_mark_permanently"),),
    ),
    Mutant(
        "a local claim succeeds although its member was just skipped",
        STORE,
        "self._check_member(member)  # it may have been skipped since it was read",
        "pass",
        (suite(f"{SKIPPING}a_claim_fails_if_its_member_is_skipped_after_the_read"),),
    ),
    Mutant(
        "a local skip removes a member without a mark",
        STORE,
        "(only_skippable and not self._is_skippable(member))",
        "False",
        (suite(f"{SKIPPING}a_member_from_join_is_never_skipped"),),
    ),
    Mutant(
        "a local database can lose a claim unnoticed, and then skip its holder",
        STORE,
        "self._change([])",
        "pass",
        (suite(f"{SKIPPING}a_holder_notices_a_restored_copy_that_lacks_its_claim"),),
    ),
    Mutant(
        "a local waiter watches only the process of the first member",
        STORE,
        "for row in (foremost, nearest)",
        "for row in (foremost,)",
        (suite(f"{WAKING}a_waiter_notices_at_once_that_all_in_front_have_died[0.0]"),),
    ),
    Mutant(
        "local clocks: sessions expire before the comparison",
        "engines/local/store.py",
        "self._clock.adopt(now_ns)",
        "self._expire(now_ns); self._clock.adopt(now_ns)",
        (suite(f"{CLOCKS}another_clock_is_rejected_until_the_holder_expires"),),
    ),
    Mutant(
        "local clocks: a read makes no comparison",
        "engines/local/store.py",
        " or not self._clock.is_ours()",
        "",
        (suite(f"{CLOCKS}another_clock_is_rejected_until_the_holder_expires"),),
    ),
    Mutant(
        "local clocks: every offset is zero",
        "engines/local/boot.py",
        "int(seconds) * 1_000_000_000 + int(nanoseconds)",
        "0",
        (suite(f"{CLOCKS}another_clock_is_rejected_until_the_holder_expires"),),
    ),
    Mutant(
        "local clocks: the children's offset is used",
        "engines/local/boot.py",
        "str(CHILDREN_TIME_NAMESPACE.readlink()) != namespace",
        "False",
        (suite(f"{CLOCKS}the_offset_is_unknown_after_creating_a_namespace_for_children"),),
    ),
    Mutant(
        "local clocks: an unknown clock counts as ours",
        "engines/local/clocks.py",
        "return 0 if namespace == self._boot.time_namespace else None",
        "return 0",
        (suite(f"{CLOCKS}a_holder_on_an_unknown_clock_that_looks_expired_keeps_one_more_lease[no-offsets]"),),
    ),
    Mutant(
        "local clocks: an old holder on the host's clock is ended",
        "engines/local/clocks.py",
        "(now_ns, host_ns)",
        "(now_ns, now_ns)",
        (suite(f"{CLOCKS}an_old_holder_in_another_container_is_not_expired"),),
    ),
    Mutant(
        "local clocks: a converted session can be renewed",
        "engines/local/clocks.py",
        "SET dead = 1, ",
        "SET ",
        (suite(f"{CLOCKS}a_holder_on_an_unknown_clock_that_looks_expired_keeps_one_more_lease[no-offsets]"),),
    ),
    Mutant(
        "local clocks: a converted session ends immediately",
        "engines/local/clocks.py",
        "= ? + ttl_ns + release_delay_ns",
        "= ?",
        (suite(f"{CLOCKS}a_holder_on_an_unknown_clock_that_looks_expired_keeps_one_more_lease[no-offsets]"),),
    ),
    Mutant(
        "local outages: no session is extended",
        STORE,
        "self._outages.extend_sessions()",
        "pass",
        (suite(f"{OUTAGES}a_holder_gets_one_lease_after_a_waiters_write_failed"),),
    ),
    Mutant(
        "local outages: a failed write is not noticed",
        "engines/local/reopening_store.py",
        "notice_outage(self._directory, self._now_ns())",
        "pass",
        (suite(f"{OUTAGES}a_holder_gets_one_lease_from_a_process_that_failed_to_connect"),),
    ),
    Mutant(
        "local outages: a wait for the lock is not noticed",
        STORE,
        "adopt(now_ns)\n            self._outages.notice_if_slow(began_ns)",
        "adopt(now_ns)",
        (suite(f"{OUTAGES}a_holder_gets_one_lease_after_a_transaction_stalled"),),
    ),
    Mutant(
        "local outages: a stalled commit is not noticed",
        STORE,
        "finally:\n            self._outages.notice_if_slow(began_ns)",
        "finally:\n            pass",
        (suite(f"{OUTAGES}a_holder_that_was_paused_with_the_write_lock_keeps_its_session"),),
    ),
    Mutant(
        "local outages: a slow renewal is not noticed",
        STORE,
        "began_ns)\n        self._outages.notice_if_slow(began_ns)",
        "began_ns)",
        (suite(f"{OUTAGES}a_holder_gets_one_lease_if_a_renewal_waited_only_for_the_end_of_an_outage"),),
    ),
    Mutant(
        "local outages: a renewal extends no other session",
        STORE,
        "if self._outages.affected_sessions():",
        "if False:",
        (suite(f"{OUTAGES}a_holder_gets_one_lease_after_a_waiters_write_failed"),),
    ),
    Mutant(
        "local outages: a late renewal is not repeated",
        STORE,
        " and not self._try_renew(secret, self._now_ns())",
        "",
        (suite(f"{OUTAGES}a_late_renewal_succeeds_if_a_waiter_extends_the_session_meanwhile"),),
    ),
    Mutant(
        "local outages: a session of another clock is extended",
        "engines/local/clocks.py",
        "?, dead = 1",
        "?",
        (suite(f"{OUTAGES}a_holder_on_another_clock_cannot_renew_after_an_outage"),),
    ),
    Mutant(
        "local outages: a session that is proven dead is extended",
        OUTAGE_SOURCE,
        "WHERE NOT dead",
        "WHERE 1",
        (suite(f"{OUTAGES}a_holder_that_was_proven_dead_gets_no_lease"),),
    ),
    Mutant(
        "local outages: a short failure counts",
        OUTAGE_SOURCE,
        ":noticed - :renewed >= lease_ns / :parts",
        "1",
        (suite(f"{OUTAGES}a_dead_holder_expires_on_time_if_a_waiter_renews_between_short_failures"),),
    ),
    Mutant(
        "local outages: an earlier failure counts",
        OUTAGE_SOURCE,
        ":noticed - (ends_ns - lease_ns) >= lease_ns / :parts",
        "1",
        (suite(f"{OUTAGES}a_dead_holder_expires_on_time_if_an_outage_ended_early_in_its_lease"),),
    ),
    Mutant(
        "local outages: extensions have no limit",
        OUTAGE_SOURCE,
        "ends_ns = session.ends_ns",
        "0",
        (suite(f"{OUTAGES}a_dead_holder_expires_within_two_leases_if_each_new_caller_fails_once"),),
    ),
    Mutant(
        "local outages: a renewed session gets no further extension",
        OUTAGE_SOURCE,
        " AND ends_ns = session.ends_ns",
        "",
        (suite(f"{OUTAGES}a_holder_that_renews_between_outages_survives_each"),),
    ),
)
