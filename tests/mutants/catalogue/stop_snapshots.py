"""Faults in the snapshot that a standby's replica takes when it stops, and in its use after an update."""

from tests.mutants.mutant import Mutant, suite

TESTS = "tests/recipes/standby/test_changed_dependencies.py::test_"
ALSO_CHANGES = "update_that_also_changes_the_state_or_the_source_stops"
ONLY_USED = "stop_snapshot_is_only_used_with_the_records_that_it_was_taken_of"
NOT_SAVED = "state_that_may_not_be_the_acknowledged_one_is_not_saved"


def mutant(name: str, file: str, text: str, instead: str, test: str) -> Mutant:
    return Mutant(
        f"stop snapshot: {name}", f"recipes/standby/{file}.py", text, instead, (suite(TESTS + test),)
    )


STOP_SNAPSHOTS = (
    mutant(
        "it hides a changed state",
        "divergence",
        "machine_dump_in(replayed) != machine_dump_in(snapshot)",
        "False",
        ALSO_CHANGES,
    ),
    mutant(
        "it hides changed source", "divergence", " or outputs.code != stopped.outputs.code", "", ALSO_CHANGES
    ),
    mutant(
        "the last second before a stop is not compared",
        "replica",
        "self.outputs.expect(stopped.start, stopped.end, stopped.crc)",
        "pass",
        "changed_rules_do_not_rewrite_the_last_second_before_a_stop",
    ),
    mutant(
        "outputs are not compared until the next position",
        "replica",
        "self.outputs.restart(progress.start, progress.crcs)",
        "self.outputs.restart(end)",
        "outputs_are_still_compared_after_an_update",
    ),
    mutant(
        "that of another journal is used",
        "stop_snapshot",
        "head.process in state.journal.head.processes and ",
        "",
        ONLY_USED,
    ),
    mutant(
        "it is used without its records",
        "stop_snapshot",
        " and state.log.holds(head.epoch, end)",
        "",
        ONLY_USED,
    ),
    mutant("it outlasts an accepted change", "stop_snapshot", " and state.outputs.is_enabled", "", ONLY_USED),
    mutant(
        "it is taken after a command raised",
        "replica",
        "is_whole = self._is_sound and ",
        "is_whole = ",
        NOT_SAVED,
    ),
    mutant(
        "it is taken in the middle of a command", "replica", " and not self._was_interrupted", "", NOT_SAVED
    ),
    mutant(
        "it is taken of outputs that differ",
        "replica",
        "outputs.is_enabled and not outputs.differs",
        "outputs.is_enabled",
        NOT_SAVED,
    ),
    mutant("it is taken during the replay", "replica", " and self.applied >= self.recalled", "", NOT_SAVED),
    mutant(
        "a replica that differs writes the cell beside a leader",
        "divergence",
        " or await self._election.candidates()",
        "",
        "replica_that_differs_does_not_disturb_a_leader",
    ),
)
