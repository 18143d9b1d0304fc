"""The options and help of ``incumbent demo``."""

import argparse
from collections.abc import Mapping
from typing import Final

from incumbent.cli.options import CliCommand, add_json

ELECTIONS: Final = "elections"
EXAMPLES: Final[Mapping[str, str]] = {
    "partitions": "incumbent.demo.message_log.__main__",
    "ring": "incumbent.demo.cache.__main__",
    "standby": "incumbent.demo.matching_engine.__main__",
}
"""The systems that `incumbent demo NAME` runs, and the module whose `main` gets `--url`, `--rounds` and `--seed`."""


def _demo(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "system",
        metavar="SYSTEM",
        nargs="?",
        choices=(ELECTIONS, *EXAMPLES),
        default=ELECTIONS,
        help=f"{', '.join((ELECTIONS, *EXAMPLES))} (default: {ELECTIONS})",
    )
    parser.add_argument(
        "--url", default=None, help="use this engine instead of a local directory; not for the elections demo"
    )
    parser.add_argument(
        "--rounds",
        type=_count,
        default=3,
        metavar="N",
        help="how many times to inject each fault (default: 3)",
    )
    parser.add_argument(
        "--seed",
        type=int,
        default=None,
        metavar="S",
        help="seed for the order of the faults (default: random)",
    )
    add_json(parser)
    parser.add_argument(
        "--keep", default=None, metavar="DIR", help="keep histories, logs and disks in this new directory"
    )
    parser.add_argument(
        "--web", action="store_true", help="show the nodes on the dashboard, and inject the faults yourself"
    )
    parser.add_argument(
        "--listen", metavar="[HOST:]PORT", help="the dashboard's address, with --web (default: a free port)"
    )


def _count(text: str) -> int:
    if not text.isdecimal() or int(text) < 1:
        raise argparse.ArgumentTypeError(f"{text!r} is not a number of rounds; use 1 or more")
    return int(text)


DEMO: Final = CliCommand(
    "demo",
    "start three local nodes, make leaders fail, and check the result",
    "incumbent demo --rounds 1",
    "incumbent.cli.demo.command:demo",
    _demo,
)
