"""Faults in how a client continues the count of an earlier one."""

from tests.mutants.mutant import Mutant, suite

RULES = "tests/engines/records/test_overdue.py::test_"
SERVERS = "tests/engines/test_overdue_sessions.py::test_"
AGE = "min(now.server_ms - self.server_ms, now.client_ms - self.client_ms)"
OLD_MARK = f"{RULES}restarts_void_no_mark_once_the_first_is_eight_leases_old"
ON_SERVERS = f"{SERVERS}a_second_client_ends_the_session_unless_it_was_renewed_or_wall_clocks_are_ruled_out"


def mutant(name, file, text, instead, test):
    return Mutant(f"overdue: {name}", f"engines/{file}.py", text, instead, (suite(test),))


OVERDUE = (
    mutant(
        "a session is marked before it is overdue",
        "expiry",
        "if not silence.is_overdue or is_alive",
        "if is_alive",
        f"{RULES}one_step_of_a_clock_ends_no_live_session",
    ),
    *(
        mutant(
            f"a mark ages by the {clock}'s clock alone",
            "expiry",
            AGE,
            f"(now.{clock}_ms - self.{clock}_ms)",
            f"{RULES}a_mark_does_not_age_by_one_clock_alone",
        )
        for clock in ("server", "client")
    ),
    mutant(
        "a mark shortens the count after an outage",
        "expiry",
        " or seen.outages or ",
        " or ",
        f"{RULES}a_waiter_that_noticed_an_outage_keeps_its_own_count",
    ),
    mutant(
        "an outage counts for a mark",
        "expiry",
        "del self._quiet[key]",
        "pass",
        f"{RULES}an_outage_does_not_count_for_a_mark",
    ),
    mutant(
        "a mark is valid although its commit has hung",
        "overdue",
        "store(marks, False)",
        "store(marks, True)",
        f"{RULES}a_write_that_hangs_leaves_no_valid_mark",
    ),
    mutant(
        "a mark is stored while renewals are locked out",
        "postgres/overdue",
        "LOCK TABLE session IN ROW EXCLUSIVE MODE NOWAIT;",
        "",
        f"{SERVERS}nothing_is_marked_while_a_table_lock_blocks_renewals",
    ),
    mutant(
        "a holder with a wrong clock allows marks",
        "kubernetes/overdue",
        "if is_right and ",
        "if ",
        f"{SERVERS}a_holder_whose_clock_is_behind_allows_no_marks",
    ),
    mutant(
        "a mark outlasts a restart of MySQL",
        "records/sessions",
        " {reading.run!r}",
        "",
        f"{RULES}a_mark_is_void_after",
    ),
    mutant(
        "a mark outlasts PostgreSQL's recovery from a crash",
        "postgres/overdue",
        '(recovered or b"").decode()',
        '""',
        f"{SERVERS}a_mark_from_before_a_restart_is_void[postgres-recover]",
    ),
    mutant(
        "a mark outlasts a renewal on PostgreSQL",
        "postgres/overdue",
        'if state == f"{beats} {where}"',
        "if state.endswith(where)",
        f"{ON_SERVERS}[postgresql]",
    ),
    mutant(
        "a mark outlasts a renewal on Kubernetes",
        "kubernetes/overdue",
        "if state == renewed",
        "if state",
        f"{SERVERS}a_mark_is_void_after_a_renewal_that_keeps_the_annotation",
    ),
    mutant(
        "a first mark counts after seven leases",
        "expiry",
        "FIRST_MARK_LEASES: Final = 8",
        "FIRST_MARK_LEASES: Final = 7",
        OLD_MARK,
    ),
    mutant("each mark replaces the first", "overdue", "each.first_mark_to_store(now)", "now", OLD_MARK),
    mutant(
        "a first mark outlasts a promotion of MySQL",
        "records/sessions",
        "in_any_run = str(view.place)",
        'in_any_run = "any"',
        f"{RULES}a_first_mark_does_not_count_after",
    ),
    mutant(
        "a first mark outlasts a renewal on MySQL",
        "records/model",
        "mark=None, first_mark=None",
        "mark=None",
        f"{RULES}a_first_mark_does_not_count_after",
    ),
    mutant(
        "a retained session on PostgreSQL allows no marks",
        "postgres/functions",
        "'[0-9.]+'",
        "'.+'",
        f"{SERVERS}a_retained_session_allows_marks_if_it_did_before[postgresql]",
    ),
    mutant(
        "marks are used although wall clocks were ruled out",
        "required",
        "engine.overdue_marks.is_enabled = False",
        "pass",
        f"{ON_SERVERS}[postgresql]",
    ),
    mutant(
        "Redis's wait counts from an event before the loss",
        "redis/recovery",
        " and event_ns > loss.after_ns",
        "",
        "tests/engines/redis/test_recovery.py::test_an_idle_client_counts_the_wait_from_the_creation_of_the_new_data",
    ),
)
