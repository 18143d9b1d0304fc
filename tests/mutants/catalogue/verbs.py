"""Faults in preferences, pauses and handovers, and in what is reported about them."""

from typing import Final

from tests.mutants.mutant import Mutant, suite

PREFERENCE: Final = "leadership/campaign/preference.py"
HANDOVER: Final = "leadership/campaign/handover.py"
STANCE: Final = "leadership/campaign/candidate_policy.py"
OPERATE: Final = "leadership/operations.py"
ROLL: Final = "leadership/reports/leader.py"
OF_PREFERENCE: Final = "tests/leadership/campaign/test_preference.py"
OF_HANDOVER: Final = "tests/leadership/campaign/test_handover.py"
OF_OPERATIONS: Final = "tests/leadership/test_operations.py"
OF_SUCCESSOR: Final = "tests/leadership/test_confirmed_successor.py"
OF_IDLE_STANDBY: Final = (
    "tests/recipes/standby/test_monitoring.py::"
    "test_an_idle_standby_whose_followers_sessions_have_ended_is_not_writable"
)
OF_REPORTING: Final = "tests/leadership/reports/test_reporting.py"

VERBS: Final[tuple[Mutant, ...]] = (
    Mutant(
        "a handover succeeds on the leader's reply alone",
        OPERATE,
        "            return await self._until_taken_over(leader, before.roster.token or 0, ask)",
        "            return Outcome(code=code, candidate=ask.to)",
        (suite(f"{OF_SUCCESSOR}::test_a_move_is_unconfirmed_while_the_former_work_hangs"),),
    ),
    Mutant(
        "a dead candidate that is first counts as already anointed",
        OPERATE,
        "if is_first and has_begun(chosen, state.roster.token, state.records):",
        "if is_first:",
        (suite(f"{OF_SUCCESSOR}::test_anointing_a_dead_candidate_fails_also_when_repeated"),),
    ),
    Mutant(
        "an anointment fails if its record is late",
        OPERATE,
        "        if code is not ResultCode.GONE:\n",
        "        if True:\n",
        (suite(f"{OF_SUCCESSOR}::test_a_term_that_is_recorded_after_its_end_confirms_an_anointment"),),
    ),
    Mutant(
        "an idle standby counts followers without a session as ready",
        "recipes/standby/standby.py",
        "self._absent.running(known.in_sync, self._now_s())",
        "list(known.in_sync)",
        (suite(OF_IDLE_STANDBY),),
    ),
    Mutant(
        "the status of an idle standby counts followers without a session",
        "recipes/standby/status.py",
        "sorted(stored & candidates)",
        "sorted(stored)",
        (suite(OF_IDLE_STANDBY),),
    ),
    Mutant(
        "evict removes a member whose work outlasts its term",
        "leadership/core/eviction.py",
        "if one is (possible",
        "if not one.ended and one is (possible",
        (suite(f"{OF_REPORTING}::test_work_that_outlasts_its_term_is_not_the_leader"),),
    ),
    Mutant(
        "the record of hung work is closed, so it looks like a waiting candidate",
        "leadership/campaign/active_term.py",
        "self.record_end(is_running=True)",
        "self.record_end()",
        (suite(f"{OF_REPORTING}::test_evict_spares_hung_work_whose_end_could_not_be_published"),),
    ),
    Mutant(
        "of an evicted name only the first leaves, and the next leads",
        OPERATE,
        "election, found))",
        "election, found[:1]))",
        (suite(f"{OF_OPERATIONS}::test_everybody_of_an_evicted_name_leaves"),),
    ),
    Mutant(
        "a successor that has gone is handed over to all the same",
        HANDOVER,
        "                return ResultCode.GONE\n",
        "                return ResultCode.DONE\n",
        (suite(OF_HANDOVER),),
        promises=("P40",),
    ),
    Mutant(
        "a successor whose warm-up failed is handed over to all the same",
        HANDOVER,
        "            if now.info is not None and now.info.failed == self._name:",
        "            if False:",
        (suite(f"{OF_HANDOVER}::test_a_warm_up_that_failed_is_known_at_once"),),
        promises=("P40",),
    ),
    Mutant(
        "the leader stops before its successor is warm",
        HANDOVER,
        "            warm = now.info is None or now.info.ready == self._name",
        "            warm = True",
        (suite(OF_HANDOVER),),
        promises=("P40", "P41"),
    ),
    Mutant(
        "the leader lets go while others stand between it and its successor",
        HANDOVER,
        "warm and state.queue[1:2] == (now,)",
        "warm",
        (suite(OF_HANDOVER),),
        promises=("P41",),
    ),
    Mutant(
        "a hand-over that came to nothing leaves its successor named",
        HANDOVER,
        '                self._context.tasks.spawn(self._withdraw(successor), f"incumbent-keep-{self._election}")\n',
        "",
        (suite(OF_HANDOVER),),
        promises=("P40",),
    ),
    Mutant(
        "a pause keeps nobody from beginning",
        PREFERENCE,
        "    if control.paused is not None:\n        return KeepPlace(DecisionReason.PAUSED)\n",
        "",
        (suite(OF_PREFERENCE, OF_OPERATIONS),),
        promises=("P42",),
    ),
    Mutant(
        "a pause ends the leader's term when it is drained",
        PREFERENCE,
        "    if control.paused is not None:\n        return Lead()\n",
        "",
        (suite(OF_PREFERENCE),),
        promises=("P42",),
    ),
    Mutant(
        "what operators said is taken from the last look, and not from the claim",
        STANCE,
        "        control = read(cell)\n        successor =",
        "        control = read(type(cell)(None, 0))\n        successor =",
        (suite(OF_OPERATIONS),),
        promises=("P42",),
    ),
    Mutant(
        "whoever is first is shown as the leader, also while it is paused",
        ROLL,
        "    if needs_history(queue, control) and not is_open(records, token):",
        "    if False:",
        (suite(OF_OPERATIONS),),
        promises=("P36", "P42"),
    ),
    Mutant(
        "who is not eligible leads when nobody else stands",
        PREFERENCE,
        "if able else KeepPlace(mine)",
        "if able else Lead()",
        (suite(OF_PREFERENCE, OF_OPERATIONS),),
        promises=("P43",),
    ),
    Mutant(
        "whether a candidate is eligible is asked once",
        STANCE,
        "        self._info = replace(self._info, eligible=self._is_eligible())\n        self._warm_up_for",
        "        self._warm_up_for",
        (suite(OF_OPERATIONS),),
        promises=("P43",),
    ),
    Mutant(
        "equals change places",
        PREFERENCE,
        "        if best.priority > me.priority:\n            return Yield(DecisionReason.LESS_PREFERRED, best.candidate)\n    return KeepPlace",
        "        if best.priority >= me.priority:\n            return Yield(DecisionReason.LESS_PREFERRED, best.candidate)\n    return KeepPlace",
        (suite(OF_PREFERENCE),),
        promises=("P43",),
    ),
    Mutant(
        "a leader is pre-empted as soon as a better one waits",
        PREFERENCE,
        "if now_ns >= due_ns",
        "if True",
        (suite(OF_PREFERENCE, OF_OPERATIONS),),
        promises=("P43",),
    ),
)
