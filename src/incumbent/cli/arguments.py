"""Every command with its arguments, its help and an example. What a command does is imported when it runs, so this module
imports nothing that is slow."""

from __future__ import annotations

import argparse
import os
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final, NamedTuple

from incumbent.cli.options import (
    DEFAULT_CLUSTER,
    ENVIRONMENT_PREFIX,
    OPTIONS,
    TLS_OPTIONS,
    URL_VARIABLE,
)
from incumbent.ids import DEFAULT_PROTOCOL
from incumbent.run.options import add_arguments as _add_run_arguments
from incumbent.sim.options import add_arguments as _simulate

CLUSTER_TIMEOUT_S: Final = 30.0
ELECTION_TIMEOUT_S: Final = 5.0
SECONDS_MAX: Final = 3600.0
CERTIFICATE_DAYS: Final = 365
CERTIFICATE_DAYS_MAX: Final = 3650
ELECTIONS: Final = "elections"
EXAMPLES: Final[Mapping[str, str]] = {
    "partitions": "incumbent.demo.message_log.__main__",
    "ring": "incumbent.demo.cache.__main__",
    "standby": "incumbent.demo.matching_engine.__main__",
}
"""The systems that `incumbent demo NAME` runs, and the module whose `main` gets `--url`, `--rounds` and `--seed`."""
SHELLS: Final = ("bash", "zsh", "fish")
URL_HELP: Final = (
    f"the engine's URL; @FILE reads it from a file (default: ${URL_VARIABLE}). "
    "Other users of this host can see a password on the command line"
)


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
    _add_json(parser)
    parser.add_argument(
        "--keep", default=None, metavar="DIR", help="keep histories, logs and disks in this new directory"
    )
    parser.add_argument(
        "--web", action="store_true", help="show the nodes on the dashboard, and inject the faults yourself"
    )
    parser.add_argument(
        "--listen", metavar="[HOST:]PORT", help="the dashboard's address, with --web (default: a free port)"
    )


def _dashboard(parser: argparse.ArgumentParser) -> None:
    _add_url(parser)
    parser.add_argument(
        "--listen", default="7480", metavar="[HOST:]PORT", help="where to listen (default: 127.0.0.1:7480)"
    )
    parser.add_argument("--prefix", default="", help="show only elections whose names start with this")
    parser.add_argument(
        "--credentials-file", metavar="FILE", help="require authentication; each line is user:password"
    )
    parser.add_argument(
        "--allow-changes",
        action="store_true",
        help="let users pause, resume, drain, hand over and force out a stuck leader",
    )
    parser.add_argument(
        "--allow-host",
        action="append",
        default=[],
        metavar="NAME",
        help="a host name that browsers use for the dashboard; can be repeated",
    )
    parser.add_argument("--tls-certificate", metavar="FILE", help="serve HTTPS with this PEM certificate")
    parser.add_argument("--tls-key", metavar="FILE", help="PEM file: the certificate's key")
    parser.add_argument(
        "--poll-rate", type=int, default=100, metavar="N", help="elections polled each second (default: 100)"
    )


def _run(parser: argparse.ArgumentParser) -> None:
    _add_url(parser)
    parser.add_argument("election", nargs="?", metavar="ELECTION", help="the election's name")
    _add_run_arguments(parser)


def _guard(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "path",
        nargs="?",
        metavar="PATH",
        help="the directory in the application's INCUMBENT_GUARD_DIR, or its resume= file "
        "(default: $INCUMBENT_GUARD_DIR)",
    )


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
    _add_json(parser)


def _serve(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--config", metavar="FILE", help="a TOML file; flags and INCUMBENT_… variables override it"
    )
    for option in OPTIONS:
        if option.flag:
            parser.add_argument(f"--{option.name}", action="store_true", default=None, help=option.help)
        else:
            parser.add_argument(f"--{option.name}", metavar=option.key.upper(), help=option.help)


def _doctor(parser: argparse.ArgumentParser) -> None:
    _add_url(parser)
    parser.add_argument(
        "--write",
        action="store_true",
        help="also measure renewals, commits and TTLs: opens a session and writes one small cell",
    )
    _add_json(parser)


def _engine(parser: argparse.ArgumentParser) -> None:
    verbs = parser.add_subparsers(title="verbs", required=True, metavar="VERB")
    text = "raise the incarnation after the engine's server was restored from a backup"
    verb = verbs.add_parser("bump", help=text, description=text)
    _add_url(verb)
    _add_json(verb)
    verb.set_defaults(verb="bump")


