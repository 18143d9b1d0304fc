"""The command line: parse the arguments, run the command, turn errors into one line and an exit code.

Each command has a module or a folder here. A folder's `__init__.py` has the options and the help, and imports nothing
slow, because `--help` and shell completion load all of them. Its `command.py` is imported when the command runs.
"""

import argparse
import os
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from importlib import import_module
from io import TextIOWrapper
from typing import Any, Final, TextIO
lazy from importlib.metadata import version

from incumbent.cli import (
    certificates,
    check,
    cluster,
    completion,
    dashboard,
    demo,
    doctor,
    elections,
    guard,
    listing,
    run,
    serve,
    simulate,
)
from incumbent.cli.options import CliCommand
from incumbent.errors import IncumbentError
from incumbent.text import one_line

EXIT_ERROR: Final = 2
"""Bad input, or something did not work; one line on standard error says what."""
EXIT_INTERRUPTED: Final = 130
EXIT_CLOSED_PIPE: Final = 141
"""128 plus the signal's number, as in shells."""
GROUPS: Final[Mapping[str, Sequence[CliCommand]]] = {
    "Try it": (demo.DEMO,),
    "Lead": (run.RUN, guard.GUARD),
    "All elections": (listing.LIST, listing.PRUNE),
    "Look at an election": elections.LOOK,
    "Change an election": elections.CHANGE,
    "Watch in a browser": (dashboard.DASHBOARD,),
    "Examine an engine": (doctor.DOCTOR, doctor.ENGINE),
    "Run the built-in cluster": (certificates.CERTIFICATES, serve.SERVE, cluster.CLUSTER),
    "Verify": (check.CHECK, simulate.SIMULATE),
    "Shell": (completion.COMPLETION,),
}


def main(argv: Sequence[str] | None = None) -> int:
    """Run one command and return its exit code."""
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, TextIOWrapper):
            stream.reconfigure(errors="backslashreplace")  # names may have characters that this locale lacks
    try:
        try:
            return _run(list(sys.argv[1:] if argv is None else argv))
        finally:  # also after `--help`, which raises SystemExit
            if sys.stdout is not None:
                sys.stdout.flush()
    except KeyboardInterrupt:
        return EXIT_INTERRUPTED
    except BrokenPipeError:  # as in `incumbent … | head`
        _flush_or_discard(sys.stdout)
        return EXIT_CLOSED_PIPE
    except OSError as error:
        # The command may have done its work, so the message must not suggest that it was rejected.
        what = "" if _flush_or_discard(sys.stdout) else "the output cannot be written: "
        _report(f"{what}{error}")
        return EXIT_ERROR


def _run(argv: list[str]) -> int:
    parser = build_parser()
    words, program = without_program(argv)
    words = [_as_utf8(each) for each in words]
    if not words:
        parser.print_help(sys.stderr)
        return EXIT_ERROR
    arguments, unknown = parser.parse_known_args(words, argparse.Namespace(program=program, parser=parser))
    if unknown:
        hint = " (write -- before COMMAND)" if words[0] == "run" and not program else ""
        parser.error(f"unrecognized arguments: {' '.join(unknown)}{hint}")
    try:
        module, _, function = arguments.run.partition(":")
        code: int = getattr(import_module(module), function)(arguments)
    except IncumbentError as error:
        _report(str(error))
        return EXIT_ERROR
    return code


def _report(message: str) -> None:
    with suppress(OSError):  # standard error may be on the same full disk
        print(one_line(f"incumbent: {message}"), file=sys.stderr)
    _flush_or_discard(sys.stderr)


def _flush_or_discard(stream: TextIO | None) -> bool:
    """Return whether everything was written. Otherwise Python would try again at its exit, print an error and exit with 120."""
    if stream is not None:
        try:
            stream.flush()
        except OSError:
            os.dup2(os.open(os.devnull, os.O_WRONLY), stream.fileno())
            return False
    return True


def without_program(words: list[str]) -> tuple[list[str], list[str]]:
    """``run … -- COMMAND …`` in two parts: COMMAND has options of its own, which are not for this parser."""
    if words[:1] != ["run"] or "--" not in words:
        return words, []
    at = words.index("--")
    return words[:at], words[at + 1 :]


def _as_utf8(argument: str) -> str:
    """An argument decoded as UTF-8 in every locale: Python decodes it as ASCII where LC_ALL=C."""
    with suppress(UnicodeError):
        return os.fsencode(argument).decode()
    return argument


def build_parser() -> argparse.ArgumentParser:
    """Every command and option; docs/reference/cli.md is generated from it."""
    parser = argparse.ArgumentParser(
        prog="incumbent",
        usage="incumbent COMMAND …",
        description="Leader election: a set of processes agrees on one leader, and replaces it when it fails.",
        epilog=_overview(),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--version", action=_Version)
    commands = parser.add_subparsers(
        prog=parser.prog, required=True, metavar="COMMAND", help=argparse.SUPPRESS
    )
    for command in (each for group in GROUPS.values() for each in group):
        own = commands.add_parser(
            command.name,
            description=f"{command.help[0].upper()}{command.help[1:]}.",
            epilog=f"example: {command.example}",
        )
        command.add(own)
        own.set_defaults(run=command.run)
    return parser


def _overview() -> str:
    """The commands by what they are for, each group with an example."""
    groups = []
    for title, commands in GROUPS.items():
        lines = [f"  {command.name:<14}{command.help}" for command in commands]
        groups.append("\n".join([f"{title}:", *lines, f"{'':16}$ {commands[0].example}"]))
    return "\n\n".join([*groups, "`incumbent COMMAND --help` shows a command's options and an example."])


class _Version(argparse.Action):
    """``--version``. The version is looked up only when it is asked for: that takes longer than all else here."""

    def __init__(self, option_strings: Sequence[str], dest: str) -> None:
        super().__init__(option_strings, dest, nargs=0, help="print the version, and exit")

    def __call__(self, parser: argparse.ArgumentParser, *_: Any) -> None:
        print(f"incumbent {version('incumbent')}")
        parser.exit()
