"""Faults in the PostgreSQL engine, which only tests with a real PostgreSQL find, and in the SQL fences."""

from typing import Final

from tests.mutants.mutant import Mutant, Suite, suite

BATCHES: Final = "engines/postgres/batches.py"
FUNCTIONS: Final = "engines/postgres/functions.py"
RINGING: Final = "engines/postgres/ringing.py"


def on_postgres(*tests: str) -> Suite:
    return suite(*(f"tests/engines/postgres/test_{test}" for test in tests))


POSTGRES: Final[tuple[Mutant, ...]] = (
    Mutant(
        "without the WAL functions, the recorded timeline is ignored",
        "engines/postgres/without_wal.py",
        "SELECT version FROM cell",
        "SELECT 1 FROM cell",
        (
            on_postgres(
                "without_wal.py::test_tokens_rise_among_all_roles_if_a_restricted_one_is_first_after_a_promotion[current]"
            ),
        ),
    ),
    Mutant(
        "without the WAL functions, a client adopts a server run for all roles",
        "engines/postgres/without_wal.py",
        " - interval '1 second'",
        "",
        (
            on_postgres(
                "without_wal.py::test_tokens_rise_among_all_roles_if_a_restricted_one_is_first_after_a_promotion[current]"
            ),
        ),
    ),
    Mutant(
        "without the WAL functions, a claim commits with an outdated timeline",
        "engines/postgres/without_wal.py",
        "; SELECT FROM pg_walfile_name(NULL)",
        "",
        (
            on_postgres(
                "without_wal.py::test_a_claim_is_rolled_back_if_another_role_records_a_promotion_meanwhile"
            ),
        ),
    ),
    Mutant(
        "without the WAL functions, an asynchronous standby counts as fenced",
        "engines/postgres/guarantees.py",
        "fenced=declared.linearizable",
        "fenced=True",
        (
            on_postgres(
                "without_wal.py::test_tokens_are_not_declared_to_rise_across_an_asynchronous_failover"
            ),
        ),
    ),
    Mutant(
        "without the WAL functions, a standby is read",
        "engines/postgres/without_wal.py",
        "IF pg_is_in_recovery()",
        "IF false",
        (on_postgres("without_wal.py::test_a_restricted_role_does_not_read_from_a_standby"),),
    ),
    Mutant(
        "without the WAL functions, a server seems to have gone back",
        "engines/postgres/engine.py",
        "            head.fill_in(floor)\n",
        "",
        (
            on_postgres(
                "without_wal.py::test_a_leader_keeps_its_token_when_restarts_hide_and_restore_the_wal_functions"
            ),
        ),
    ),
    Mutant(
        "tables that a PostgreSQL took over from another one keep their incarnation",
        FUNCTIONS,
        "    IF r_moved THEN\n",
        "    IF false THEN\n",
        (on_postgres("moves.py::test_what_the_first_release_stored_opens_and_both_releases_go_on"),),
        promises=("P30", "P31"),
    ),
    Mutant(
        "who stands on a PostgreSQL does not ask where the tables come from",
        FUNCTIONS,
        """    IF NOT FOUND THEN
        r_said := 'unseen';
""",
        """    IF false THEN
        r_said := 'unseen';
""",
        (on_postgres("moves.py::test_what_the_first_release_stored_opens_and_both_releases_go_on"),),
        promises=("P30", "P31"),
    ),
    Mutant(
        "a stand that got stuck on its way to a PostgreSQL brings back a member that has left",
        FUNCTIONS,
        " AND revision > p_since)",
        " AND false)",
        (on_postgres("failures.py::test_a_stand_that_arrives_after_a_later_leave_is_void"),),
        promises=("P2",),
    ),
    Mutant(
        "a waiter on PostgreSQL ends the holder's session after half its TTL",
        FUNCTIONS,
        "beats, ttl_ns + delay_ns), ' ' ORDER BY revision)",
        "beats, ttl_ns / 2 + delay_ns), ' ' ORDER BY revision)",
        (
            suite(
                "tests/engines/test_one_program.py::test_a_waiter_gives_a_silent_holder_its_whole_ttl[postgresql]"
            ),
        ),
    ),
    Mutant(
        "a commit that no standby of a PostgreSQL has is acknowledged where the role wants no warnings",
        "engines/postgres/pool.py",
        "SET LOCAL client_min_messages = warning; ",
        "",
        (on_postgres("failures.py::test_what_no_standby_has_is_not_acknowledged"),),
        promises=("P45",),
    ),
    Mutant(
        "the first host of a PostgreSQL gets all of the time",
        "engines/postgres/hosts.py",
        "(end_s - loop.time()) / (len(todo) + (1 if second_best is None else 2))",
        "end_s - loop.time()",
        (on_postgres("connecting.py::test_the_first_of_two_silent_hosts_gets_at_most_half_of_the_timeout"),),
    ),
    Mutant(
        "a forked process writes a fenced SQLite database without its locks",
        "fencing/sqlite.py",
        "take_inherited_locks(self._path)",
        "pass",
        (
            suite(
                "tests/fencing/test_sqlite.py::test_a_forked_process_loses_no_write_when_another_one_closes_the_database"
            ),
        ),
        promises=("P75",),
    ),
    Mutant(
        "a process that led on a PostgreSQL makes the dropped schema anew and leads on",
        "engines/postgres/engine.py",
        "            if not self._unused:\n",
        "            if False:\n",
        (on_postgres("failures.py::test_the_loss_of_a_schema_in_which_nobody_led_needs_no_bump"),),
        promises=("P31",),
    ),
    Mutant(
        "a retired PostgreSQL confirms renewals",
        "engines/postgres/connection.py",
        "link.retired = source not in _OWN_SOURCES",
        "link.retired = False",
        (on_postgres("standbys.py::test_a_retired_server_confirms_nothing_unless_the_url_overrides_it"),),
        promises=("P45",),
    ),
    Mutant(
        "a retired PostgreSQL confirms claims",
        "engines/postgres/queries.py",
        '"claim" + WITH_WRITE_CHECK',
        '"claim"',
        (on_postgres("standbys.py::test_a_retired_server_confirms_nothing_unless_the_url_overrides_it"),),
        promises=("P45",),
    ),
    Mutant(
        "a PostgreSQL with a spare standby declares survives_partition",
        "engines/postgres/standbys.py",
        "stops = needs_every_standby(found.setting, connected)",
        "stops = True",
        (on_postgres("standbys.py::test_the_guarantees_follow_synchronous_standby_names"),),
        promises=("P45",),
    ),
    Mutant(
        "a term starts immediately on a promoted PostgreSQL standby",
        "engines/postgres/engine.py",
        "        self._standbys.check()\n",
        "",
        (
            on_postgres(
                "standbys.py::test_after_a_promotion_no_term_starts_until_a_bump_or_the_longest_lease"
            ),
        ),
        promises=("P45",),
    ),
    Mutant(
        "a promotion of PostgreSQL is not recorded for later clients",
        "engines/postgres/pool.py",
        '"adopt" + WITH_MOVE + WITH_PROMOTION',
        '"adopt" + WITH_MOVE',
        (
            on_postgres(
                "standbys.py::test_after_a_promotion_no_term_starts_until_a_bump_or_the_longest_lease"
            ),
        ),
        promises=("P45",),
    ),
    Mutant(
        "a restored PostgreSQL is forgiven like a former primary",
        "engines/postgres/history.py",
        "if is_former and not self._history.refused:",
        "if not self._history.refused:",
        (on_postgres("standbys.py::test_a_response_from_a_former_primary_is_no_loss_of_data"),),
        promises=("P45",),
    ),
    Mutant(
        "connections to a former PostgreSQL primary stay in use",
        "engines/postgres/engine.py",
        "            self._hosts.forget()\n",
        "            pass\n",
        (on_postgres("standbys.py::test_connections_to_the_former_primary_are_replaced"),),
        promises=("P45",),
    ),
    Mutant(
        "a PostgreSQL batch is repeated after its response was lost",
        BATCHES,
        "if batch.refused and ",
        "if ",
        (on_postgres("batches.py::test_a_lost_response_is_unknown_for_every_write"),),
        promises=("P3",),
    ),
    Mutant(
        "a PostgreSQL batch counts a fatal error as a rollback",
        "engines/postgres/pool.py",
        'error.diag.severity_nonlocalized == "ERROR"',
        "error.sqlstate is not None",
        (on_postgres("batches.py::test_a_fatal_error_leaves_the_outcome_unknown"),),
        promises=("P3",),
    ),
    Mutant(
        "a PostgreSQL batch keeps the locks of a paused client",
        BATCHES,
        "WHERE version() ~ 'linux'",
        "WHERE false",
        (on_postgres("batches.py::test_a_client_that_stops_reading_a_large_response_loses_its_locks"),),
    ),
    Mutant(
        "a PostgreSQL batch gives up behind a slow commit",
        BATCHES,
        "; SET LOCAL lock_timeout = %(timeout)d",
        "",
        (on_postgres("batches.py::test_a_slow_commit_neither_delays_reads_nor_splits_other_batches"),),
    ),
    Mutant(
        "a PostgreSQL batch mixes reads and writes",
        BATCHES,
        "self._latest.get(query.writes)",
        "next(iter(self._latest.values()), None)",
        (on_postgres("batches.py::test_a_slow_commit_neither_delays_reads_nor_splits_other_batches"),),
    ),
    Mutant(
        "a PostgreSQL batch locks groups before sessions",
        BATCHES,
        " ORDER BY id FOR KEY SHARE;",
        ";",
        (on_postgres("batches.py::test_a_batch_does_not_deadlock_with_the_end_of_a_session"),),
    ),
    Mutant(
        "a PostgreSQL batch sorts groups by their bytes",
        BATCHES,
        "SELECT unnest(%(joined)s::text[]) AS name",
        'SELECT unnest(%(joined)s::text[]) COLLATE "C" AS name',
        (on_postgres("batches.py::test_a_batch_does_not_deadlock_with_the_end_of_a_session"),),
    ),
    Mutant(
        "a PostgreSQL claim succeeds after it waited for a skip",
        RINGING,
        "r_said := 'member';",
        "NULL;",
        (on_postgres("busy_locks.py::test_a_claim_that_waited_for_a_skip_finds_its_member_gone"),),
    ),
    Mutant(
        "a repeated stand marks a member on PostgreSQL",
        RINGING,
        " AND joins = r_revision",
        "",
        (on_postgres("busy_locks.py::test_only_the_stand_that_creates_a_member_marks_it"),),
    ),
    Mutant(
        "a mark stays valid on a promoted PostgreSQL",
        FUNCTIONS,
        ", extract(epoch FROM pg_postmaster_start_time())), 'UTF8')",
        "), 'UTF8')",
        (on_postgres("busy_locks.py::test_a_mark_whose_deletion_was_lost_in_a_promotion_is_void"),),
    ),
    Mutant(
        "a role with the former PostgreSQL functions claims and keeps the mark",
        FUNCTIONS,
        "|| %s AND %s = %s; ",
        "|| %s AND %s = %s AND false; ",
        (on_postgres("busy_locks.py::test_no_member_is_skipped_after_a_claim_through_any_client"),),
    ),
    Mutant(
        "a failed notification makes a committed PostgreSQL write fail",
        "engines/postgres/connection.py",
        'if last == b"COMMIT":',
        'if last == b"COMMIT" and result.status in _SUCCEEDED:',
        (on_postgres("busy_locks.py::test_a_write_succeeds_although_its_notification_fails"),),
    ),
    Mutant(
        "old peers: a promotion without a record causes no wait",
        "engines/postgres/standbys.py",
        "age_ns = 0  #",
        "pass  #",
        (on_postgres("standbys.py::test_a_running_client_waits_after_a_promotion_that_nobody_recorded"),),
    ),
)