def _certificates(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("directory", metavar="DIRECTORY", help="the directory for the certificates and keys")
    for role, text in (("voter", "a voter, by its node name"), ("client", "a client or an operator")):
        parser.add_argument(
            f"--{role}", action="append", default=[], metavar="NAME", help=f"{text}; can be repeated"
        )
    _add_cluster_name(parser)
    parser.add_argument(
        "--days",
        type=_days,
        default=CERTIFICATE_DAYS,
        metavar="N",
        help=f"how long the certificates are valid (default: {CERTIFICATE_DAYS})",
    )
    _add_json(parser)


def _completion(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("shell", choices=SHELLS, metavar="SHELL", help=", ".join(SHELLS))
    # The script gives the words typed so far, and is told what can follow.
    parser.add_argument("words", nargs=argparse.REMAINDER, help=argparse.SUPPRESS)


# --- cluster ----------------------------------------------------------------------------------------------------------


def _cluster(parser: argparse.ArgumentParser) -> None:
    """Every verb with its own arguments, and those that all have."""
    verbs = parser.add_subparsers(title="verbs", required=True, metavar="VERB")
    init = _cluster_verb(verbs, "init", "form a new cluster from empty, running nodes", endpoints=False)
    init.add_argument("nodes", nargs="+", metavar="NAME=HOST:PORT", help="the name and address of each voter")
    init.add_argument(
        "--witness", action="append", default=[], metavar="NAME", help="a node that votes but stores no data"
    )
    _cluster_verb(verbs, "status", "show the state of every node")
    _cluster_verb(verbs, "digest", "compare the nodes' states")
    for name, text in (
        ("add", "add an empty node as a learner"),
        ("replace", "replace a member with an empty node of the same name"),
    ):
        verb = _cluster_verb(verbs, name, text)
        verb.add_argument(
            "node", metavar="NAME=HOST:PORT", help="the new node, which must already be running"
        )
        if name == "add":
            verb.add_argument("--witness", action="store_true", help="the node will vote and store no data")
    for name, text in (
        ("promote", "make a learner a voter, once it has caught up"),
        ("demote", "make a voter a learner"),
        ("remove", "remove a node"),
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
        help="check this election instead of those in the cluster; can be repeated",
    )
    snapshot = _cluster_verb(verbs, "snapshot", "write a backup of all acknowledged writes")
    snapshot.add_argument("file", metavar="FILE", help="the backup file to create")
    restored = _cluster_verb(
        verbs, "restore", "create a new one-node cluster's data directory from a backup", endpoints=False
    )
    restored.add_argument("file", metavar="FILE", help="a file that `snapshot` wrote")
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
    _add_cluster_name(verb)
    verb.add_argument(
        "--timeout",
        type=float,
        default=CLUSTER_TIMEOUT_S,
        metavar="S",
        help=f"give up after this many seconds (default: {CLUSTER_TIMEOUT_S:g})",
    )
    _add_json(verb)
    verb.set_defaults(verb=name)
    return verb


# --- elections --------------------------------------------------------------------------------------------------------


def _with_candidate(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "candidate",
        metavar="CANDIDATE",
        help="the candidate's name; `drain` and `undrain` also accept a host",
    )


def _with_force(parser: argparse.ArgumentParser) -> None:
    _with_candidate(parser)
    parser.add_argument(
        "--force", action="store_true", help="remove the candidate immediately, even if it leads"
    )
    parser.add_argument(
        "--reason",
        default="evicted",
        metavar="REASON",
        help="maintenance or faulty: reported to the leader's process, and shown by `incumbent history`",
    )


def _with_reason(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--reason",
        "--why",
        default="",
        metavar="TEXT",
        help="shown by `incumbent status` and `incumbent why`",
    )


def _with_successor(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--to", default=None, metavar="CANDIDATE", help="the successor (default: the most preferred)"
    )
    parser.add_argument(
        "--warm",
        type=_seconds,
        default=10.0,
        metavar="S",
        help="seconds for the successor to warm up (default: 10)",
    )
    parser.add_argument(
        "--drain",
        type=_seconds,
        default=5.0,
        metavar="S",
        help="seconds for the leader's work to end (default: 5)",
    )


def _with_nothing(_: argparse.ArgumentParser) -> None: ...


def _election(verb: str, more: Callable[[argparse.ArgumentParser], None]) -> Callable[..., None]:
    """``incumbent VERB [URL] ELECTION``, and what else the verb takes."""

    def add(parser: argparse.ArgumentParser) -> None:
        _add_url(parser)
        parser.add_argument("election", metavar="ELECTION", help="the election's name")
        more(parser)
        _add_timeout(parser, "give up if the engine does not respond for this many seconds")
        _add_json(parser)
        parser.set_defaults(verb=verb)

    return add


def _add_timeout(parser: argparse.ArgumentParser, text: str) -> None:
    parser.add_argument(
        "--timeout",
        type=_seconds,
        default=ELECTION_TIMEOUT_S,
        metavar="S",
        help=f"{text} (default: {ELECTION_TIMEOUT_S:g})",
    )


def _all_elections(parser: argparse.ArgumentParser) -> None:
    _add_url(parser)
    parser.add_argument(
        "--prefix", default="", metavar="TEXT", help="only names that start with this, such as lock/"
    )
    _add_timeout(parser, "give up if connecting takes longer than this")
    _add_json(parser)


def _list(parser: argparse.ArgumentParser) -> None:
    _all_elections(parser)
    parser.add_argument(
        "--watch", action="store_true", help="keep running, and print the list when it changes"
    )
    parser.add_argument(
        "--interval", default="2s", metavar="DURATION", help="time between reads with --watch (default: 2s)"
    )


def _prune(parser: argparse.ArgumentParser) -> None:
    _all_elections(parser)
    parser.add_argument(
        "--older-than",
        default="7d",
        metavar="DURATION",
        help="keep elections that were used more recently; 0 ignores their age (default: 7d)",
    )
    parser.add_argument(
        "--dry-run", action="store_true", help="print what would be removed, and change nothing"
    )
    parser.add_argument(
        "--include-settings", action="store_true", help="also remove pauses and drains of unused elections"
    )
    parser.add_argument(
        "--include-data",
        action="store_true",
        help="also delete the data of unused schedules, semaphores, rings, caches, partitions and standbys, "
        "and the application's own cells; needs --prefix",
    )


# --- all --------------------------------------------------------------------------------------------------------------


class CliCommand(NamedTuple):
    """``incumbent NAME``. `run` is a module and its function."""

    name: str
    help: str
    example: str
    run: str
    add: Callable[[argparse.ArgumentParser], None]


def _verb(
    name: str, text: str, more: Callable[[argparse.ArgumentParser], None] = _with_nothing, example: str = ""
) -> CliCommand:
    shown = f"incumbent {name} redis://localhost jobs {example}".rstrip()
    return CliCommand(name, text, shown, "incumbent.cli.elections:operate", _election(name, more))


LOOK: Final = (
    _verb("status", "show the leader, the candidates and the operator settings"),
    _verb("leader", "show the leader"),
    _verb("candidates", "list the candidates in queue order"),
    _verb("history", "list recent leaders, and why each stopped leading"),
    _verb("why", "explain why there is no leader, or why this one leads"),
)
CHANGE: Final = (
    _verb(
        "pause",
        "prevent new leaders; the current leader continues",
        _with_reason,
        '--reason "moving the database"',
    ),
    _verb("resume", "end a pause"),
    _verb(
        "drain", "prevent a candidate or a host from leading; a leader steps down", _with_candidate, "host-1"
    ),
    _verb("undrain", "allow a drained candidate or host to lead again", _with_candidate, "host-1"),
    _verb("remove", "remove a stopped partition node or standby replica", _with_candidate, "host-1"),
    _verb("anoint", "make a candidate the leader now", _with_candidate, "host-2"),
    _verb("evict", "remove a candidate", _with_force, "host-1 --reason maintenance"),
    _verb("resign", "ask the leader to step down"),
    _verb("handover", "let a successor warm up, then make it the leader", _with_successor, "--to host-2"),
)
ELECTION_VERBS: Final = (*LOOK, *CHANGE)
GROUPS: Final[Mapping[str, Sequence[CliCommand]]] = {
    "Try it": (
        CliCommand(
            "demo",
            "start three local nodes, make leaders fail, and check the result",
            "incumbent demo --rounds 1",
            "incumbent.cli.demo:demo",
            _demo,
        ),
    ),
    "Lead": (
        CliCommand(
            "run",
            "run a program on only one host at a time",
            "incumbent run etcd://10.0.0.1 scheduler -- python scheduler.py",
            "incumbent.cli.run:run",
            _run,
        ),
        CliCommand(
            "guard",
            "run as a sidecar, so that a killed container's leader is replaced without waiting for the TTL",
            "incumbent guard /run/incumbent",
            "incumbent.cli.guard:guard",
            _guard,
        ),
    ),
    "All elections": (
        CliCommand(
            "list",
            "list elections, locks and schedules, with their leaders and problems",
            "incumbent list redis://localhost --watch",
            "incumbent.cli.listing:list_command",
            _list,
        ),
        CliCommand(
            "prune",
            "remove elections and locks that are no longer used",
            "incumbent prune redis://localhost --older-than 30d --dry-run",
            "incumbent.cli.listing:prune_command",
            _prune,
        ),
    ),
    "Look at an election": LOOK,
    "Change an election": CHANGE,
    "Watch in a browser": (
        CliCommand(
            "dashboard",
            "serve a web page with all elections and their timelines",
            "incumbent dashboard redis://localhost",
            "incumbent.cli.dashboard:dashboard",
            _dashboard,
        ),
    ),
    "Examine an engine": (
        CliCommand(
            "doctor",
            "check an engine's settings and latency, and suggest a TTL",
            "incumbent doctor postgresql://localhost/app",
            "incumbent.cli.doctor:doctor",
            _doctor,
        ),
        CliCommand(
            "engine",
            "repair an engine whose server was restored from a backup",
            "incumbent engine bump redis://localhost",
            "incumbent.cli.doctor:engine",
            _engine,
        ),
    ),
    "Run the built-in cluster": (
        CliCommand(
            "certificates",
            "create or renew certificates for voters and clients",
            "incumbent certificates tls --voter a --voter b --voter c --client app",
            "incumbent.cli.certificates:certificates",
            _certificates,
        ),
        CliCommand(
            "serve",
            "run one voter of a cluster",
            "incumbent serve --config node.toml",
            "incumbent.cli.serve:serve",
            _serve,
        ),
        CliCommand(
            "cluster",
            "form, inspect and change a cluster",
            "incumbent cluster status --endpoints 127.0.0.1:7400",
            "incumbent.cli.cluster:cluster",
            _cluster,
        ),
    ),
    "Verify": (
        CliCommand(
            "check",
            "check a recorded history for violations",
            "incumbent check history.jsonl",
            "incumbent.cli.check:check",
            _check,
        ),
        CliCommand(
            "simulate",
            "run the consensus algorithm through random faults in simulated time",
            "incumbent simulate --seeds 100",
            "incumbent.sim.command:simulate",
            _simulate,
        ),
    ),
    "Shell": (
        CliCommand(
            "completion",
            "print a script that completes commands and options",
            'eval "$(incumbent completion bash)"',
            "incumbent.cli.completion:completion",
            _completion,
        ),
    ),
}


# --- what several have ------------------------------------------------------------------------------------------------


def _add_url(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("url", nargs="?", default=None, metavar="URL", help=URL_HELP)


class _StoreClusterName(argparse.Action):
    """Also records that the option was passed, so that even the default name overrides the one in a URL."""

    def __call__(
        self, _parser: argparse.ArgumentParser, namespace: argparse.Namespace, value: Any, *_: Any
    ) -> None:
        namespace.cluster, namespace.cluster_given = value, True


def _add_cluster_name(parser: argparse.ArgumentParser) -> None:
    parser.set_defaults(cluster_given=False)
    parser.add_argument(
        "--cluster",
        action=_StoreClusterName,
        default=os.environ.get(f"{ENVIRONMENT_PREFIX}CLUSTER", DEFAULT_CLUSTER),
        metavar="NAME",
        help=f"the cluster's name (default: {DEFAULT_CLUSTER})",
    )


def _add_json(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--json", action="store_true", help="print one JSON object and nothing else")


def _count(text: str) -> int:
    if not text.isdecimal() or int(text) < 1:
        raise argparse.ArgumentTypeError(f"{text!r} is not a number of rounds; use 1 or more")
    return int(text)


def _days(text: str) -> int:
    if not text.isdecimal() or not 1 <= int(text) <= CERTIFICATE_DAYS_MAX:
        raise argparse.ArgumentTypeError(f"{text!r} is not a number of days; use 1 to {CERTIFICATE_DAYS_MAX}")
    return int(text)


def _seconds(text: str) -> float:
    try:
        seconds = float(text)
    except ValueError:
        seconds = -1.0
    if not 0 <= seconds <= SECONDS_MAX:
        raise argparse.ArgumentTypeError(f"{text!r} is not a number of seconds; use 0 to {SECONDS_MAX:g}")
    return seconds
