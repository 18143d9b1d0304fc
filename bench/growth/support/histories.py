"""The workloads of ``incumbent check``."""

import json
from typing import Final

from bench.growth.support.common import output_of
from bench.growth.support.trial import Trial

EVENTS: Final = ("available", "elected", "acting", "ended", "unavailable")
TERMS_OF_A_PROCESS: Final = 10


def terms(trial: Trial) -> None:
    _check(trial, 1)


def names(trial: Trial) -> None:
    _check(trial, trial.size)


def progress(trial: Trial) -> None:
    _check(trial, trial.size, "--progress-within", "1s")


def html(trial: Trial) -> None:
    _check(trial, trial.size, "--html", str(trial.directory / "report.html"))


def _check(trial: Trial, name_count: int, *options: str) -> None:
    """Each process is killed after a few terms, so a longer history also has more faults."""
    path = trial.directory / "history.jsonl"
    with path.open("w") as file:
        for number in range(trial.size):
            process, term = divmod(number, TERMS_OF_A_PROCESS)
            fields = {
                "election": f"lock/order-{number % name_count}",
                "candidate": f"host-{process}",
                "process": f"{process}@1",
                "token": number + 1,
                "deadline_ns": 10**12,
                "reason": "resigned",
            }
            events = (*EVENTS, "killed") if term == TERMS_OF_A_PROCESS - 1 else EVENTS
            for step, event in enumerate(events):
                print(json.dumps(fields | {"event": event, "time_ns": 10 * number + step}), file=file)
    for _ in trial.samples():
        assert output_of("check", str(path), *options).startswith(f"{trial.size} leaderships")
        trial.count(trial.size)
