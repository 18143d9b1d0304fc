"""The help of ``incumbent run``. Its options are in `run/options.py`, because a file and Django's command use them too."""

import argparse
from typing import Final

from incumbent.cli.options import CliCommand, add_url
from incumbent.run.options import add_arguments


def _run(parser: argparse.ArgumentParser) -> None:
    add_url(parser)
    parser.add_argument("election", nargs="?", metavar="ELECTION", help="the election's name")
    add_arguments(parser)


RUN: Final = CliCommand(
    "run",
    "run a program on only one host at a time",
    "incumbent run etcd://10.0.0.1 scheduler -- python scheduler.py",
    "incumbent.cli.run.command:run",
    _run,
)
