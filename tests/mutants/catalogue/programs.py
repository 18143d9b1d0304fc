"""Faults of `incumbent run`: of the supervisor and of the watchdog of a program's process tree."""

from __future__ import annotations

from typing import Final

from tests.mutants.mutant import Mutant, suite

WATCHDOG: Final = "run/watchdog.py"
SUPERVISOR: Final = "run/supervisor.py"
OF_COMMAND: Final = "tests/run/test_command.py"
OF_ENDINGS: Final = "tests/run/test_endings.py"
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
        "if record.token == term.token and",
        "if False and",
        (suite("tests/run/test_once_per.py"),),
    ),
    Mutant(
        "once-per: a lost run is silent",
        SUPERVISOR,
        "await self._once_per.report_if_lost()",
        "pass",
        (suite("tests/run/test_lost_runs.py::test_quiet_host_reports_a_run_that_is_lost_behind_a_hung_one"),),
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
