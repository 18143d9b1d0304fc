"""Runs the imported release's commands."""

import asyncio
import io
from contextlib import redirect_stdout

from incumbent.cli import main
from tests.releases.processes import WAIT_S

TIMEOUT = ("--timeout", WAIT_S)


async def command(*words):
    """Run a command in this process. Return its exit code and standard output."""

    def run():
        with redirect_stdout(io.StringIO()) as output:
            try:
                return main(list(map(str, words))), output.getvalue()
            except SystemExit as stop:
                return stop.code, output.getvalue()

    return await asyncio.to_thread(run)
