"""Faults in the Celery beat adapter."""

from typing import Final

from tests.mutants.mutant import Mutant, suite

ADAPTER: Final = "contrib/celery.py"
APPLICATION: Final = "contrib/application.py"
DIFFERENTIAL: Final = (suite("tests/contrib/differential/test_celery.py"),)
REDBEAT: Final = "tests/contrib/test_celery_redbeat.py"
OF_SCHEDULES: Final = "tests/contrib/test_celery_schedules.py"
SCHEDULES: Final = (suite(OF_SCHEDULES),)

CELERY: Final[tuple[Mutant, ...]] = (
    Mutant(
        "a beat builds its heap without the record",
        ADAPTER,
        "            self._restore(entry)\n            _skip",
        "            pass\n            _skip",
        DIFFERENTIAL,
    ),
    Mutant(
        "a deployment restarts the wait for a task's first run",
        ADAPTER,
        "self._leader.amend(entry.name, last, self._zone)",
        "pass",
        DIFFERENTIAL,
    ),
    Mutant(
        "a task that is added again counts from before its removal",
        ADAPTER,
        "if name not in self._names:",
        "if False:",
        DIFFERENTIAL,
    ),
    Mutant(
        "a beat advances a task that it could not record",
        ADAPTER,
        "if begun is None:",
        "if False:",
        SCHEDULES,
    ),
    Mutant(
        "a beat records a task while its broker is down",
        ADAPTER,
        "if not self._broker.check():",
        "if False:",
        DIFFERENTIAL,
    ),
    Mutant(
        "a one-off task that is enabled again is never sent",
        ADAPTER,
        "if row.one_off and unsaved and",
        "if row.one_off and",
        SCHEDULES,
    ),
    Mutant(
        "a one-off task is sent again if its run was not saved",
        ADAPTER,
        "row.total_run_count or 1",
        "row.total_run_count",
        SCHEDULES,
    ),
    Mutant(
        "a crontab is sent in a loop in the repeated hour",
        ADAPTER,
        "if last.fold and",
        "if False and",
        SCHEDULES,
    ),
    Mutant(
        "a new leader uses the rows that it loaded as a standby",
        ADAPTER,
        "self._initial_read = True",
        "pass",
        SCHEDULES,
    ),
    Mutant(
        "a beat exits if it is elected during an outage of its database",
        ADAPTER,
        "return db.OperationalError, db.InterfaceError",
        "return ()",
        SCHEDULES,
    ),
    Mutant(
        "a beat repeats a run that RedBeat did not save",
        ADAPTER,
        "is_due, next_s = self.is_due(entry)",
        "is_due, next_s = entry.is_due()",
        (suite(f"{REDBEAT}::test_leader_that_is_paused_while_saving_a_run_leaves_it_to_its_successor"),),
    ),
    Mutant(
        "a beat drops a recorded run if RedBeat cannot save it",
        ADAPTER,
        "            finally:\n                if entry.name in",
        "            except _StaysDue:\n                raise\n            else:\n                if entry.name in",
        (suite(f"{REDBEAT}::test_recorded_run_is_sent_although_redis_does_not_save_it"),),
    ),
    Mutant(
        "the beat of a second application waits in the default election",
        ADAPTER,
        "if self._conflict is not None:",
        "if False:",
        (suite(f"{OF_SCHEDULES}::test_second_application_in_the_default_election_stops"),),
    ),
    Mutant(
        "a beat takes one change for a second application",
        ADAPTER,
        "len(differences) < 2",
        "len(differences) < 1",
        (suite(f"{OF_SCHEDULES}::test_rolling_deployment_is_not_mistaken_for_another_application"),),
    ),
    Mutant(
        "a beat takes a renamed package for a second application",
        APPLICATION,
        " or self.entries & leader.entries",
        "",
        (suite(f"{OF_SCHEDULES}::test_rolling_deployment_is_not_mistaken_for_another_application"),),
    ),
    Mutant(
        "a beat ignores a setting whose prefix Celery doesn't read",
        ADAPTER,
        "            _reject_unread_settings(app)\n",
        "",
        (suite(f"{OF_SCHEDULES}::test_settings_without_a_namespace"),),
    ),
)
