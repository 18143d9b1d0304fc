"""`incumbent guard`: runs the sidecar until it is told to stop."""

import argparse
import sys
from pathlib import Path
from typing import Final
lazy import logging

from incumbent.cli.options import CliCommand
from incumbent.errors import InvalidInput
lazy from incumbent.guardian.container import DIRECTORY_VARIABLE, guard_directory
lazy from incumbent.guardian.sidecar import Sidecar, logger
lazy from incumbent.system.interrupt import run_until_stopped


def _guard(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "path",
        nargs="?",
        metavar="PATH",
        help="the directory in the application's INCUMBENT_GUARD_DIR, or its resume= file "
        "(default: $INCUMBENT_GUARD_DIR)",
    )


GUARD: Final = CliCommand(
    "guard",
    "run as a sidecar, so that a killed container's leader is replaced without waiting for the TTL",
    "incumbent guard /run/incumbent",
    "incumbent.cli.guard:guard",
    _guard,
)


def guard(arguments: argparse.Namespace) -> int:
    """Guard until SIGINT or SIGTERM. Raises IncumbentError."""
    path = Path(arguments.path) if arguments.path else guard_directory()
    if path is None:
        raise InvalidInput(
            "PATH", "is missing", f"pass a directory or a resume file, or set {DIRECTORY_VARIABLE}"
        )
    sidecar = Sidecar(path)
    logging.basicConfig(stream=sys.stderr, format="%(asctime)s %(levelname)s %(message)s")
    logger.setLevel(logging.INFO)
    try:
        run_until_stopped(sidecar.run())
    except OSError as error:
        raise InvalidInput(
            "PATH", f"cannot be watched: {error}", "check the volume, and start again"
        ) from error
    return 0
