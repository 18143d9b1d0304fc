"""The options and help of ``incumbent check``."""

import argparse
from typing import Final

from incumbent.cli.options import CliCommand, add_json


def _check(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "history", nargs="+", metavar="HISTORY", help="files of JSON lines; - is standard input"
    )
    parser.add_argument(
        "--progress-within",
        metavar="DURATION",
        help="also fail if no work is done for this long although a candidate is available",
    )
    parser.add_argument("--html", metavar="FILE", help="also write a timeline, as one HTML file")
    add_json(parser)


CHECK: Final = CliCommand(
    "check",
    "check a recorded history for violations",
    "incumbent check history.jsonl",
    "incumbent.cli.check.command:check",
    _check,
)
