"""Faults in restoring the built-in cluster, and in raising tokens after a move."""

from typing import Final

from tests.mutants.mutant import Mutant, suite

BACKUP: Final = "engines/cluster/backup.py"
LOCAL: Final = "engines/local/store.py"
RECOVERY: Final = "tests/engines/cluster/test_recovery.py::test_"
MOVING: Final = "tests/engines/test_moving.py::test_"

RESTORES: Final[tuple[Mutant, ...]] = (
    Mutant(
        "restores: a bump wakes no leader",
        "voter/loop/watches.py",
        "change.key.startswith(META_PREFIX)",
        "False",
        (suite(f"{RECOVERY}a_bump_wakes_the_watch_of_a_quiet_election"),),
    ),
    Mutant(
        "restores: a bump stops at the old engine's incarnation",
        "engines/registry.py",
        "> former or",
        ">= former or",
        (suite(f"{MOVING}tokens_rise_over_a_move_to_an_engine_and_back[cluster]"),),
        promises=("P30",),
    ),
    Mutant(
        "restores: a delayed bump lowers the incarnation",
        "engines/transactions/incarnation.py",
        "(Condition(key, Compare.MOD, Is.EQUAL, modified),)",
        "()",
        (suite(f"{RECOVERY}a_delayed_bump_does_not_lower_the_incarnation"),),
        promises=("P30",),
    ),
    Mutant(
        "restores: a directory's bump frees leases that are still held",
        LOCAL,
        'self._connection.execute("UPDATE session SET dead = 1")',
        'self._end("1")',
        (suite(f"{MOVING}a_bump_renews_a_running_leaders_token_and_lets_nobody_pass_a_holder[local]"),),
    ),
    Mutant(
        "restores: a bumped directory ignores the clock after a reboot",
        LOCAL,
        "make_token(split_token(revision)[0], clock)",
        "clock",
        (suite(f"{MOVING}a_bumped_directory_continues_from_the_clock_after_a_reboot"),),
        promises=("P30",),
    ),
    Mutant(
        "restores: a bumped directory ignores the clock after it was deleted",
        "engines/local/directory.py",
        "split_token(floor)[0]",
        "0",
        (suite(f"{MOVING}a_bumped_directory_that_a_running_process_recreates_continues_from_the_clock"),),
    ),
    Mutant(
        "restores: a member of a directory leads with a token from before a bump",
        LOCAL,
        "split_token(member.revision)[0] < split_token(cursor)[0]",
        "False",
        (suite(f"{MOVING}a_candidate_that_waited_during_a_local_bump_does_not_lead_with_its_old_token"),),
    ),
    Mutant(
        "restores: an older backup goes below an earlier restore",
        BACKUP,
        "int(record.read_text()) if record.exists() else 0",
        "0",
        (suite(f"{RECOVERY}tokens_rise_after_a_second_restore_from_an_older_backup[same]"),),
        promises=("P31",),
    ),
    Mutant(
        "restores: a Paxos value is restored without its predecessor",
        BACKUP,
        " or entry.term != term",
        "",
        (suite(f"{RECOVERY}paxos_values_after_a_gap_or_a_replaced_value_are_not_restored"),),
    ),
    Mutant(
        "restores: reading a directory replaces its lost log",
        BACKUP,
        " if log_exists(path) else Saved()",
        "",
        (suite(f"{RECOVERY}a_directory_without_data_is_rejected_and_left_unchanged"),),
        promises=("P55",),
    ),
)
