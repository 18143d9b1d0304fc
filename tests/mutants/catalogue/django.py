"""Mutants of the locks that follow a Django transaction."""

from typing import Final

from tests.mutants.mutant import Mutant, suite

LOCKS: Final = "contrib/django/transaction_locks.py"


def mutant(name: str, old: str, new: str, test: str, file: str = LOCKS) -> Mutant:
    return Mutant(name, file, old, new, (suite(f"tests/contrib/test_django_locks.py::{test}"),))


DJANGO: Final[tuple[Mutant, ...]] = (
    mutant(
        "a Django lock is released before the commit",
        "        self._check(self._abort)\n",
        "        self._check(self._abort)\n        self._release()\n",
        "test_lock_is_held_until_the_commit_has_finished[sqlite3]",
    ),
    mutant(
        "a Django transaction commits after its lock was lost",
        "        self._check(self._abort)\n",
        "",
        "test_lost_lock_rolls_back_and_releases_the_others[sqlite3]",
    ),
    mutant(
        "a Django transaction stays open after its lock was lost",
        "            roll_back()\n",
        "",
        "test_lost_lock_rolls_back_a_manual_transaction[sqlite3]",
    ),
    mutant(
        "a Django lock is released with an inner block",
        "self._in_test_case and outermost_block(self._connection) is None",
        "True",
        "test_lock_outlasts_an_inner_block[sqlite3-True]",
    ),
    mutant(
        "a Django lock outlives an interrupted commit",
        "        if not (autocommit and self._holds):\n",
        "        if True:\n",
        "test_exception_at_any_line_leaves_no_lock[commit-sqlite3]",
    ),
    mutant(
        "a Django lock outlives its connection",
        '            "close": self._close,\n',
        "",
        "test_closing_the_connection_releases_the_lock[sqlite3]",
    ),
    mutant(
        "a block runs inside a Django transaction",
        "if check is not None and is_statement:",
        "if False:",
        "TestPlainLocks::test_a_locked_function_inside_a_transaction_raises",
        "leadership/hosts/shared_hold.py",
    ),
    mutant(
        "a campaign runs inside a Django transaction",
        ", before_block=partial(check_for, self.name))",
        ")",
        "TestPlainLocks::test_a_block_inside_a_transaction_raises_before_it_waits",
        "leadership/blocking/blocking.py",
    ),
    mutant(
        "an election's work runs inside a Django transaction",
        "            check()\n",
        "            pass\n",
        "TestPlainLocks::test_an_elections_work_inside_a_transaction_raises",
        "leadership/blocking/blocking.py",
    ),
    mutant(
        "a Django transaction commits after its lock was released",
        "                self._release_check()\n",
        "                pass\n",
        "TestPlainLocks::test_a_release_inside_a_transaction_rolls_it_back",
        "leadership/hosts/shared_hold.py",
    ),
)
