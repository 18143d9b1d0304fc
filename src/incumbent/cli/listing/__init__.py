"""The options and help of ``incumbent list`` and ``incumbent prune``."""

import argparse
from typing import Final

from incumbent.cli.options import CliCommand, add_json, add_timeout, add_url


def _all_elections(parser: argparse.ArgumentParser) -> None:
    add_url(parser)
    parser.add_argument(
        "--prefix", default="", metavar="TEXT", help="only names that start with this, such as lock/"
    )
    add_timeout(parser, "give up if connecting takes longer than this")
    add_json(parser)


def _list(parser: argparse.ArgumentParser) -> None:
    _all_elections(parser)
    parser.add_argument(
        "--watch", action="store_true", help="keep running, and print the list when it changes"
    )
    parser.add_argument(
        "--interval", default="2s", metavar="DURATION", help="time between reads with --watch (default: 2s)"
    )


def _prune(parser: argparse.ArgumentParser) -> None:
    _all_elections(parser)
    parser.add_argument(
        "--older-than",
        default="7d",
        metavar="DURATION",
        help="keep elections that were used more recently; 0 ignores their age (default: 7d)",
    )
    parser.add_argument(
        "--dry-run", action="store_true", help="print what would be removed, and change nothing"
    )
    parser.add_argument(
        "--include-settings", action="store_true", help="also remove pauses and drains of unused elections"
    )
    parser.add_argument(
        "--include-data",
        action="store_true",
        help="also delete the data of unused schedules, semaphores, rings, caches, partitions and standbys, "
        "and the application's own cells; needs --prefix",
    )


LIST: Final = CliCommand(
    "list",
    "list elections, locks and schedules, with their leaders and problems",
    "incumbent list redis://localhost --watch",
    "incumbent.cli.listing.command:list_command",
    _list,
)
PRUNE: Final = CliCommand(
    "prune",
    "remove elections and locks that are no longer used",
    "incumbent prune redis://localhost --older-than 30d --dry-run",
    "incumbent.cli.listing.command:prune_command",
    _prune,
)
