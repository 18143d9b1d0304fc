"""Faults in how absent waiters are skipped, places are kept, and the next waiter is woken."""

from tests.mutants.mutant import Mutant, suite

ABSENCE = "tests/leadership/core/test_absence.py::test_"
ON_REDIS = "tests/engines/redis/test_busy_locks.py::test_"
SCRIPTS = "engines/redis/scripts"


def mutant(name, file, text, instead, test):
    return Mutant(f"waiters: {name}", f"{file}.py", text, instead, (suite(test),))


WAITERS = (
    mutant(
        "a skip removes a member that has claimed meanwhile",
        "leadership/core/release",
        " and reason is ReleaseReason.ABSENT",
        " and False",
        f"{ABSENCE}a_skip_that_arrives_after_the_claim_removes_nobody",
    ),
    mutant(
        "a member is taken over while its removal is on the way",
        "leadership/core/member",
        " and not former._removals",
        "",
        f"{ABSENCE}a_member_whose_removal_may_still_arrive_is_not_taken_over",
    ),
    mutant(
        "a frozen waiter keeps its place",
        "leadership/core/skip_times",
        "ABSENT_S: Final = SKIP_S - STALL_S",
        "ABSENT_S: Final = 150.0",
        f"{ABSENCE}a_frozen_waiter_loses_its_place_and_later_joins_again",
    ),
    mutant(
        "the wait starts again when the first dead waiter expires",
        "leadership/core/absence",
        "max(FOLLOWING_S[0], stall.since_s + ABSENT_S - now_s)",
        "ABSENT_S",
        f"{ABSENCE}a_new_process_gets_past_dead_waiters_although_the_first_expires_before_its_skip",
    ),
    mutant(
        "the waiter behind an expired one gets no time",
        "leadership/core/absence",
        "max(FOLLOWING_S[0], ",
        "max(0.0, ",
        f"{ABSENCE}a_new_process_leaves_a_slow_waiter_its_place_behind_one_that_expires",
    ),
    mutant(
        "a refused skip is repeated without end",
        "leadership/core/absence",
        "roster is None or _is_first(target, roster)",
        "roster is None",
        f"{ABSENCE}a_skip_that_the_engine_always_refuses_is_not_repeated_by_the_former_holder",
    ),
    mutant(
        "a slow process is skipped every time",
        "leadership/core/absence",
        "return info is None or not info.was_skipped",
        "return True",
        f"{ABSENCE}a_process_that_is_always_slow_gets_its_turn",
    ),
    mutant(
        "the first waiter of a full semaphore loses its place",
        "leadership/core/absence",
        "if not await has_free_slot():",
        "if False:",
        f"{ABSENCE}the_first_of_a_full_semaphore_keeps_its_place",
    ),
    mutant(
        "nobody looks after a release",
        "leadership/campaign/campaign",
        "if queue_lock.has_waiters:",
        "if False:",
        f"{ABSENCE}the_holder_skips_the_next_waiters_if_nobody_else_is_woken",
    ),
    mutant(
        "only the next two waiters look at the queue",
        "leadership/core/skip_times",
        "LOOK_S_EACH: Final = SKIP_S + STALL_S",
        "LOOK_S_EACH: Final = 250.0",
        f"{ABSENCE}the_third_waiter_gets_past_two_frozen_ones_although_nothing_wakes_it",
    ),
    mutant(
        "a timeout gives up the place of the whole process",
        "leadership/campaign/campaign",
        "queue_lock.users > 1",
        "False",
        f"{ABSENCE}a_process_keeps_its_place_until_its_last_caller_gives_up",
    ),
    mutant(
        "a place that was kept for a cancelled caller stays for ever",
        "leadership/campaign/campaign",
        " and not self._queue_lock.users:",
        " and False:",
        f"{ABSENCE}a_kept_place_is_given_up_whenever_the_next_caller_is_cancelled",
    ),
    mutant(
        "a claim on Redis leaves the mark",
        f"{SCRIPTS}/members",
        "then call('HDEL', P .. 's:' .. session, 'w:' .. group) end",
        "then end",
        "tests/engines/redis/test_conformance.py",
    ),
    mutant(
        "a mark on Redis outlasts a loss of writes",
        f"{SCRIPTS}/prelude",
        "mark == string.sub(entry, 1, 19) .. run",
        "string.sub(mark, 1, 19) == string.sub(entry, 1, 19)",
        f"{ON_REDIS}a_holder_whose_claim_was_lost_is_not_skipped",
    ),
    mutant(
        "a mark on Redis applies to the session's next member",
        f"{SCRIPTS}/prelude",
        "mark == string.sub(entry, 1, 19) .. run",
        "string.sub(mark, 20) == run",
        f"{ON_REDIS}a_mark_that_an_earlier_release_left_does_not_apply_to_the_next_member",
    ),
    mutant(
        "a waiter on Redis relies on a holder that doesn't ring",
        f"{SCRIPTS}/members",
        " and has_bell(before) and has_bell(near[1])",
        "",
        f"{ON_REDIS}users_with_and_without_bells_wake_each_other",
    ),
    mutant(
        "a failed read hides the cancellation of a waiter",
        "system/tasks",
        "task.cancelling() > requests_before",
        "False",
        "tests/recipes/test_background_campaign.py::test_a_waiter_that_is_stopped_just_as_a_read_fails_leaves_the_queue",
    ),
)
