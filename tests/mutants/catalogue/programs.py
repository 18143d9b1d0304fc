"""Faults of `incumbent run`: of the supervisor and of the watchdog of a program's process tree."""

from typing import Final

from tests.mutants.mutant import Mutant, suite

WATCHDOG: Final = "run/watchdog.py"
SUPERVISOR: Final = "run/supervisor.py"
OF_COMMAND: Final = "tests/run/test_command.py"
OF_ENDINGS: Final = "tests/run/test_endings.py"
OF_CODES: Final = "tests/run/test_exit_codes.py"
OF_NEVER_BEGAN: Final = "tests/run/test_never_began.py"
OF_PROOF: Final = "tests/run/test_proof.py"
OF_STOPS: Final = "tests/run/test_stops.py"

PROGRAMS: Final[tuple[Mutant, ...]] = (
    Mutant(
        "the watchdog lets a tree outlive its lease",
        WATCHDOG,
        "or now_ns >= self._until_ns\n",
        "or now_ns < 0\n",
        (suite(f"{OF_ENDINGS}::test_a_stopped_supervisors_tree_is_dead_before_the_next_one_leads"),),
        promises=("P72",),
    ),
    Mutant(
        "a stalled watchdog ends a tree whose lease was renewed",
        WATCHDOG,
        "self._is_over(now_ns)",
        "self._is_over(_now_ns())",
        (suite("tests/run/test_tree_watchdog.py"),),
    ),
    Mutant(
        "a program that ended is taken for the end of its tree",
        WATCHDOG,
        "return not has_children() and",
        "return self._command is None or not has_children() and",
        (suite(f"{OF_COMMAND}::test_all_that_the_command_started_ends_with_it"),),
        promises=("P72",),
    ),
    Mutant(
        "the guardian frees an election although a tree may live",
        "guardian/proof_reader.py",
        "if self._living - self._in_cgroup:",
        "if False:",
        (suite(f"{OF_PROOF}::test_without_a_watchdog_only_a_cgroup_proves_the_end"),),
        promises=("P72",),
    ),
    Mutant(
        "the processes that a job has left outlive its lease",
        WATCHDOG,
        "        elif has_ended:\n",
        "        elif self._command is None and self._may_linger() and not self._orphaned:\n"
        "            return False\n"
        "        elif has_ended:\n",
        (suite(f"{OF_STOPS}::test_leftovers_do_not_outlive_the_lease_of_a_paused_supervisor"),),
        promises=("P72",),
    ),
    Mutant(
        "the processes that a job has left are stopped before they can finish",
        "run/launcher.py",
        "lingers=options.is_job or not is_restarted,",
        "lingers=False,",
        (suite(f"{OF_STOPS}::test_leftovers_keep_the_lease_and_are_not_checked_for_health"),),
    ),
    Mutant(
        "another user's process escapes below a cgroup with limits",
        "run/tree.py",
        "                cgroup.join(pid)\n",
        "",
        (suite("tests/run/test_limits.py"),),
        promises=("P72",),
    ),
    Mutant(
        "a signal does not end the wait",
        SUPERVISOR,
        "                self._give_up(128 + number)",
        "                pass",
        (suite(f"{OF_COMMAND}::test_a_signal_while_waiting_leaves_no_candidate"),),
        promises=("P73",),
    ),
    Mutant(
        "the token's file is written after the start",
        SUPERVISOR,
        "            self._token_file.write(term.token)\n",
        "",
        (suite(f"{OF_COMMAND}::test_the_command_has_its_token_from_its_first_instruction"),),
        promises=("P74",),
    ),
    Mutant(
        "once-per: the leader does not check the record again",
        "run/once_per.py",
        "if self._has_run(record):\n                return False",
        "if False:\n                return False",
        (suite("tests/run/test_once_per.py"),),
    ),
    Mutant(
        "once-per: a former leader records a run",
        "run/once_per.py",
        "version, term.claimed)",
        "version, None)",
        (suite("tests/run/test_once_per.py"),),
    ),
    Mutant(
        "once-per: there is no tolerance for jitter",
        "run/once_per.py",
        "period - self._tolerance",
        "period",
        (suite("tests/run/test_once_per.py"),),
    ),
    Mutant(
        "once-per: a record in the future stops the job",
        "run/once_per.py",
        "< at < horizon:",
        "< at:",
        (suite("tests/run/test_once_per.py"),),
    ),
    Mutant(
        "once-per: early starts add up",
        "run/once_per.py",
        "if record.polled and",
        "if False and",
        (suite("tests/run/test_once_per.py"),),
    ),
    Mutant(
        "once-per: a lost response loses the run",
        "run/once_per.py",
        "if self._sent is not None and",
        "if False and",
        (suite("tests/run/test_once_per.py"),),
    ),
    Mutant(
        "once-per: a lost run is silent",
        SUPERVISOR,
        "await self._once_per.report_if_lost()",
        "False",
        (suite("tests/run/test_lost_runs.py::test_quiet_host_reports_a_run_that_is_lost_behind_a_hung_one"),),
    ),
    Mutant(
        "withdrawal: a stalled write arrives afterwards",
        "run/once_per.py",
        " or version == sent.version:",
        ":",
        (suite(f"{OF_NEVER_BEGAN}::test_write_that_arrives_after_its_withdrawal_is_rejected"),),
    ),
    Mutant(
        "withdrawal: a later run is erased",
        "run/once_per.py",
        "if sent.is_in(record) or",
        "if True or",
        (suite(f"{OF_NEVER_BEGAN}::test_withdrawal_keeps_a_later_run"),),
    ),
    Mutant(
        "withdrawal: the version is not checked",
        "run/once_per.py",
        "sent.before, version, None",
        "sent.before, None, None",
        (suite(f"{OF_NEVER_BEGAN}::test_withdrawal_keeps_a_run_that_is_recorded_during_it"),),
    ),
    Mutant(
        "withdrawal: a run that has begun is due again",
        SUPERVISOR,
        "self._began |= tree.may_have_begun",
        "pass",
        (suite(f"{OF_NEVER_BEGAN}::test_host_whose_term_ends_after_the_record_tries_again"),),
    ),
    Mutant(
        "withdrawal: a failed start uses up the period",
        "run/command_tree.py",
        "self.started and self._refused is None",
        "self.started",
        (suite(f"{OF_NEVER_BEGAN}::test_run_is_due_after_a_failed_start"),),
    ),
    Mutant(
        "withdrawal: the host does not try again",
        SUPERVISOR,
        "if not self._restarts and not self._owes_run():",
        "if not self._restarts:",
        (suite(f"{OF_NEVER_BEGAN}::test_host_whose_term_ends_after_the_record_tries_again"),),
    ),
    Mutant(
        "exit code: a stopped job has succeeded",
        "run/exit_code.py",
        "if options.is_job and was_stopped",
        "if False and was_stopped",
        (suite(f"{OF_CODES}::test_job_is_told_and_gets_its_grace_however_the_stop_arrives"),),
    ),
    Mutant(
        "exit code: stopped leftovers have succeeded",
        "run/exit_code.py",
        "if code == 0 and had_leftovers",
        "if False and had_leftovers",
        (suite(f"{OF_CODES}::test_stopped_leftovers_are_no_success"),),
    ),
    Mutant(
        "exit code: a loss looks like a skipped run",
        SUPERVISOR,
        "return EXIT_CUT_OFF if self._began",
        "return EXIT_NOT_LEADING if self._began",
        (suite(f"{OF_ENDINGS}::test_a_leader_that_is_evicted_ends_its_tree"),),
    ),
    Mutant(
        "exit code: a wait for an unknown host succeeds",
        "cli/elections/command.py",
        "if said.wait is not None:  #",
        "if False:  #",
        (suite("tests/cli/test_hints.py::test_wait_for_an_unknown_host_fails"),),
    ),
    Mutant(
        "exit code: the drain of a host succeeds although its work still runs",
        "cli/elections/drains.py",
        "    elif remaining:\n",
        "    elif False:\n",
        (suite("tests/cli/test_host_drain.py::test_work_that_continues_is_named_with_its_reason"),),
    ),
    Mutant(
        "exit code: the drain of a host misses work that has moved to a new name",
        "cli/elections/host_drain.py",
        "            was_idle = not busy\n",
        "            if not busy:\n                return\n            was_idle = False\n",
        (suite("tests/cli/test_host_drain.py::test_a_name_that_appears_during_the_wait_is_drained_too"),),
    ),
    Mutant(
        "the dashboard forces out a holder that was never asked",
        "cli/dashboard/buttons.py",
        "if force and not may_force(",
        "if False and not may_force(",
        (suite("tests/dashboard/test_lists.py::test_a_button_ends_only_the_term_that_the_page_showed"),),
    ),
    Mutant(
        "evict with a token removes other candidates of that name",
        "leadership/operations.py",
        "        if token is not None:\n",
        "        if False:\n",
        (suite("tests/dashboard/test_lists.py::test_a_button_ends_only_the_term_that_the_page_showed"),),
    ),
    Mutant(
        "exit code: a change under a short name succeeds",
        "cli/elections/command.py",
        "    if meant.names:\n",
        "    if False:\n",
        (suite("tests/cli/test_hints.py::test_pause_of_a_schedule_needs_its_full_name"),),
    ),
    Mutant(
        "a standby keeps its dead watchdog",
        "run/supervisor.py",
        "and self._tree.watchdog_gone:",
        "and False:",
        (suite("tests/run/test_able_to_work.py::test_killed_preforked_process_is_replaced"),),
    ),
    Mutant(
        "a cron tick in the repeated hour lies in the past",
        "recipes/cron.py",
        "match.timestamp()) > after",
        "match.timestamp()) > 0",
        (suite("tests/recipes/test_cron.py"),),
    ),
)
