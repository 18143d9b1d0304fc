"""On every engine, the views and the alerts report each incident as it happened."""

import json

import pytest

from tests.incidents.alerts import fired, scrapes_in
from tests.incidents.comparison import TOLERANCE_MS
from tests.incidents.incidents import INCIDENTS, record
from tests.incidents.observers import SCRAPE_S, WORKERS
from tests.incidents.views import HEALTH_VIEWS
from tests.incidents.worlds import ENGINES, world_of
from tests.servers.prometheus import program

# A term's record has the time before its write. On a busy machine, that write can take longer than the tolerance.
pytestmark = [
    pytest.mark.slow,
    pytest.mark.long,
    pytest.mark.timing,
    pytest.mark.linux,
    pytest.mark.timeout(400),
]


@pytest.fixture(scope="module", params=ENGINES)
def world(request, tmp_path_factory):
    with world_of(request.param, tmp_path_factory.mktemp(request.param)) as world:
        yield world


def check(incident, recording, exporters, directory):
    comparison = recording.comparison
    print("compared:", json.dumps(comparison.counts))
    assert comparison.is_clean, "\n".join(comparison.findings)
    assert not incident.causes or comparison.counts["without work"] >= len(HEALTH_VIEWS)
    for exporter in exporters:
        alerts = fired(recording.rounds, exporter, directory)
        if incident.alert is not None:
            assert incident.alert in alerts, exporter
        elif not incident.is_fault:
            # On a busy machine a handover can really take as long as this alert waits.
            waits_ms = (scrapes_in(minutes=1) - 1) * SCRAPE_S * 1000 - TOLERANCE_MS
            is_slow = incident.causes is not None and recording.truth.longest_gap_ms > waits_ms
            assert alerts <= ({"IncumbentNoLeader"} if is_slow else set()), exporter


@pytest.mark.parametrize("name", INCIDENTS)
def test_an_incident_is_reported_as_it_happened(world, name, tmp_path):
    program("promtool")  # without it, skip before the incident
    incident = INCIDENTS[name]
    check(incident, record(incident, world, tmp_path), incident.exporters, tmp_path)


@pytest.mark.parametrize("name", [name for name, one in INCIDENTS.items() if one.alert or not one.is_fault])
def test_the_alerts_work_with_several_workers(name, tmp_path):
    program("promtool")
    with world_of("local", tmp_path) as world:
        recording = record(INCIDENTS[name], world, tmp_path, as_workers=True)
    check(INCIDENTS[name], recording, [WORKERS], tmp_path)
