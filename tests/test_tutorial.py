"""The tutorial, step by step, as it is written: what the programs print stands on the page."""

import os
import re
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from incumbent.engines.local.directory import DATABASE
from tests.engines.programs import stop_outside_a_write
from tests.examples import ROOT, blocks, programs

PAGE = ROOT / "docs/start/tutorial.md"
PRINTED = re.sub(r"\d{10,}", "TOKEN", "\n".join(blocks(PAGE, "console")))


class Terminal:
    def __init__(self, program: Path, name: str, home: Path) -> None:
        command = [sys.executable, "-u", str(program), name]
        self.process = subprocess.Popen(
            command, stdout=subprocess.PIPE, text=True, env=os.environ | {"HOME": str(home)}
        )

    def line(self) -> str:
        """What it prints next, which the page shows too."""
        assert self.process.stdout is not None
        line = self.process.stdout.readline().rstrip()
        assert re.sub(r"\d{10,}", "TOKEN", line) in PRINTED.splitlines()
        return line


@pytest.mark.slow
def test_the_tutorial(tmp_path: Path) -> None:
    (shown,) = programs(PAGE)
    program = shown.save(tmp_path)
    opened: list[Terminal] = []

    def run(name: str) -> Terminal:
        opened.append(Terminal(program, name, tmp_path))
        return opened[-1]

    try:
        alice = run("alice")
        tokens = [alice.line()]
        bob = run("bob")
        wait_for(tmp_path, 2)
        assert re.sub(r"\d{10,}", "TOKEN", status(tmp_path)) in PRINTED
        began_s = time.monotonic()
        alice.process.kill()
        tokens.append(bob.line())
        assert 0.9 < time.monotonic() - began_s < 4, "the safety distance, and not the TTL"
        alice = run("alice")
        wait_for(tmp_path, 2)
        (database,) = tmp_path.rglob(DATABASE)
        stop_outside_a_write(bob.process, database.parent)
        tokens.append(alice.line())
        bob.process.send_signal(signal.SIGCONT)
        assert bob.line() == "bob stops: expired"
        assert alice.process.poll() is None
        numbers = [int(line.split()[-1]) for line in tokens]
        assert numbers == sorted(set(numbers))
    finally:
        for each in opened:
            with each.process:
                each.process.kill()


def status(home: Path) -> str:
    command = [sys.executable, "-m", "incumbent", "status", f"local://{home}/election", "scheduler"]
    return subprocess.run(command, capture_output=True, text=True, check=True).stdout


def wait_for(home: Path, candidates: int) -> None:
    while len(status(home).splitlines()) < 1 + candidates:
        time.sleep(0.1)
