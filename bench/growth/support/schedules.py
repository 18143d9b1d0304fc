"""The workloads of `Schedule` and ``incumbent run --once-per``."""

import subprocess
import sys

import incumbent
from bench.growth.support.common import Tally, fill_engine, in_background
from bench.growth.support.trial import Trial


async def schedules(trial: Trial) -> None:
    runs = Tally()
    started = set[str]()

    async def job(_: incumbent.Tick, term: incumbent.Term) -> None:
        started.add(term.election)
        runs.add()

    async with incumbent.Client(trial.url) as client:
        jobs = [client.schedule(f"job-{number}", every=0.5) for number in range(trial.size)]
        async with in_background(one.run_async(job) for one in jobs):
            while len(started) < trial.size:
                await runs.more(1)
            for _ in trial.samples():
                trial.count(await runs.more(trial.size))


def once_per(trial: Trial) -> None:
    """The period is shorter than the command's start, so each run is due."""
    fill_engine(trial.url, trial.size)
    command = [sys.executable, "-m", "incumbent", "run", "--once-per", "0.05s", "--quiet", trial.url]
    command += ["backup", "--", "cat"]
    for _ in trial.samples():
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0) as process:
            process.stdin.write(b"running\n")
            assert process.stdout.readline() == b"running\n"
            trial.observe()
            process.communicate()
        assert process.returncode == 0
        trial.count()
