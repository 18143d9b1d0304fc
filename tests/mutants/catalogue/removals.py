"""Faults in the check that a removal or demotion leaves a working majority."""

from typing import Final

from tests.mutants.mutant import Mutant, suite

CHECK: Final = "voter/serving/live_majority.py"
TESTS: Final = "tests/voter/test_live_majority.py::test_"
OF_RULE: Final = (suite(f"{TESTS}a_change_needs_a_live_majority_that_can_elect_a_leader"),)

REMOVALS: Final[tuple[Mutant, ...]] = (
    Mutant(
        "removal check: the leader proposes a change that it has rejected",
        "voter/serving/operator_server.py",
        "refusal = await check_removal(driver, change)",
        "refusal = None",
        (suite(f"{TESTS}a_live_voter_is_removed_only_after_the_dead_one_is_dealt_with[remove-raft]"),),
    ),
    Mutant(
        "removal check: half of the remaining voters suffice",
        CHECK,
        "len(live) >= majority(change.voters)",
        "2 * len(live) >= len(change.voters)",
        OF_RULE,
    ),
    Mutant(
        "removal check: a majority of witnesses suffices",
        CHECK,
        " and bool(live - change.witnesses)",
        "",
        OF_RULE,
    ),
    Mutant(
        "removal check: a dead voter with a complete log counts as live",
        CHECK,
        '["match"]) > before.last_index',
        '["match"]) >= before.last_index',
        OF_RULE,
    ),
    Mutant(
        "removal check: a voter whose disk hangs counts as live",
        CHECK,
        'cast(int, now.peers[voter]["match"]) > before.last_index',
        'now.peers[voter]["heard_ns"] != before.peers[voter]["heard_ns"]',
        (suite(f"{TESTS}a_voter_whose_disk_hangs_does_not_count_as_live[raft]"),),
    ),
    Mutant(
        "removal check: a new term counts as a response",
        CHECK,
        " or now.term != before.term",
        "",
        (suite(f"{TESTS}a_new_term_is_not_mistaken_for_a_response"),),
    ),
)
