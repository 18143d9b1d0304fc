"""Faults in how the local engine skips and wakes waiters."""

from __future__ import annotations

from typing import Final

from tests.mutants.mutant import Mutant, suite

STORE: Final = "engines/local/store.py"
SKIPPING: Final = "tests/engines/local/test_skipping.py::test_"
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
        "[_Ahead.of(nearest)] if nearest else []",
        "[]",
        (suite(f"{WAKING}a_waiter_notices_at_once_that_all_in_front_have_died[0.0]"),),
    ),
)
