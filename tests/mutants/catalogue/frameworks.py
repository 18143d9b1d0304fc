"""Faults of the leaders in frameworks."""

from __future__ import annotations

from typing import Final

from tests.mutants.mutant import Mutant, suite

JOB_LEADER: Final = "contrib/job_leader.py"
KUBERNETES: Final = "contrib/kubernetes.py"
OF_JOB_LEADER: Final = "tests/contrib/test_job_leader.py"
OF_APSCHEDULER: Final = "tests/contrib/test_apscheduler.py"
OF_KUBERNETES: Final = "tests/contrib/test_kubernetes.py"

FRAMEWORKS: Final[tuple[Mutant, ...]] = (
    Mutant(
        "a beat sends a task although its lease ended while it was stalled",
        "contrib/celery.py",
        "            if self._leader.leads:",
        "            if True:",
        (suite("tests/contrib/test_celery.py::test_a_beat_whose_disk_outlasts_its_lease_sends_nothing"),),
    ),
    Mutant(
        "a tick that an earlier leader began begins again",
        JOB_LEADER,
        "if at > (self.last(job) or 0.0)",
        "",
        (suite(OF_JOB_LEADER),),
        promises=("P78",),
    ),
    Mutant(
        "a leader goes while one of its jobs runs",
        JOB_LEADER,
        "while not self._is_idle()",
        "while False",
        (suite(f"{OF_APSCHEDULER}::test_leadership_waits_for_a_running_job"),),
    ),
    Mutant(
        "a former leader points the Service at itself",
        KUBERNETES,
        "if highest > self._token",
        "if highest > self._token << 64",
        (suite(f"{OF_KUBERNETES}::test_a_former_leader_cannot_take_the_traffic_back"),),
        promises=("P79",),
    ),
)
