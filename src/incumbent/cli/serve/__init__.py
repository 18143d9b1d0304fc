"""The options and help of ``incumbent serve``, and how each value is read."""

import argparse
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final

from incumbent.cli.options import DEFAULT_CLUSTER, CliCommand, parse_address, parse_named
from incumbent.errors import InvalidInput
from incumbent.ids import DEFAULT_PROTOCOL

MS_MAX: Final = 60_000
MS: Final = 1_000_000


def _text(field: str, value: Any) -> Any:
    if not isinstance(value, str):
        raise InvalidInput(field, f"{value!r:.20} is not a string", "put the value in quotes")
    return value


def _address(field: str, value: Any) -> Any:
    return parse_address(field, _text(field, value))


def _peers(field: str, value: Any) -> Any:
    items = value.split(",") if isinstance(value, str) else value
    if not isinstance(items, list):
        raise InvalidInput(field, "must be a list of strings", 'write peers = ["name=host:port", …]')
    return dict(parse_named(field, _text(field, item)) for item in items if item)


def _milliseconds(field: str, value: Any) -> Any:
    return _number(field, value, MS_MAX) * MS


def _count(field: str, value: Any) -> Any:
    return _number(field, value, 1_000_000_000)


def _bytes(field: str, value: Any) -> Any:
    return _number(field, value, 1 << 40)


def _number(field: str, value: Any, most: int) -> int:
    text = str(value)
    if isinstance(value, bool) or not (text.isascii() and text.isdigit() and 0 < int(text) <= most):
        raise InvalidInput(
            field, f"{text[:20]!r} is not a whole number from 1 to {most}", "use a number in that range"
        )
    return int(text)


def _flag(field: str, value: Any) -> Any:
    if isinstance(value, bool):
        return value
    if value not in ("0", "1"):
        raise InvalidInput(
            field,
            f"{str(value)[:20]!r} is not a boolean",
            "write true or false in the file, and 1 or 0 in the environment",
        )
    return value == "1"


@dataclass(frozen=True, slots=True)
class Option:
    """An option of `incumbent serve`: ``--data-dir``, ``INCUMBENT_DATA_DIR``, or ``data_dir = …`` in the file."""

    name: str
    help: str
    read: Callable[[str, Any], Any] = _text
    flag: bool = False

    @property
    def key(self) -> str:
        return self.name.replace("-", "_")


TLS_OPTIONS: Final = (
    Option("tls-certificate", "PEM file: your certificate, followed by any intermediates"),
    Option("tls-key", "PEM file: the certificate's key"),
    Option("tls-ca", "PEM file: the CA certificates to trust"),
)
OPTIONS: Final = (
    Option("cluster", f"the cluster's name (default: {DEFAULT_CLUSTER})"),
    Option("node", "this node's name (required)"),
    Option("data-dir", "the directory for this node's log; created if it does not exist (required)"),
    Option("listen", "host:port to listen on, for both voters and clients", _address),
    Option(
        "advertise", "host:port that other nodes and clients use (default: the --listen address)", _address
    ),
    Option(
        "peers",
        "name=host:port,… of all voters, including this one, to form the cluster automatically",
        _peers,
    ),
    Option("http", "host:port for liveness, readiness and metrics (default: none)", _address),
    Option(
        "heartbeat-ms", "interval of the leader's heartbeats, in milliseconds (default: 50)", _milliseconds
    ),
    Option(
        "election-ms",
        "shortest election timeout, in milliseconds; the longest is 1.5 times as long (default: 300)",
        _milliseconds,
    ),
    Option(
        "election-ms-max",
        "raise the shortest election timeout to ten measured round trips, up to this limit (default: off)",
        _milliseconds,
    ),
    Option(
        "protocol",
        f"raft, paxos or zab: the same on every node, and fixed for a data directory (default: {DEFAULT_PROTOCOL})",
    ),
    Option("priority", "the up-to-date voter with the highest priority leads (default: 0)", _count),
    Option("snapshot-entries", "maximum number of commands between snapshots (default: 100000)", _count),
    Option("snapshot-bytes", "maximum size of the commands between snapshots (default: 256 MiB)", _bytes),
    Option("log-tail-entries", "log entries kept for lagging followers (default: 1024)", _count),
    Option("history-changes", "changes kept for watches (default: 100000)", _count),
    Option("history-bytes", "maximum size of the changes kept for watches (default: 64 MiB)", _bytes),
    Option("sessions-max", "maximum number of sessions in the cluster (default: 20000)", _count),
    Option(
        "stored-bytes-max",
        "size limit for cells, and separately for members; new keys are rejected at 5/6 of it (default: 96 MiB)",
        _bytes,
    ),
    Option("watches-max", "maximum number of client watches on this node (default: 10000)", _count),
    *TLS_OPTIONS,
    Option(
        "insecure",
        "without TLS, allow [[allow]] rules and a non-loopback address, including for --http",
        _flag,
        flag=True,
    ),
)


def _serve(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Run one voter of a cluster. An option such as --data-dir overrides the variable INCUMBENT_DATA_DIR, "
        "which overrides data_dir in the configuration file. For mutual TLS, pass all three files."
    )
    parser.add_argument("--config", metavar="FILE", help="a TOML file with options and [[allow]] rules")
    for option in OPTIONS:
        if option.flag:
            parser.add_argument(f"--{option.name}", action="store_true", default=None, help=option.help)
        else:
            parser.add_argument(f"--{option.name}", metavar=option.key.upper(), help=option.help)


SERVE: Final = CliCommand(
    "serve",
    "run one voter of a cluster",
    "incumbent serve --config node.toml",
    "incumbent.cli.serve.command:serve",
    _serve,
)
