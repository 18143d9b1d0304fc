"""Faults in how the local engine skips and wakes waiters, and compares clocks."""

from __future__ import annotations

from typing import Final

from tests.mutants.mutant import Mutant, suite

STORE: Final = "engines/local/store.py"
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
        "[_Ahead.of(nearest)] if nearest else []",
        "[]",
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
)
