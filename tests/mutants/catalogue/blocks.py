"""Faults in how an application's block holds its lock."""

from tests.mutants.mutant import Mutant, suite

HOLD = "leadership/hosts/hold.py"
SHARED = "leadership/hosts/shared_hold.py"


def application(test):
    return (suite(f"tests/leadership/hosts/test_application_cluster.py::{test}"),)


BLOCKS = (
    Mutant(
        "block: a context manager is entered again",
        HOLD,
        "            self._unused.pop()\n",
        "            pass\n",
        (
            suite(
                "tests/leadership/hosts/test_sharing.py::test_blocks_are_exclusive_however_they_are_shared[0]"
            ),
        ),
    ),
    Mutant(
        "block: a lock ends with the thread that entered it",
        "leadership/hosts/block.py",
        "return bool(statement)",
        "return bool(statement and self.thread and self.thread.is_alive)",
        application("test_a_lock_outlasts_the_thread_that_entered_it"),
    ),
    Mutant(
        "block: a lock ends with the task that entered it",
        "leadership/hosts/block.py",
        "return bool(self._manager) or",
        "return",
        application("test_a_lock_outlasts_the_task_that_entered_it"),
    ),
    Mutant(
        "block: an interrupted with statement keeps its lock",
        SHARED,
        "running_statement(self)",
        "None",
        (
            suite(
                "tests/leadership/hosts/test_interrupted.py::test_an_exception_at_any_line_leaves_nothing_held[hold]"
            ),
        ),
    ),
    Mutant(
        "block: anybody who inherits the context reenters",
        HOLD,
        "return call is not None and self._task is current_task() and call in running_calls()",
        "return True",
        application("test_a_pool_thread_does_not_reenter_another_requests_lock"),
    ),
    Mutant(
        "block: the first block to end releases a reentered lock",
        HOLD,
        "if holding_blocks(held.workers):",
        "if False:",
        application("test_a_reentrant_lock_belongs_to_one_task"),
    ),
    Mutant(
        "block: a task on another loop is not cancelled",
        SHARED,
        "cancellation.loop.call_soon_threadsafe(cancellation.send)",
        "pass",
        application("test_an_async_block_is_cancelled_when_its_term_ends"),
    ),
    Mutant(
        "block: a term promises time beyond max_hold",
        "leadership/core/lease.py",
        "        self._limit_ns = limit_ns\n",
        "",
        application("test_max_hold_releases_the_lock_of_a_hung_thread"),
    ),
    Mutant(
        "block: under gevent, renewals wait for a log handler's lock",
        "system/native.py",
        "    _log_relay.install()\n",
        "",
        (suite("tests/surroundings/test_gevent.py::test_a_greenlet_that_computes_and_logs_keeps_its_lease"),),
    ),
)
