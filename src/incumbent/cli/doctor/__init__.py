"""The options and help of ``incumbent doctor`` and ``incumbent engine``."""

import argparse
from typing import Final

from incumbent.cli.options import CliCommand, add_json, add_url


def _doctor(parser: argparse.ArgumentParser) -> None:
    add_url(parser)
    parser.add_argument(
        "--write",
        action="store_true",
        help="also check that this user can lead, and measure renewals, commits and TTLs: opens a session and writes one small cell",
    )
    add_json(parser)


def _engine(parser: argparse.ArgumentParser) -> None:
    verbs = parser.add_subparsers(title="verbs", required=True, metavar="VERB")
    text = "end all terms and raise all future tokens, after a restore or a move from another engine"
    verb = verbs.add_parser("bump", help=text, description=text)
    add_url(verb)
    above = "a recent token from before the restore or the move, to exceed; required on local://"
    verb.add_argument("--above", metavar="TOKEN", help=above)
    add_json(verb)
    verb.set_defaults(verb="bump")


DOCTOR: Final = CliCommand(
    "doctor",
    "check an engine's settings and latency, and suggest a TTL",
    "incumbent doctor postgresql://localhost/app",
    "incumbent.cli.doctor.command:doctor",
    _doctor,
)
ENGINE: Final = CliCommand(
    "engine",
    "raise an engine's tokens after a restore or a move",
    "incumbent engine bump etcd://localhost --above 4711",
    "incumbent.cli.doctor.command:engine",
    _engine,
)
