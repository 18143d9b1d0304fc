"""A user's program in a process of its own: its exit code, and all that it printed."""

import os
import signal
import sqlite3
import subprocess
import sys
from contextlib import closing
from pathlib import Path

from incumbent.engines.local.directory import DATABASE

ROOT = Path(__file__).parents[2]
WITHIN_S = 30


def run(
    program: str, *arguments: object, python: tuple[str, ...] = (), within_s: float = WITHIN_S
) -> tuple[int, str]:
    """Raises subprocess.TimeoutExpired when it does not end."""
    done = subprocess.run(
        [sys.executable, *python, "-c", program, *map(str, arguments)],
        cwd=ROOT, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=within_s, check=False,
    )  # fmt: skip
    return done.returncode, done.stdout


def stop_outside_a_write(process, directory):
    """A process that is stopped inside a transaction would block the database of `local://`."""
    with closing(sqlite3.connect(directory / DATABASE, timeout=45, isolation_level=None)) as database:
        database.execute("BEGIN IMMEDIATE")
        process.send_signal(signal.SIGSTOP)
        os.waitpid(process.pid, os.WUNTRACED)
