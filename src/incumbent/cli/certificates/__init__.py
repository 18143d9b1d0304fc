"""The options and help of ``incumbent certificates``."""

import argparse
from typing import Final

from incumbent.cli.options import CliCommand, add_cluster_name, add_json

CERTIFICATE_DAYS: Final = 365
CERTIFICATE_DAYS_MAX: Final = 3650


def _certificates(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("directory", metavar="DIRECTORY", help="the directory for the certificates and keys")
    for role, text in (("voter", "a voter, by its node name"), ("client", "a client or an operator")):
        parser.add_argument(
            f"--{role}", action="append", default=[], metavar="NAME", help=f"{text}; can be repeated"
        )
    add_cluster_name(parser)
    parser.add_argument(
        "--days",
        type=_days,
        default=CERTIFICATE_DAYS,
        metavar="N",
        help=f"how long the certificates are valid (default: {CERTIFICATE_DAYS})",
    )
    add_json(parser)


def _days(text: str) -> int:
    if not text.isdecimal() or not 1 <= int(text) <= CERTIFICATE_DAYS_MAX:
        raise argparse.ArgumentTypeError(f"{text!r} is not a number of days; use 1 to {CERTIFICATE_DAYS_MAX}")
    return int(text)


CERTIFICATES: Final = CliCommand(
    "certificates",
    "create or renew certificates for voters and clients; requires openssl",
    "incumbent certificates tls --voter a --voter b --voter c --client app",
    "incumbent.cli.certificates.command:certificates",
    _certificates,
)
