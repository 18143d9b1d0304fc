"""Every replicated server in every scenario that applies to it: see `topologies`.

The mutants in `tests/mutants/catalogue/topologies.py` show that these scenarios can fail.
"""

import pytest

from tests.engines.topologies.scenarios import ScenarioFailed, play
from tests.engines.topologies.topology import discover

pytestmark = [pytest.mark.long, pytest.mark.linux, pytest.mark.timeout(480)]
TOPOLOGIES = discover()


def case(topology, scenario):
    name = f"{topology.name}-{scenario}"
    # On MySQL, a job's start and a takeover's wait use over half of the bound on an idle machine.
    needs_idle_machine = name.startswith("mysql-") and name.endswith("-cron")
    return pytest.param(topology, scenario, id=name, marks=[pytest.mark.timing] if needs_idle_machine else [])


def cases(field, only=None):
    found = [case(t, name) for t in TOPOLOGIES for name in getattr(t, field) if only is None or name in only]
    return pytest.mark.parametrize(("topology", "scenario"), found)


@cases("scenarios")
def test_the_declared_guarantees_hold(topology, scenario, tmp_path):
    play(topology, scenario, tmp_path)


@pytest.mark.timeout(720)
@cases("scenarios", only=("switchover", "restart", "lost-write"))
def test_the_application_works_on_a_client_without_options(topology, scenario, tmp_path):
    """Every wait lasts for its TTL of 30 s, so this has only the most common faults."""
    play(topology, scenario, tmp_path, on_a_client=True)


@cases("known_limits")
def test_a_documented_limit_still_applies(topology, scenario, tmp_path):
    fault = "no short-lived caller got the lock" if scenario == "sleeping" else "a waiter entered while"
    with pytest.raises(ScenarioFailed, match=fault):
        play(topology, scenario, tmp_path)
