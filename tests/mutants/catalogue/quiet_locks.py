"""Faults that would lose a wake-up of a quiet lock, or leave its holder unaware for too long."""

from tests.mutants.mutant import Mutant, suite

FREE = "tests/leadership/campaign/test_free_locks.py"
QUIET = "tests/engines/test_quiet_locks.py::"
BESIDE = f"{QUIET}test_changes_beside_another_member_are_announced"
SLOT = f"{QUIET}test_a_released_slot_is_announced_while_the_queue_has_a_member"
BUSY = "tests/engines/postgres/test_busy_locks.py::"
RINGING = "engines/postgres/ringing"
REMOVAL = f"{QUIET}test_the_removal_of_a_lone_member_is_announced"


def mutant(name, file, text, instead, test):
    return Mutant(f"quiet lock: {name}", f"{file}.py", text, instead, (suite(test),))


QUIET_LOCKS = (
    mutant(
        "a forced eviction doesn't wait",
        "leadership/operations",
        "if found[0] is state.queue[0] and may_be_quiet(election):",
        "if False:",
        FREE,
    ),
    mutant(
        "a slow join is watched late",
        "leadership/campaign/candidate",
        "was_free = is_quick and ",
        "was_free = ",
        FREE,
    ),
    mutant(
        "a lock with a history is watched late",
        "leadership/campaign/active_term",
        "won.was_free and not self._recorded",
        "won.was_free",
        FREE,
    ),
    mutant(
        "a lost connection is ignored",
        "leadership/support/free_locks",
        "count_lost_connections(self._engine),",
        "0,",
        FREE,
    ),
    mutant(
        "a waiter relies on a holder that hasn't seen it",
        "leadership/campaign/election_wait",
        "return self._noticed_s",
        "pass",
        FREE,
    ),
    mutant(
        "PostgreSQL overlooks one waiter",
        RINGING,
        "v_others := EXISTS (SELECT FROM member WHERE team = p_team);",
        "v_others := EXISTS (SELECT FROM member WHERE team = p_team OFFSET 1);",
        f"{BESIDE}[postgresql]",
    ),
    mutant(
        "PostgreSQL overlooks a semaphore's queue",
        RINGING,
        "'[0-9]+$', 'queue'))",
        "'[0-9]+$', 'queue') OFFSET 1)",
        f"{SLOT}[postgresql]",
    ),
    mutant(
        "PostgreSQL evicts quietly",
        RINGING,
        '"v_others OR p_session IS NULL"',
        '"v_others"',
        f"{REMOVAL}[postgresql]",
    ),
    mutant(
        "PostgreSQL hides the first waiter",
        RINGING,
        "strpos(r_ahead, ' ') > 0",
        "r_ahead IS NOT NULL",
        f"{BESIDE}[postgresql]",
    ),
    mutant(
        "PostgreSQL treats a schedule like a lock",
        RINGING,
        "starts_with(p_team, '{quiet.LOCK_PREFIX}')",
        "strpos(p_team, '{quiet.LOCK_PREFIX}') > 0",
        f"{QUIET}test_other_groups_announce_every_change[postgresql-schedule/lock/x]",
    ),
    mutant(
        "PostgreSQL hides a join from an operator's command",
        RINGING,
        "AND name = ANY({_WATCHED_CELLS}))",
        "AND false)",
        f"{QUIET}test_a_join_at_the_back_is_announced_unless_the_group_is_a_plain_lock",
    ),
    mutant(
        "PostgreSQL announces a join at the back",
        RINGING,
        " AND NOT ({_IS_LOCK} AND {follows_waiter})",
        "",
        f"{BUSY}test_a_turn_of_a_busy_lock_notifies_once",
    ),
    mutant(
        "PostgreSQL scans its tables after a vacuum",
        RINGING,
        " SET enable_seqscan = off",
        "",
        f"{BUSY}test_a_free_lock_reads_no_more_pages_as_dead_rows_pile_up_after_a_vacuum",
    ),
    mutant(
        "Redis overlooks a waiter",
        "engines/redis/scripts/prelude",
        "may_be_quiet and not front[2])",
        "may_be_quiet)",
        f"{BESIDE}[redis]",
    ),
    mutant(
        "Redis overlooks a semaphore's queue",
        "engines/redis/scripts/members",
        "not ARGV[4] or call('PTTL', P .. 'm:' .. ARGV[4]) == -2",
        "true",
        f"{SLOT}[redis]",
    ),
)
