"""``incumbent run``: checks the arguments, runs the supervisor, and turns what happened into an exit code."""

import argparse
import asyncio
import logging
import os
import socket
import sys
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Final

from incumbent.cli.options import find_url, parse_address, url_reader
from incumbent.engines.inputs import check_name, check_ttl
from incumbent.engines.registry import check_url
from incumbent.errors import IncumbentError, InvalidInput
from incumbent.leadership.campaign.preference import Preference
from incumbent.run import signals
from incumbent.run.entries import errors_of, read_entries
from incumbent.run.environment import PRIVATE_URL
from incumbent.run.launcher import Launcher, own_start_ticks
from incumbent.run.options import EXIT_OWN_ERROR, RunOptions
from incumbent.run.refusal import STARTS_ELSEWHERE, can_isolate, refusal
from incumbent.run.run_all import Entries, Supervisors
from incumbent.run.token_file import TokenFile
from incumbent.run.toml_file import errors_in
from incumbent.run.url_source import UrlSource
from incumbent.text import get_logger, one_line
lazy from incumbent.run.supervisor import Supervisor

logger = get_logger("incumbent.run")

STDERR: Final = 2


def run(arguments: argparse.Namespace) -> int:
    """Returns COMMAND's exit code, or one of the documented ones."""
    _open_standard_streams()
    _log_to_stderr(quiet=arguments.quiet)
    try:
        own_start_ticks()
        signals.block()
        return _run_one(arguments) if arguments.config is None else _run_all(arguments)
    except (IncumbentError, OSError) as error:
        _say(str(error))
        return EXIT_OWN_ERROR


def _run_one(arguments: argparse.Namespace) -> int:
    inherited = _inherited()
    if arguments.election is None:  # one word is the election, and the URL is in the environment
        arguments.url, arguments.election = None, arguments.url
    given = arguments.url or os.environ.get(PRIVATE_URL)
    options = _validated(given, arguments)
    source = UrlSource(options.url, url_reader(given))
    refused = refusal(options.command[0])
    if refused is not None:
        code, why = refused
        _say(why)
        return code
    program = Path(options.command[0]).name
    if program in STARTS_ELSEWHERE:
        logger.warning(
            "processes started by %s may outlive this host's leadership; run the program directly if you can",
            program,
        )
    if arguments.health_start is not None and options.health is None:
        logger.warning("--health-start has no effect without --health")
    with closing(TokenFile(options.token_file)) as token_file:
        code = asyncio.run(_supervise(options, source, token_file, inherited))
    signals.die_of_ctrl_c(code)
    return code


def _run_all(arguments: argparse.Namespace) -> int:
    if arguments.url or arguments.program:
        raise InvalidInput(
            "--config", "cannot be combined with a URL, election or command", "put them in the file"
        )
    return asyncio.run(Supervisors(partial(load_config, arguments)).run())


def load_config(arguments: argparse.Namespace, running: Entries) -> Entries:
    """Read the file and make every check that needs no server, so that a mistake stops no running program."""
    entries = read_entries(arguments.config, arguments)
    held = {address[1] for entry in running.values() if (address := _http(entry.arguments.http))}
    addresses: dict[tuple[str, int], str] = {}
    for name, entry in entries.items():
        with errors_in(arguments.config), errors_of(name):
            options = _validated(entry.url, entry.arguments)
            if refused := refusal(options.command[0]):
                raise InvalidInput("command", refused[1], "check the program's path and permissions")
            TokenFile(options.token_file).close()
            if options.http is not None and options.http[1]:
                if (other := addresses.setdefault(options.http, name)) != name:
                    raise InvalidInput(
                        "--http", f"is also used by {other}", "give each election its own port"
                    )
                host, port = options.http
                _check_bind(host, 0 if port in held else port)
    return entries


def _validated(url: str | None, arguments: argparse.Namespace) -> RunOptions:
    options = RunOptions.of(find_url(url), arguments, _http(arguments.http))
    check_url(options.url)
    check_ttl(options.ttl)
    check_name("ELECTION", options.election)
    if options.candidate is not None:
        check_name("--candidate", options.candidate)
    Preference(priority=options.priority)
    if options.isolate and not can_isolate():
        raise InvalidInput("--isolate", "needs permission to create namespaces", "run it as root")
    return options


def _check_bind(host: str, port: int) -> None:
    try:
        socket.create_server((host, port)).close()
    except OSError as error:
        raise InvalidInput("--http", f"cannot be bound: {error.strerror}", "use a free address") from error


async def _supervise(
    options: RunOptions, source: UrlSource, token_file: TokenFile, inherited: list[int]
) -> int:
    return await Supervisor(options, Launcher(options, token_file, inherited), source).run()


def _http(text: str | None) -> tuple[str, int] | None:
    """The default host is loopback, because the endpoints have no authentication."""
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
    level = logging.ERROR if quiet else logging.WARNING  # for drivers too, because cron mails any output
    logging.basicConfig(stream=sys.stderr, level=level, format="incumbent: %(message)s")
    get_logger("incumbent").setLevel(level)
    logger.setLevel(logging.ERROR if quiet else logging.INFO)


def _say(text: str) -> None:
    print(one_line(f"incumbent: {text}"), file=sys.stderr)
