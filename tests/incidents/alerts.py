"""Evaluates the shipped alert rules on the scrapes of a run, which are slowed down to last for minutes."""

from collections.abc import Sequence
from pathlib import Path

from tests.incidents.views import Scrape
from tests.servers.prometheus import fired_alerts

RULES = Path(__file__).parents[2] / "examples" / "monitoring" / "alerts.yml"
INTERVAL_S = 5
"""Prometheus is told that this much time passed between two scrapes."""


def scrapes_in(*, minutes: float) -> int:
    return round(minutes * 60 / INTERVAL_S)


def fired(rounds: Sequence[Sequence[Scrape]], exporter: str, directory: Path) -> set[str]:
    samples = [
        {
            series.replace("{", f'{{instance="{scrape.instance}",', 1): value
            for scrape in scrapes
            if scrape.exporter == exporter
            for series, value in scrape.values.items()
        }
        for scrapes in rounds
    ]
    assert any(samples), f"there is no scrape of {exporter}"
    return fired_alerts(RULES, samples, INTERVAL_S, directory)
