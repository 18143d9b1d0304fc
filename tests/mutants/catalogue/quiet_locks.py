"""Faults that would lose a wake-up of a quiet lock, or leave its holder unaware for too long."""

from tests.mutants.mutant import Mutant, suite

FREE = "tests/leadership/campaign/test_free_locks.py"
QUIET = "tests/engines/test_quiet_locks.py::"
BESIDE = f"{QUIET}test_changes_beside_another_member_are_announced"
SLOT = f"{QUIET}test_a_released_slot_is_announced_while_the_queue_has_a_member"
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
        "engines/postgres/notifying",
        "is None:\n            return self._is_watched(group, 0)\n",
        "is None:\n            return self._is_watched(group, 1)\n",
        f"{BESIDE}[postgresql]",
    ),
    mutant(
        "PostgreSQL overlooks a semaphore's queue",
        "engines/postgres/notifying",
        "self._literal(queue), 0)",
        "self._literal(queue), 1)",
        f"{SLOT}[postgresql]",
    ),
    mutant(
        "PostgreSQL evicts quietly",
        "engines/postgres/notifying",
        "if not operation.endswith(IF_OWN):",
        "if False:",
        f"{REMOVAL}[postgresql]",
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
