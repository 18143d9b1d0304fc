"""``manage.py lead ELECTION COMMAND …``: run a management command on one host at a time."""

import argparse
import os
import sys
from collections.abc import Iterable, Mapping
from typing import Any, Final, NoReturn

from django.core.management import get_commands
from django.core.management.base import BaseCommand, CommandError, CommandParser
from django.utils.autoreload import get_child_arguments

from incumbent.contrib.django import engine_url, ttl_setting
from incumbent.errors import InvalidInput
from incumbent.run.environment import PRIVATE_URL
from incumbent.run.options import add_arguments

DJANGO_FLAGS: Final = ("--settings", "--pythonpath", "--traceback", "--no-color", "--force-color")
"""Options that every management command has. They apply to COMMAND as well."""


class Command(BaseCommand):
    """Replaces itself with ``incumbent run``, which supervises the command's whole process tree."""

    help = "Run a management command on one host at a time. Start it on every host; the others wait."
    requires_system_checks: tuple[str, ...] = ()

    def add_arguments(self, parser: CommandParser) -> None:
        parser.add_argument(
            "--database",
            default="default",
            help="the alias of the database that holds the election (default: default)",
        )
        for action in _run_options():
            parser._add_action(action)  # noqa: SLF001  - `parents=` cannot leave out --config
        parser.add_argument("election", metavar="ELECTION", help="the election's name")
        parser.add_argument(
            "words",
            metavar="COMMAND",
            nargs=argparse.REMAINDER,
            help="the management command and its arguments",
        )

    def handle(self, *_: object, election: str, words: list[str], **options: Any) -> NoReturn:
        if not words or words[0] not in get_commands():
            problem = f"{words[0]!r} is not a management command" if words else "COMMAND is missing"
            raise CommandError(f"{problem}; usage: lead [OPTION ...] ELECTION COMMAND ...")
        try:
            url = engine_url(options["database"])
            options["ttl"] = ttl_setting() if options["ttl"] is None else options["ttl"]
        except InvalidInput as error:
            raise CommandError(str(error)) from error
        # How this process was started, without its arguments: `python manage.py` or `python -m django`.
        started = get_child_arguments()
        manage = started[: len(started) - len(sys.argv[1:])]
        shared = _as_arguments(DJANGO_FLAGS, options)
        if options["verbosity"] != 1:
            shared.append(f"--verbosity={options['verbosity']}")
        flags = _as_arguments((action.option_strings[0] for action in _run_options()), options)
        run = [sys.executable, "-m", "incumbent", "run", *flags, election]
        sys.stdout.flush()
        os.execve(  # noqa: S606  - no shell is wanted
            run[0], [*run, "--", *manage, words[0], *shared, *words[1:]], os.environ | {PRIVATE_URL: url}
        )


def _run_options() -> list[argparse.Action]:
    parser = argparse.ArgumentParser(add_help=False)
    add_arguments(parser)
    return [action for action in parser._actions if action.dest != "config"]  # noqa: SLF001


def _as_arguments(flags: Iterable[str], options: Mapping[str, Any]) -> list[str]:
    values = {flag: options[flag.removeprefix("--").replace("-", "_")] for flag in flags}
    return [
        flag if value is True else f"{flag}={value}"
        for flag, value in values.items()
        if value is not None and value is not False
    ]
