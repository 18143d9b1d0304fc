"""``incumbent run``: checks the arguments, runs the supervisor, and turns what happened into an exit code."""

from __future__ import annotations

import argparse
import asyncio
import logging
import os
import sys
from contextlib import closing
from pathlib import Path
from typing import Final

from incumbent.cli.options import find_url, parse_address
from incumbent.errors import IncumbentError, InvalidInput
from incumbent.run import signals
from incumbent.run.environment import PRIVATE_URL
from incumbent.run.options import EXIT_OWN_ERROR, RunOptions
from incumbent.run.refusal import STARTS_ELSEWHERE, refusal
from incumbent.run.token_file import TokenFile
from incumbent.text import get_logger, one_line

STDERR: Final = 2


def run(arguments: argparse.Namespace) -> int:
    """Returns COMMAND's exit code, or one of the documented ones."""
    if arguments.config is not None:
        return _run_all(arguments)
    _open_standard_streams()
    inherited = _inherited()
    signals.block()
    if arguments.election is None:  # one word is the election, and the URL is in the environment
        arguments.url, arguments.election = None, arguments.url
    try:
        options = RunOptions.of(
            find_url(arguments.url or os.environ.get(PRIVATE_URL)), arguments, _http(arguments.http)
        )
        refused = refusal(options.command[0])
        if refused is not None:
            code, why = refused
            _say(why)
            return code
        _log_to_stderr(quiet=arguments.quiet)
        program = Path(options.command[0]).name
        if program in STARTS_ELSEWHERE:
            get_logger("incumbent.run").warning("what %s starts may outlive this host's leadership", program)
        with closing(TokenFile(options.token_file)) as token_file:
            return asyncio.run(_supervise(options, token_file, inherited))
    except IncumbentError as error:
        _say(str(error))
        return EXIT_OWN_ERROR


def _run_all(arguments: argparse.Namespace) -> int:
    from incumbent.run.run_all import run_all

    _log_to_stderr(quiet=arguments.quiet)
    try:
        if arguments.url or arguments.program:
            raise InvalidInput("--config", "has the elections and commands", "give neither beside it")
        return asyncio.run(run_all(arguments.config))
    except IncumbentError as error:
        _say(str(error))
        return EXIT_OWN_ERROR


async def _supervise(options: RunOptions, token_file: TokenFile, inherited: list[int]) -> int:
    from incumbent.run.launcher import Launcher
    from incumbent.run.supervisor import Supervisor

    return await Supervisor(options, Launcher(options, token_file, inherited)).run()


def _http(text: str | None) -> tuple[str, int] | None:
    """Without a host other hosts cannot read the pages: they have no login."""
    if text is None:
        return None
    return parse_address("--http", text if ":" in text else f"127.0.0.1:{text}")


def _open_standard_streams() -> None:
    """If the caller has closed one, the next file that is opened would take its number, and COMMAND would write into that."""
    while (fd := os.open(os.devnull, os.O_RDWR)) <= STDERR:
        os.set_inheritable(fd, True)
    os.close(fd)


def _inherited() -> list[int]:
    """Descriptors beyond standard error that this process was given. Like every wrapper it hands them on to COMMAND."""
    found = []
    for name in os.listdir("/proc/self/fd"):  # noqa: PTH208  - names are all that is needed
        try:
            if int(name) > STDERR and os.get_inheritable(int(name)):
                found.append(int(name))
        except OSError:
            continue  # the one that listed the directory
    return found


def _log_to_stderr(*, quiet: bool) -> None:
    logging.basicConfig(stream=sys.stderr, level=logging.WARNING, format="incumbent: %(message)s")
    get_logger("incumbent").setLevel(logging.ERROR if quiet else logging.WARNING)
    get_logger("incumbent.run").setLevel(logging.ERROR if quiet else logging.INFO)


def _say(text: str) -> None:
    print(one_line(f"incumbent: {text}"), file=sys.stderr)
