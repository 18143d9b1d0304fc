"""The README as it is written: run the program twice, ask who leads, kill the leader, take a lock, schedule a job."""

from __future__ import annotations

import os
import re
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import IO

import pytest

import incumbent
from tests.examples import ROOT, blocks, programs

README = ROOT / "README.md"
ELECTION, LOCK, SCHEDULE = blocks(README, "python")
SET_UP = ELECTION.partition("def work")[0]
STATUS = [sys.executable, "-m", "incumbent", "status"]


def shape(text: str) -> str:
    """Without what differs from run to run: tokens, and the default names of candidates."""
    return re.sub(r"\d{10,}", "TOKEN", re.sub(r"\S+-\d+-[0-9a-f]{8}", "NAME", text))


def first_line(stream: IO[str] | None) -> str:
    assert stream is not None
    return stream.readline()


@pytest.mark.slow
def test_the_first_screen(tmp_path: Path) -> None:
    (program,) = programs(README)
    shown = shape("".join(blocks(README, "console")))
    assert "$ incumbent status local://$HOME/election scheduler\n" in shown
    command = [sys.executable, "-u", program.save(tmp_path)]

    @contextmanager
    def start() -> Iterator[subprocess.Popen[str]]:
        environment = os.environ | {"HOME": str(tmp_path)}
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=environment) as process:
            try:
                yield process
            finally:
                process.kill()

    with start() as one:
        lines = [first_line(one.stdout)]
        with start() as other:
            status = ""
            while len(status.splitlines()) < 3:
                asked = [*STATUS, f"local://{tmp_path}/election", "scheduler"]
                status = subprocess.run(asked, capture_output=True, text=True, check=True).stdout
            assert shape(status) in shown
            began_s = time.monotonic()
            one.kill()
            one.wait()  # macOS reports the death only now
            lines.append(first_line(other.stdout))
            assert 0.9 < time.monotonic() - began_s < 4, "a second later, and not a TTL"
    assert {shape(line) for line in lines} == {"leading with token TOKEN\n"}
    assert int(lines[0].split()[-1]) < int(lines[1].split()[-1])


@pytest.mark.slow
def test_the_lock_waits_for_its_holder(tmp_path: Path) -> None:
    command, environment = [sys.executable, "-c", SET_UP + LOCK], os.environ | {"HOME": str(tmp_path)}
    with incumbent.Client(tmp_path / "election") as client, ExitStack() as stack:
        with client.lock("order-17") as term:
            process = stack.enter_context(
                subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=environment)
            )
            while len(client.election(term.election).candidates()) < 2:
                assert process.poll() is None
                time.sleep(0.02)
        assert int(first_line(process.stdout).removeprefix("shipping order 17 with token ")) > term.token
    assert process.returncode == 0


@pytest.mark.slow
def test_the_schedule_reports_at_its_times(tmp_path: Path) -> None:
    command = [sys.executable, "-u", "-c", SET_UP + SCHEDULE.replace('"1h"', '"1s"')]
    environment = os.environ | {"HOME": str(tmp_path)}
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=environment) as process:
        try:
            one, two = (float(first_line(process.stdout).removeprefix("reporting until ")) for _ in range(2))
        finally:
            process.kill()
    assert one < two
    assert one % 1 == two % 1 == 0


def test_the_figures_are_those_of_the_performance_page() -> None:
    measured = set(re.findall(r"\d[\d,.]*\d", (ROOT / "docs/reference/performance.md").read_text()))
    shown = set(re.findall(r"(\d[\d,.]*) ms\b", README.read_text()))
    assert shown
    assert shown <= measured
