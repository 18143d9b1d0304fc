"""The workloads of ``incumbent list`` and the dashboard."""

from contextlib import ExitStack
from typing import Final

from tests.dashboard.processes import served, viewing

import incumbent
from bench.growth.support.common import fill_engine, output_of
from bench.growth.support.trial import WAIT_S_MAX, Trial

CHANGES: Final = 6
"""In one sample. It is even, so that a sample ends as it began."""
USUAL_NAMES: Final = 200


def list_names(trial: Trial) -> None:
    fill_engine(trial.url, trial.size)
    for _ in trial.samples():
        assert output_of("list", trial.url).count("lock/order-") == trial.size
        trial.count(trial.size)


def dashboard_names(trial: Trial) -> None:
    _dashboard(trial, names=trial.size, viewers=1)


def dashboard_viewers(trial: Trial) -> None:
    _dashboard(trial, names=USUAL_NAMES, viewers=trial.size)


def _dashboard(trial: Trial, *, names: int, viewers: int) -> None:
    """An operator pauses and resumes a lock, and each viewer's overview shows it."""
    fill_engine(trial.url, names)
    with ExitStack() as stack:
        dashboard = stack.enter_context(served("dashboard", trial.url))
        streams = [stack.enter_context(viewing(dashboard.url)) for _ in range(viewers)]
        streams[0].until(
            lambda one: one.status["state"] == "live" and one.view["matches"] == names, WAIT_S_MAX
        )
        operations = stack.enter_context(incumbent.Client(trial.url)).election("lock/order-0").operations
        for _ in trial.samples():
            for change in range(CHANGES):
                is_pause = change % 2 == 0
                if is_pause:
                    operations.pause()
                else:
                    operations.resume()
                for stream in streams:
                    stream.until(lambda one, idle=names - is_pause: one.view["counts"]["idle"] == idle)
                    trial.count()
