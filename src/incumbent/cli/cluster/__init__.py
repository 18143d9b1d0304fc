"""The verbs, options and help of ``incumbent cluster``."""

import argparse
import os
from typing import Any, Final

from incumbent.cli.options import ENVIRONMENT_PREFIX, URL_VARIABLE, CliCommand, add_cluster_name, add_json
from incumbent.cli.serve import TLS_OPTIONS
from incumbent.ids import DEFAULT_PROTOCOL

CLUSTER_TIMEOUT_S: Final = 30.0


def _cluster(parser: argparse.ArgumentParser) -> None:
    parser.description = "Form, inspect and change a cluster. Every verb is safe to retry."
    verbs = parser.add_subparsers(title="verbs", required=True, metavar="VERB")
    init = _cluster_verb(
        verbs,
        "init",
        "form a new cluster from empty, running nodes, and wait for its leader",
        endpoints=False,
    )
    init.add_argument("nodes", nargs="+", metavar="NAME=HOST:PORT", help="the name and address of each voter")
    init.add_argument(
        "--witness", action="append", default=[], metavar="NAME", help="a node that votes but stores no data"
    )
    _cluster_verb(
        verbs,
        "status",
        "show the state of every node; exits with 1 unless a majority of the voters responds with the same leader",
    )
    _cluster_verb(
        verbs,
        "digest",
        "compare the nodes' states; exits with 1 if they differ, and with --json, `same` is null if one is unknown",
    )
    for name, text in (
        ("add", "add an empty node as a learner"),
        ("replace", "replace a member with an empty node of the same name"),
    ):
        verb = _cluster_verb(verbs, name, text)
        verb.add_argument(
            "node", metavar="NAME=HOST:PORT", help="the new node, which must already be running"
        )
        if name == "add":
            verb.add_argument(
                "--witness", action="store_true", help="once promoted, it votes but stores no data"
            )
    for name, text in (
        ("promote", "make a learner a voter, once it has caught up"),
        ("demote", "make a voter a learner"),
        ("remove", "remove a node; stop it afterwards"),
        ("transfer", "hand the cluster's leadership over to a node"),
    ):
        _cluster_verb(verbs, name, text).add_argument("node", metavar="NAME", help="the node's name")
    rules = _cluster_verb(verbs, "rules", "show which elections each [[allow]] rule of a file covers")
    rules.add_argument("file", metavar="FILE", help="a node's configuration file")
    rules.add_argument(
        "--election",
        action="append",
        default=[],
        metavar="NAME",
        help="check this election without contacting the cluster; can be repeated",
    )
    snapshot = _cluster_verb(verbs, "snapshot", "write a backup of all acknowledged writes")
    snapshot.add_argument("file", metavar="FILE", help="the backup file to create, or - for standard output")
    restored = _cluster_verb(
        verbs, "restore", "create a new one-node cluster's data directory from a backup", endpoints=False
    )
    restored.add_argument(
        "file",
        metavar="FILE",
        help="a snapshot, or a stopped voter's data directory; keep FILE.restores and restored.incarnation next to it",
    )
    restored.add_argument(
        "--node", required=True, metavar="NAME", help="the name of the new cluster's first node"
    )
    restored.add_argument(
        "--data-dir",
        required=True,
        metavar="DIR",
        help="that node's data directory, which must be new or empty",
    )
    restored.add_argument(
        "--protocol",
        default=os.environ.get(f"{ENVIRONMENT_PREFIX}PROTOCOL", DEFAULT_PROTOCOL),
        metavar="NAME",
        help=f"that node's consensus protocol (default: ${ENVIRONMENT_PREFIX}PROTOCOL, or else {DEFAULT_PROTOCOL})",
    )


def _cluster_verb(verbs: Any, name: str, text: str, *, endpoints: bool = True) -> argparse.ArgumentParser:
    verb: argparse.ArgumentParser = verbs.add_parser(name, help=text, description=text)
    if endpoints:
        verb.add_argument(
            "--endpoints",
            default=os.environ.get(f"{ENVIRONMENT_PREFIX}ENDPOINTS"),
            metavar="HOST:PORT,…",
            help=f"addresses of any of the nodes (default: ${ENVIRONMENT_PREFIX}ENDPOINTS, "
            f"or else the hosts and options of ${URL_VARIABLE})",
        )
    for option in TLS_OPTIONS:
        variable = ENVIRONMENT_PREFIX + option.key.upper()
        verb.add_argument(
            f"--{option.name}",
            default=os.environ.get(variable),
            metavar="FILE",
            help=f"{option.help} (default: ${variable})",
        )
    secret = f"{ENVIRONMENT_PREFIX}SECRET_FILE"
    verb.add_argument(
        "--secret-file",
        default=os.environ.get(secret),
        metavar="FILE",
        help=f"a file with the operators' secret, if the nodes require one (default: ${secret})",
    )
    insecure = f"{ENVIRONMENT_PREFIX}INSECURE"
    verb.add_argument(
        "--insecure",
        action="store_true",
        default=os.environ.get(insecure) == "1",
        help=f"allow sending the secret to other hosts without TLS (or set {insecure}=1)",
    )
    add_cluster_name(verb)
    verb.add_argument(
        "--timeout",
        type=float,
        default=CLUSTER_TIMEOUT_S,
        metavar="S",
        help=f"give up after this many seconds (default: {CLUSTER_TIMEOUT_S:g})",
    )
    add_json(verb)
    verb.set_defaults(verb=name)
    return verb


CLUSTER: Final = CliCommand(
    "cluster",
    "form, inspect and change a cluster",
    "incumbent cluster status --endpoints 127.0.0.1:7400",
    "incumbent.cli.cluster.command:cluster",
    _cluster,
)
