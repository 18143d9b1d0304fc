"""The options that several commands share. It imports nothing slow, because `--help` needs it."""

import argparse
import os
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final, NamedTuple

from incumbent.errors import InvalidInput
lazy from incumbent.net.address import Address, address_of

DEFAULT_CLUSTER: Final = "incumbent"
ENVIRONMENT_PREFIX: Final = "INCUMBENT_"
URL_VARIABLE: Final = f"{ENVIRONMENT_PREFIX}URL"
URL_BYTES_MAX: Final = 16 * 1024
ELECTION_TIMEOUT_S: Final = 5.0
SECONDS_MAX: Final = 3600.0
URL_HELP: Final = (
    f"the engine's URL; @FILE reads it from a file (default: ${URL_VARIABLE}). "
    "Other users of this host can see a password on the command line"
)


class CliCommand(NamedTuple):
    """``incumbent NAME``. `run` is ``module:function``, which is imported only when the command runs."""

    name: str
    help: str
    example: str
    run: str
    add: Callable[[argparse.ArgumentParser], None]


def parse_address(field: str, text: str) -> Address:
    """``host:port``, an IPv6 address in brackets. Raises InvalidInput."""
    return address_of(field, text, needs_brackets=True)


def parse_named(field: str, text: str) -> tuple[str, Address]:
    """``name=host:port``. Raises InvalidInput."""
    name, equals, address = text.strip().partition("=")
    if not name or not equals:
        raise InvalidInput(field, f"{text[:80]!r} is not a node", "write name=host:port")
    return name, parse_address(field, address)


def find_url(given: str | None) -> str:
    """The engine's URL: the argument, the contents of the file that it names, or the environment's. Raises InvalidInput, without the URL."""
    url = given or os.environ.get(URL_VARIABLE, "")
    if url.startswith("@"):
        try:
            with Path(url[1:]).open(encoding="utf-8") as file:
                url = file.read(URL_BYTES_MAX).strip()
        except (OSError, UnicodeDecodeError) as error:
            raise InvalidInput(
                "URL", f"the file {url[1:]} cannot be read", "specify a file that contains a URL"
            ) from error
    if not url:
        raise InvalidInput("URL", "is missing", f"pass a URL or @FILE, or set {URL_VARIABLE}")
    return url


def url_reader(given: str | None) -> Callable[[], str] | None:
    """A function that reads the URL again, if it comes from a regular file. A pipe can be read only once."""
    url = given or os.environ.get(URL_VARIABLE, "")
    return (lambda: find_url(url)) if url.startswith("@") and Path(url[1:]).is_file() else None


def add_url(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("url", nargs="?", default=None, metavar="URL", help=URL_HELP)


def add_timeout(parser: argparse.ArgumentParser, text: str) -> None:
    parser.add_argument(
        "--timeout",
        type=seconds_option,
        default=ELECTION_TIMEOUT_S,
        metavar="S",
        help=f"{text} (default: {ELECTION_TIMEOUT_S:g})",
    )


class _StoreClusterName(argparse.Action):
    """Also records that the option was passed, so that even the default name overrides the one in a URL."""

    def __call__(
        self, _parser: argparse.ArgumentParser, namespace: argparse.Namespace, value: Any, *_: Any
    ) -> None:
        namespace.cluster, namespace.cluster_given = value, True


def add_cluster_name(parser: argparse.ArgumentParser) -> None:
    parser.set_defaults(cluster_given=False)
    parser.add_argument(
        "--cluster",
        action=_StoreClusterName,
        default=os.environ.get(f"{ENVIRONMENT_PREFIX}CLUSTER", DEFAULT_CLUSTER),
        metavar="NAME",
        help=f"the cluster's name (default: ${ENVIRONMENT_PREFIX}CLUSTER, or else {DEFAULT_CLUSTER})",
    )


def add_json(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--json", action="store_true", help="print one JSON object and nothing else")


def seconds_option(text: str) -> float:
    try:
        seconds = float(text)
    except ValueError:
        seconds = -1.0
    if not 0 <= seconds <= SECONDS_MAX:
        raise argparse.ArgumentTypeError(f"{text!r} is not a number of seconds; use 0 to {SECONDS_MAX:g}")
    return seconds
