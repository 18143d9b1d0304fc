"""Faults in the rule that a member is removed only after its work has stopped."""

from tests.mutants.mutant import Mutant, suite

RELEASE = "tests/leadership/core/test_release.py::"
EVICTION = "tests/leadership/core/test_eviction.py"
HEALTHY = "tests/leadership/core/test_healthy_holder.py"
GENERATORS = "tests/leadership/hosts/test_generators.py::"
FORMS = "tests/recipes/test_lock_forms.py::"
SIMULATION = f"{RELEASE}test_holders_never_work_at_once_under_operators_threads_and_busy_loops[6-16]"


def mutant(name, file, text, instead, test):
    return Mutant(f"release: {name}", f"leadership/{file}.py", text, instead, (suite(test),))


def form_mutant(name, text, instead, test, file="leadership/hosts/open_holds.py"):
    return Mutant(f"release: {name}", file, text, instead, (suite(FORMS + test),))


RELEASES = (
    form_mutant(
        "a late release ends the newest term",
        "key=is_valid",
        "key=bool",
        "test_a_late_release_spares_the_next_holder_of_the_same_object",
    ),
    form_mutant(
        "a thread releases another's block",
        "in _of_process(holds) if record.ends_by is EndsBy.RELEASE",
        "in _of_process(holds)",
        "test_release_does_not_end_another_threads_block",
    ),
    form_mutant(
        "a statement leaves its thread's latest block",
        "if hold._state is HoldState.HOLDING:",
        "if False:",
        "test_interleaved_blocks_of_one_thread_each_release_their_own_slot",
        file="recipes/lockable.py",
    ),
    mutant(
        "an acquired lock ends with its event loop",
        "hosts/block",
        "if self.is_detached:",
        "if False:",
        f"{FORMS}test_an_acquired_lock_outlasts_an_event_loop_that_closes_under_its_task",
    ),
    mutant(
        "a holder renews as rarely as a waiter",
        "core/lease",
        "self._lease.serve_term(deadline_ns)",
        "pass",
        HEALTHY,
    ),
    mutant("a hung renewal outlasts the deadline", "core/lease", "if each > sent_ns", "if False", HEALTHY),
    mutant(
        "a new term waits for an idle session's pause",
        "core/member",
        "keepalive.reschedule()",
        "pass",
        HEALTHY,
    ),
    mutant(
        "a renewal ignores the other sessions",
        "core/keepalive",
        "if each.is_in_use(sent_ns)",
        "if False",
        HEALTHY,
    ),
    mutant(
        "the first worker to finish ends all",
        "core/workers",
        "self._all.pop(worker, None)",
        "self._all.clear()",
        SIMULATION,
    ),
    mutant("a late worker is accepted", "core/workers", "if self._is_closed:", "if False:", SIMULATION),
    mutant(
        "a worker that arrives while the record closes is missed",
        "core/workers",
        "self.has_ended = self.is_idle()",
        "self.has_ended = True",
        f"{RELEASE}test_a_worker_that_is_added_while_the_record_closes_is_waited_for",
    ),
    mutant(
        "a member stays after its work has ended",
        "core/member",
        "None if self._request is None else await",
        "None if self._request is None or self._term else await",
        SIMULATION,
    ),
    mutant(
        "every lock is forced after a second",
        "core/member",
        "self.workers.close(left_s)",
        "self.workers.close(OVERRUN_S)",
        SIMULATION,
    ),
    mutant(
        "max_hold waits for the work",
        "core/member",
        "self.workers.close(left_s)",
        "self.workers.close()",
        f"{RELEASE}test_max_hold_releases_the_lock_of_a_hung_marked_thread",
    ),
    mutant(
        "any reason removes running work",
        "core/release",
        "each.has_ended or reason",
        "True or reason",
        f"{RELEASE}test_release_without_force_sends_nothing_while_work_may_run",
    ),
    mutant(
        "a waiter begins a term",
        "core/member",
        "self._is_first and is_fresh",
        "is_fresh",
        f"{RELEASE}test_a_member_begins_no_term_unless_it_is_first_and_stays",
    ),
    mutant(
        "a session ends while its work runs",
        "core/member",
        "        keepalive.workers[self.workers] = self._member.group\n",
        "",
        f"{RELEASE}test_a_distrusted_session_is_ended_only_after_its_work_has_stopped",
    ),
    mutant("a barred member leads", "core/member", "in control.read(cell).evicted:", "in ():", EVICTION),
    mutant(
        "eviction trusts the queue from before the bar",
        "core/eviction",
        "queue_of(await engine.roster(election))",
        "(members[0]._replace(id=''), *members)",
        EVICTION,
    ),
    mutant("a bar replaces the earlier ones", "core/eviction", "(*earlier, *bars)", "(*bars,)", EVICTION),
    mutant(
        "a busy holder counts as a waiter",
        "state/queue",
        "q.info.eligible and not q.info.waits",
        "q.ended",
        EVICTION,
    ),
    mutant(
        "a removal is not reported",
        "core/member",
        "was_there is False and",
        "False and",
        f"{RELEASE}test_a_block_that_was_removed_unnoticed_raises_at_its_end",
    ),
    mutant(
        "a repeated release is reported as a loss",
        "core/member",
        " and self._removals == 1",
        "",
        f"{RELEASE}test_a_release_whose_response_is_lost_is_not_reported_as_a_loss",
    ),
    mutant(
        "a stop outlasts its lease",
        "campaign/stop_timer",
        "each.cancel()",
        "pass",
        f"{RELEASE}test_a_stop_that_waits_for_tasks_is_cancelled_once_the_lease_is_gone",
    ),
    mutant(
        "any caller counts as a with statement",
        "hosts/frames",
        "return at > 0 and code[at] == WITH",
        "return True",
        f"{GENERATORS}test_a_block_that_compiled_code_has_entered_is_not_shared_with_its_caller",
    ),
    mutant(
        "a block keeps its failed task alive",
        "hosts/block",
        "            self.task = None\n",
        "            pass\n",
        f"{GENERATORS}test_a_stream_whose_consumer_raises_is_not_kept_alive",
    ),
    mutant(
        "a stream is only cancelled in the task that entered",
        "hosts/hold",
        "block.generator = id(frame)",
        "pass",
        f"{GENERATORS}test_a_stream_that_lost_its_lock_is_cancelled_in_the_task_that_runs_it",
    ),
)
