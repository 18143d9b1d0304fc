"""Faults that let work continue, or look locked, without its lock."""

from tests.mutants.mutant import Mutant, suite

THREADS = "system/awaited_calls"
AWAITED = "tests/leadership/hosts/test_awaited_threads.py::test_"
UNAWARE = "tests/leadership/blocking/test_unaware_work.py::test_"
FORMS = "tests/recipes/test_lock_forms.py::test_"


def mutant(name, file, text, instead, test):
    return Mutant(f"unaware work: {name}", f"{file}.py", text, instead, (suite(test),))


UNAWARE_WORK = (
    mutant(
        "a block's end ignores its threads",
        "leadership/hosts/hold",
        "            self._threads.__exit__()\n",
        "            pass\n",
        f"{AWAITED}a_cancelled_call_keeps_the_lock",
    ),
    mutant(
        "the end of a run ignores its threads",
        "leadership/campaign/run",
        "with AwaitedThreads(body_of(term).workers):",
        "if True:",
        f"{AWAITED}the_work_of_a_cancelled_run_is_kept",
    ),
    mutant(
        "a cancelled request releases the fence before its thread ends",
        "fencing/asgi",
        "                threads.wait()\n",
        "",
        "tests/fencing/test_http.py::test_a_cancelled_request_keeps_the_lock_until_its_thread_has_written",
    ),
    mutant(
        "a cancelled task's thread keeps no lock",
        THREADS,
        "if result.cancelled():",
        "if False:",
        f"{AWAITED}a_call_in_another_task_keeps_the_lock",
    ),
    mutant(
        "a shielded thread keeps no lock",
        THREADS,
        "            self._awaited.add(execution)\n",
        "",
        f"{AWAITED}a_call_in_another_task_keeps_the_lock",
    ),
    mutant(
        "a thread keeps only the innermost lock",
        THREADS,
        "for block in blocks:",
        "for block in blocks[-1:]:",
        f"{AWAITED}all_enclosing_locks_are_kept",
    ),
    mutant(
        "a thread that nobody awaits keeps a lock",
        THREADS,
        "if self._is_abandoned(execution, result):",
        "if True:",
        f"{AWAITED}a_call_that_the_block_has_not_awaited_does_not_keep_the_lock",
    ),
    mutant(
        "a call that never began keeps a lock",
        THREADS,
        "lambda _: execution.cancel()",
        "bool",
        f"{AWAITED}a_call_that_is_cancelled_in_the_queue_never_runs_and_keeps_nothing",
    ),
    mutant(
        "connect() ends before its threads",
        "leadership/campaign/campaign",
        "if self._has_abandoned_calls or self._cancellation",
        "if self._cancellation",
        f"{AWAITED}leaving_connect_waits_for_the_thread",
    ),
    mutant(
        "a lifespan ends before its threads",
        "contrib/lifespan_task",
        "with AwaitedThreads(self._threads):",
        "if True:",
        f"{AWAITED}a_lifespans_shutdown_waits_for_the_thread",
    ),
    mutant(
        "work that never checks continues",
        "leadership/campaign/stop_timer",
        "if body.interrupt(reason):",
        "if reason:",
        f"{UNAWARE}work_that_never_checks_is_interrupted_and_runs_again",
    ),
    mutant(
        "a ring coordinator's work continues",
        "recipes/ring",
        "awaits_thread=work is not None",
        "awaits_thread=False",
        f"{UNAWARE}a_ring_coordinators_work_is_interrupted_too",
    ),
    mutant(
        "a recipe's own check counts as the work's",
        "leadership/term",
        "    term_state = term._term_state  # noqa: SLF001\n",
        "    term_state = term._term_state\n    term_state.was_checked = True\n",
        f"{UNAWARE}a_call_of_a_recipe_is_no_check",
    ),
    mutant(
        "work that checks is interrupted",
        "leadership/campaign/stop_timer",
        "while not body.term_state.was_checked:",
        "while not body.term_state.told:",
        f"{UNAWARE}work_that_has_checked_is_never_interrupted_and_its_run_raises",
    ),
    mutant(
        "work is interrupted while it keeps others out",
        "leadership/campaign/campaign",
        "while await self._keeps_others_out(interval_s):",
        "while False:",
        f"{UNAWARE}work_may_finish_while_its_lease_keeps_others_out",
    ),
    mutant(
        "a session counts as kept after the engine has ended it",
        "leadership/core/retention",
        "            self._keepalive.retained_ns = 0\n",
        "",
        "tests/leadership/core/test_outlasting_work.py::test_others_may_lead_only_once_a_kept_session_is_gone",
    ),
    mutant(
        "run returns after an unnoticed loss",
        "leadership/campaign/run",
        "if not leader_work.is_ours and",
        "if False and",
        f"{UNAWARE}work_that_has_checked_is_never_interrupted_and_its_run_raises",
    ),
    mutant(
        "a resignation hides a later loss",
        "leadership/campaign/campaign",
        "        if self._outlasted_lease:\n",
        "        if False:\n",
        f"{UNAWARE}run_raises_if_the_lease_ends_unnoticed_after_a_resignation",
    ),
    mutant(
        "a hold is true before it is entered",
        "leadership/hosts/hold",
        "        if self._state is HoldState.NEW:\n            raise",
        "        if False:\n            raise",
        f"{FORMS}a_context_manager_raises_if_it_is_tested_and_warns_if_it_is_never_entered",
    ),
    mutant(
        "a name has a memory address",
        "leadership/hosts/near_misses",
        'if " at 0x" in text and',
        "if False and",
        f"{FORMS}a_name_that_differs_between_processes_is_rejected",
    ),
    mutant(
        "a name is a set",
        "leadership/hosts/near_misses",
        "    check_no_set(name)\n",
        "",
        f"{FORMS}a_name_that_differs_between_processes_is_rejected",
    ),
    mutant(
        "@locked wraps a Celery task",
        "recipes/decorator",
        'if hasattr(function.__class__, "apply_async"):',
        "if False:",
        "tests/leadership/hosts/test_application_cluster.py::test_the_decorator_reports_what_would_run_without_its_lock",
    ),
)
