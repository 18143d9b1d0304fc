"""The options and help of ``incumbent dashboard``."""

import argparse
from typing import Final

from incumbent.cli.options import CliCommand, add_url


def _dashboard(parser: argparse.ArgumentParser) -> None:
    add_url(parser)
    parser.add_argument(
        "--listen",
        default="7480",
        metavar="[HOST:]PORT",
        help="where to listen; port 0 picks a free one (default: 127.0.0.1:7480)",
    )
    parser.add_argument("--prefix", default="", help="show only elections whose names start with this")
    parser.add_argument(
        "--credentials-file", metavar="FILE", help="require authentication; each line is user:password"
    )
    parser.add_argument(
        "--allow-changes",
        action="store_true",
        help="let users pause, resume, drain, hand over, and free a lock or a stuck election; requires credentials",
    )
    parser.add_argument(
        "--allow-host",
        action="append",
        default=[],
        metavar="NAME",
        help="a host name that browsers use for the dashboard; can be repeated, and requires credentials",
    )
    parser.add_argument("--tls-certificate", metavar="FILE", help="serve HTTPS with this PEM certificate")
    parser.add_argument("--tls-key", metavar="FILE", help="PEM file: the certificate's key")
    parser.add_argument(
        "--insecure",
        action="store_true",
        help="accept passwords without TLS on a non-loopback address, as behind a proxy that terminates TLS",
    )
    parser.add_argument(
        "--poll-rate", type=int, default=100, metavar="N", help="elections polled each second (default: 100)"
    )


DASHBOARD: Final = CliCommand(
    "dashboard",
    "serve a web page with all elections and their timelines",
    "incumbent dashboard redis://localhost",
    "incumbent.cli.dashboard.command:dashboard",
    _dashboard,
)
