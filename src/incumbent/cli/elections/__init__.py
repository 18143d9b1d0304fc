"""The options and help of the commands that show or change one election."""

import argparse
from collections.abc import Callable
from typing import Final

from incumbent.cli.options import CliCommand, add_json, add_timeout, add_url, seconds_option

HOST_VERBS: Final = ("drain", "undrain")
"""These accept `--all HOST` instead of an election."""


def _with_candidate(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("candidate", metavar="CANDIDATE", help="the candidate's name")


def _with_host(parser: argparse.ArgumentParser, more_usage: str = "") -> None:
    """Either ELECTION and CANDIDATE, or `--all`. argparse can't check that, so the command does."""
    options = f"{more_usage}[--timeout S] [--json]"
    parser.usage = (
        f"{parser.prog} [URL] ELECTION CANDIDATE {options}\n"
        f"       {parser.prog} [URL] --all HOST [--prefix TEXT] {options}"
    )
    parser.add_argument("candidate", nargs="?", metavar="CANDIDATE", help="the name of a candidate or a host")
    parser.add_argument(
        "--all",
        dest="host",
        metavar="HOST",
        help="change all existing elections, schedules and shares for this host",
    )
    parser.add_argument("--prefix", metavar="TEXT", help="with `--all`, only names that start with this")


def _with_wait(parser: argparse.ArgumentParser) -> None:
    _with_host(parser, "[--wait S] ")
    parser.add_argument(
        "--wait",
        metavar="S",
        help="wait this long for a drained leader's work to stop, and fail unless it was seen to stop",
    )


def _with_force(parser: argparse.ArgumentParser) -> None:
    _with_candidate(parser)
    parser.add_argument(
        "--force", action="store_true", help="remove even a leader immediately, which can give two leaders"
    )
    parser.add_argument(
        "--reason",
        default="evicted",
        metavar="REASON",
        help="maintenance or faulty: reported to the leader's process, and shown by `incumbent history`",
    )


def _with_reason(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--reason",
        "--why",
        default="",
        metavar="TEXT",
        help="shown by `incumbent status` and `incumbent why`",
    )


def _with_successor(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--to", default=None, metavar="CANDIDATE", help="the successor (default: the most preferred)"
    )
    parser.add_argument(
        "--warm",
        type=seconds_option,
        default=10.0,
        metavar="S",
        help="seconds for the successor to warm up (default: 10)",
    )
    parser.add_argument(
        "--drain",
        type=seconds_option,
        default=8.0,
        metavar="S",
        help="seconds for the leader's work to end (default: 8)",
    )


def _with_values(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--values", action="store_true", help="also show each LeaderValue of the election")


def _with_nothing(_: argparse.ArgumentParser) -> None: ...


def _election(verb: str, more: Callable[[argparse.ArgumentParser], None]) -> Callable[..., None]:
    """``incumbent VERB [URL] ELECTION``, followed by the verb's own arguments."""

    def add(parser: argparse.ArgumentParser) -> None:
        add_url(parser)
        nargs = "?" if verb in HOST_VERBS else None
        parser.add_argument("election", nargs=nargs, metavar="ELECTION", help="the election's name")
        more(parser)
        add_timeout(parser, "give up if the engine does not respond for this many seconds")
        add_json(parser)
        parser.set_defaults(verb=verb, host=None)

    return add


def _verb(
    name: str, text: str, more: Callable[[argparse.ArgumentParser], None] = _with_nothing, example: str = ""
) -> CliCommand:
    shown = f"incumbent {name} redis://localhost jobs {example}".rstrip()
    return CliCommand(name, text, shown, "incumbent.cli.elections.command:operate", _election(name, more))


LOOK: Final = (
    _verb("status", "show the leader, the candidates and the operator settings", _with_values),
    _verb("leader", "show the leader"),
    _verb("candidates", "list the candidates in queue order"),
    _verb("history", "list the last 64 terms, and why each ended"),
    _verb("why", "explain why there is no leader, or why this one leads"),
)
CHANGE: Final = (
    _verb(
        "pause",
        "prevent new leaders; the current leader continues",
        _with_reason,
        '--reason "moving the database"',
    ),
    _verb("resume", "end a pause"),
    _verb("drain", "prevent a candidate or a host from leading; a leader steps down", _with_wait, "host-1"),
    _verb("undrain", "allow a drained candidate or host to lead again", _with_host, "host-1"),
    _verb("remove", "remove a stopped partition node or standby replica", _with_candidate, "host-1"),
    _verb("anoint", "make a candidate the leader now", _with_candidate, "host-2"),
    _verb(
        "evict", "remove a candidate; a leader is asked to stop", _with_force, "host-1 --reason maintenance"
    ),
    _verb("resign", "ask the leader to step down"),
    _verb("handover", "let a successor warm up, then make it the leader", _with_successor, "--to host-2"),
)
ELECTION_VERBS: Final = (*LOOK, *CHANGE)
