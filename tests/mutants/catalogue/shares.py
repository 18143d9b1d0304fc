"""Faults in dividing keys among workers."""

from tests.mutants.mutant import Mutant, suite

SIMULATED = "tests/recipes/share/test_simulated.py::test_"
CLIENT = "tests/recipes/share/test_client.py::test_"


def mutant(name, file, text, instead, test):
    return Mutant(f"share: {name}", f"{file}.py", text, instead, (suite(test),))


SHARES = (
    mutant(
        "each worker has its own lock for a key",
        "recipes/share/share",
        "self._group_of(key), candidate=group.candidate",
        "self._group_of(key) + group.candidate, candidate=group.candidate",
        f"{SIMULATED}work_gets_the_grace_period_before_its_key_moves",
    ),
    mutant(
        "the membership has its own session",
        "recipes/share/member",
        "0.0 if self._election.fenced else RELEASE_DELAY_S",
        "0.0",
        f"{SIMULATED}a_worker_uses_one_session",
    ),
    mutant(
        "all offered keys are read at once",
        "recipes/share/member",
        "lane=self._offers",
        "lane=None",
        f"{SIMULATED}keys_move_although_the_server_is_too_slow_to_read_them_all_in_one_timeout",
    ),
    mutant(
        "a key is released before its successor waits",
        "recipes/share/worker",
        "key.offer()",
        "key.release()",
        f"{SIMULATED}no_key_pauses_while_a_new_list_spreads",
    ),
    mutant(
        "work has no grace period",
        "recipes/share/key",
        "process_stop.grace_s, self._cut_off",
        "0, self._cut_off",
        f"{SIMULATED}work_gets_the_grace_period_before_its_key_moves",
    ),
    mutant(
        "a cancelled worker cuts its work off",
        "recipes/share/worker",
        "if self._is_working():",
        "if False:",
        f"{SIMULATED}a_cancelled_worker_lets_its_work_finish_while_the_successors_wait",
    ),
    mutant(
        "an owner without its lock keeps working",
        "recipes/share/member",
        "if members[:1] != [(holder.id, holder.revision)]:",
        "if False:",
        f"{SIMULATED}an_owner_without_its_lock_gets_no_grace_period",
    ),
    mutant(
        "an owner never confirms its lock",
        "recipes/share/member",
        "await sleep(CONFIRM_EVERY_S)",
        "await sleep(1e9)",
        f"{SIMULATED}an_owner_notices_that_its_lock_was_deleted",
    ),
    mutant(
        "a working owner can be removed by force",
        "leadership/operations",
        "if not (unless_stuck and state.queue[0].ended):",
        "if not unless_stuck:",
        f"{SIMULATED}commands_for_a_leader_are_rejected",
    ),
    mutant(
        "a failed list removes the keys",
        "recipes/share/key_list",
        "self._record(error)",
        "self._record(error); self.keys = frozenset()",
        f"{SIMULATED}keys_come_and_go_and_the_last_list_outlasts_an_error",
    ),
    mutant(
        "keys that nobody takes are never adopted",
        "recipes/share/orphans",
        "return free & suspects",
        "return set()",
        f"{SIMULATED}every_key_gets_an_owner_if_the_lists_differ_permanently",
    ),
    mutant(
        "a drain doesn't wait for work that hangs",
        "leadership/reports/shares",
        "not report.is_stopping or any(",
        "not report.is_stopping and any(",
        f"{CLIENT}a_thread_that_hangs_keeps_its_key_and_no_other",
    ),
    mutant(
        "a running share's checkpoints are pruned",
        "leadership/pruning",
        "return [share]",
        "return []",
        f"{CLIENT}the_checkpoint_of_a_key_without_an_owner_is_not_pruned",
    ),
    mutant(
        "a loop on handover_requested outlasts its term",
        "recipes/share/key",
        "notice.checks_term = True",
        "pass",
        f"{SIMULATED}handover_requested_raises_after_a_loss",
    ),
    mutant(
        "a key is forgotten while a worker still lists it",
        "recipes/share/share",
        "await self._until_lists_are_new(election.name)",
        "pass",
        f"{SIMULATED}a_forgotten_key_is_not_started_again",
    ),
    mutant(
        "work begins while an inner lifespan stops",
        "contrib/fastapi",
        "await worker.run_async(work)\n            await task.between_terms()",
        "await worker.run_async(work)",
        f"{CLIENT}no_work_begins_while_an_inner_lifespan_stops",
    ),
)
