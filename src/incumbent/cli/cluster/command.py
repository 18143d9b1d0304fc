"""``incumbent cluster VERB``: forms, shows and changes a cluster, from any host that reaches a node."""

import argparse
import asyncio
import json
import os
import sys
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from typing import Any, Final

from incumbent.cli.options import (
    ENVIRONMENT_PREFIX,
    URL_VARIABLE,
    find_url,
    parse_address,
    parse_named,
)
from incumbent.cli.serve import TLS_OPTIONS
from incumbent.cli.serve.settings import read_rules
from incumbent.engines.cluster import parse_remote
from incumbent.engines.cluster.backup import read_backup, restore, stream_backup, write_backup
from incumbent.engines.cluster.doctor import ELECTION_PATIENCE_S, PAUSE_S
from incumbent.engines.url import read_url
from incumbent.errors import EngineUnavailable, InvalidInput
from incumbent.ids import ClusterName, NodeId, name_of
from incumbent.net.tls import Tls, TlsFiles
from incumbent.system.unmocked import sleep
from incumbent.text import join_lines, one_line
from incumbent.voter.client.client import ClusterClient
from incumbent.voter.client.majority import has_led_majority, is_majority
from incumbent.voter.client.operator import NodeReport, Operator
from incumbent.voter.rule_coverage import covered_by, list_elections
from incumbent.voter.transport.access import (
    are_elections_open,
    check_secret_stays_here,
    read_secret,
    rules_for,
)

DIGEST_PAUSE_S: Final = 0.2
STANDARD_OUTPUT: Final = "-"
Output = dict[str, Any]


def cluster(arguments: argparse.Namespace) -> int:
    """Carry out the verb, and print its result. Raises IncumbentError.

    Returns 1 if `rules` found one that covers no election, `digest` found different states, or `status` found no majority.
    """
    output = asyncio.run(_run(arguments))
    if "warning" in output:
        print(one_line(f"incumbent: warning: {output['warning']}"), file=sys.stderr)
    shown = json.dumps(output, indent=1) if arguments.json else _shown(arguments.verb, output)
    print(shown, file=sys.stderr if output.get("file") == STANDARD_OUTPUT else sys.stdout)
    if output.get("majority") is False:
        print("incumbent: no majority of the voters responds with the same leader", file=sys.stderr)
        return 1
    return 1 if output.get("uncovered") or output.get("same") is False else 0


async def _run(arguments: argparse.Namespace) -> Output:
    deadline = asyncio.get_running_loop().time() + arguments.timeout
    if arguments.verb == "restore" or getattr(arguments, "election", None):  # these contact no node
        return await VERBS[arguments.verb](Operator(arguments.cluster, (), deadline), arguments)
    endpoints = _endpoints(arguments)
    files = TlsFiles.of(*(getattr(arguments, option.key) for option in TLS_OPTIONS))
    tls = None if files is None else Tls(files)
    secrets = () if arguments.secret_file is None else (read_secret(arguments.secret_file),)
    if secrets and tls is None and not arguments.insecure:
        check_secret_stays_here(endpoints)
    operator = Operator(
        arguments.cluster, endpoints, deadline, tls=tls, secrets=secrets, insecure=arguments.insecure
    )
    return await VERBS[arguments.verb](operator, arguments)


def _endpoints(arguments: argparse.Namespace) -> Sequence[tuple[str, int]]:
    if not hasattr(arguments, "endpoints"):
        return ()
    if not arguments.endpoints:
        return _apply_url(arguments)
    return [parse_address("endpoints", text) for text in arguments.endpoints.split(",")]


def _apply_url(arguments: argparse.Namespace) -> Sequence[tuple[str, int]]:
    """Return the hosts of INCUMBENT_URL, and copy its options into the `arguments` that are not set.

    The URL is only read without endpoints, so that its credentials are never sent to another cluster.
    """
    url = read_url(find_url(None)) if os.environ.get(URL_VARIABLE) else None
    if url is None or url.scheme != "cluster" or not url.hosts:
        fix = f"pass --endpoints HOST:PORT,… or set {URL_VARIABLE} to cluster://HOST:PORT,…"
        raise InvalidInput("endpoints", "are missing", fix)
    remote = parse_remote(url)
    if remote.tls is not None:
        arguments.tls_certificate = arguments.tls_certificate or str(remote.tls.certificate)
        arguments.tls_key = arguments.tls_key or str(remote.tls.key)
        arguments.tls_ca = arguments.tls_ca or str(remote.tls.ca)
    arguments.secret_file = arguments.secret_file or remote.secret_file
    arguments.insecure = arguments.insecure or remote.insecure
    if remote.cluster and not (arguments.cluster_given or f"{ENVIRONMENT_PREFIX}CLUSTER" in os.environ):
        arguments.cluster = remote.cluster
    return remote.seeds


async def _init(operator: Operator, arguments: argparse.Namespace) -> Output:
    named = [parse_named("nodes", text) for text in arguments.nodes]
    nodes = dict(named)
    if len(nodes) != len(named):
        raise InvalidInput("nodes", "contain a name twice", "list each node once")
    for witness in arguments.witness:
        if witness not in nodes:
            raise InvalidInput("witness", f"{witness} is not one of the nodes", "specify one of them")
    await operator.init(nodes, arguments.witness)
    leaderless = await operator.wait_for_leader(nodes)
    output: Output = {"formed": sorted(nodes), "witnesses": sorted(arguments.witness)}
    if leaderless:
        output["without_leader"] = leaderless
        output["warning"] = (
            f"every node has stored the list of members, but no leader is known to {', '.join(leaderless)}; check "
            "that the nodes reach each other at these addresses, and run `incumbent cluster status`"
        )
    return output


async def _status(operator: Operator, _: argparse.Namespace) -> Output:
    """If a majority runs without a common leader, an election may be under way, so it gets a moment to finish."""
    loop = asyncio.get_running_loop()
    patience_s = min(loop.time() + ELECTION_PATIENCE_S, operator.deadline)
    while True:
        reports = await operator.everyone()
        members = [report for report in reports.values() if isinstance(report, dict) and "role" in report]
        has_majority = has_led_majority(members)
        if has_majority or not is_majority(members) or loop.time() >= patience_s:
            break
        await sleep(PAUSE_S)
    nodes = {n: r if isinstance(r, dict) else {"unreachable": r} for n, r in reports.items()}
    return {"nodes": nodes, "majority": has_majority}


async def _digest(operator: Operator, _: argparse.Namespace) -> Output:
    """Compare the digests. Only digests at the same index of the log can be compared, so nodes at different ones are asked again."""
    while True:
        taken = await operator.digests()
        told = {
            name: report for name, report in taken.items() if isinstance(report, dict) and report["digest"]
        }
        by_index: dict[int, set[str]] = {}
        for report in told.values():
            by_index.setdefault(report["index"], set()).add(report["digest"])
        differ = any(len(digests) > 1 for digests in by_index.values())
        loop = asyncio.get_running_loop()
        if differ or len(by_index) <= 1 or loop.time() + DIGEST_PAUSE_S > operator.deadline:
            break
        await sleep(DIGEST_PAUSE_S)
    nodes = {
        name: {key: report[key] for key in ("index", "digest", "agreed", "split")}
        if isinstance(report, dict)
        else {"unreachable": report}
        for name, report in taken.items()
    }
    if differ:
        return {"same": False, "nodes": nodes}
    have_all_responded = all(isinstance(report, dict) for report in taken.values())
    return {"same": True if have_all_responded and len(by_index) == 1 else None, "nodes": nodes}


async def _add(operator: Operator, arguments: argparse.Namespace) -> Output:
    name, address = parse_named("node", arguments.node)
    before = await operator.members()
    node = await operator.add(name, address, witness=arguments.witness)
    role = "voter" if node in before["voters"] else "learner"
    output: Output = {"added": node, "as": role}
    if node in (*before["voters"], *before["learners"]):
        output["warning"] = f"{name} is already a {role}, so nothing has changed"
    return output


async def _replace(operator: Operator, arguments: argparse.Namespace) -> Output:
    name, address = parse_named("node", arguments.node)
    before = await _members(operator)
    removed = await operator.replace(name, address)
    output: Output = {"replaced": name, "removed": removed, **await _members(operator)}
    if not removed and name in before["voters"]:
        output["warning"] = f"that node is already the voter {name}, so nothing has changed"
    elif not removed:
        output["warning"] = (
            f"no other member was named {name}, so it became an additional voter, and none was removed; if it "
            "should replace one, run `incumbent cluster remove NAME` for that one"
        )
    return output


async def _remove(operator: Operator, arguments: argparse.Namespace) -> Output:
    removed = await operator.remove(arguments.node)
    output: Output = {"removed": removed, **await _members(operator)}
    if not removed:
        output["warning"] = (
            f"no member is named {arguments.node}, so nothing was removed; unless it was removed earlier, use one "
            "of the listed names"
        )
    return output


def _with_node(verb: Callable[[Operator, str], Awaitable[None]]) -> Callable[..., Awaitable[Output]]:
    async def run(operator: Operator, arguments: argparse.Namespace) -> Output:
        await verb(operator, arguments.node)
        return await _members(operator)

    return run


async def _members(operator: Operator) -> Output:
    members = await operator.members()
    return {role: [name_of(NodeId(m)) for m in members[role]] for role in ("voters", "learners", "witnesses")}


async def _transfer(operator: Operator, arguments: argparse.Namespace) -> Output:
    await operator.transfer(arguments.node)
    return {"leader": arguments.node}


async def _rules(operator: Operator, arguments: argparse.Namespace) -> Output:
    """The elections that each rule covers, of those named by --election, or else of those in the cluster."""
    rules = read_rules(arguments.file)
    elections = arguments.election
    if not elections:
        seeds = {f"{host}:{port}": (host, port) for host, port in operator.endpoints}
        client = ClusterClient(
            seeds, operator.cluster, tls=operator.tls, secrets=operator.secrets, insecure=operator.insecure
        )
        try:
            async with asyncio.timeout_at(operator.deadline):
                elections = await list_elections(client)
        except TimeoutError as error:
            raise EngineUnavailable("the cluster did not list its elections in time") from error
        finally:
            await client.close()
    covered = covered_by(rules, elections)
    without_rule = [election for election in elections if not rules_for(election, rules)]
    is_open = are_elections_open(rules)
    return {
        "rules": covered,
        "uncovered": [pattern for pattern, names in covered.items() if not names],
        "open": without_rule if is_open else [],
        "denied": [] if is_open else without_rule,
    }


async def _snapshot(operator: Operator, arguments: argparse.Namespace) -> Output:
    is_streamed = arguments.file == STANDARD_OUTPUT
    if is_streamed and (sys.stdout is None or sys.stdout.isatty()):
        raise InvalidInput(
            "file", "is -, but standard output is a terminal or closed", "redirect it, or specify a file name"
        )
    taken, state = await operator.fetch_state()
    if is_streamed:
        stream_backup(sys.stdout.fileno(), operator.cluster, taken, state)
    else:
        write_backup(Path(arguments.file), operator.cluster, taken, state)
    return {"file": arguments.file, "index": taken["index"], "bytes": taken["bytes"]}


async def _restore(operator: Operator, arguments: argparse.Namespace) -> Output:
    cluster = ClusterName(operator.cluster)
    try:
        backup = read_backup(Path(arguments.file))
        voter = restore(backup, Path(arguments.data_dir), cluster, arguments.node, arguments.protocol)
    except MemoryError:
        raise InvalidInput(
            "file", f"{arguments.file} does not fit in memory", "restore it on a host with more memory"
        ) from None
    note = (
        "if this data is older than a bump or another restore, run `incumbent engine bump URL --above TOKEN`"
    )
    return {"voter": voter, "data_dir": arguments.data_dir, "index": backup.index, "note": note}


VERBS: Final[dict[str, Callable[[Operator, argparse.Namespace], Awaitable[Output]]]] = {
    "init": _init,
    "status": _status,
    "digest": _digest,
    "add": _add,
    "replace": _replace,
    "promote": _with_node(Operator.promote),
    "demote": _with_node(Operator.demote),
    "remove": _remove,
    "transfer": _transfer,
    "rules": _rules,
    "snapshot": _snapshot,
    "restore": _restore,
}


def _shown(verb: str, output: Output) -> str:
    if verb == "status":
        return _table(output["nodes"])
    if verb == "digest":
        return _digests(output)
    if verb == "rules":
        return _covered(output)
    hidden = {"warning"}
    if "warning" in output:  # these keys stay in the JSON, but would read as a success
        hidden |= {"formed", "added", "as", "replaced", "removed"}
    return join_lines(
        f"{key}: {', '.join(map(str, value)) if isinstance(value, list) else value}"
        for key, value in output.items()
        if key not in hidden
    )


def _covered(output: Output) -> str:
    lines = [
        f"{pattern}: {', '.join(elections) or 'COVERS NO ELECTION'}"
        for pattern, elections in output["rules"].items()
    ]
    if not lines:
        return join_lines([f"open to every client: {', '.join(output['open']) or 'none'}"])
    return join_lines(
        [*lines, f"denied, because no rule covers them: {', '.join(output['denied']) or 'none'}"]
    )


def _digests(output: Output) -> str:
    lines = []
    for name, node in output["nodes"].items():
        if "unreachable" in node:
            lines.append(f"{name}: {node['unreachable']}")
            continue
        agreed = node["agreed"]
        told = "none yet" if agreed is None else f"{agreed['digest']} at {agreed['index']}"
        split = "" if node["split"] is None else f"; NO MAJORITY at {node['split']}"
        lines.append(
            f"{name}: {node['digest'] or 'a witness has none'} at {node['index']}; agreed: {told}{split}"
        )
    return join_lines([*lines, _verdict_on_digests(output)])


def _verdict_on_digests(output: Output) -> str:
    nodes = output["nodes"]
    compared = [name for name, node in nodes.items() if node.get("digest")]
    missing = [name for name, node in nodes.items() if "unreachable" in node]
    if output["same"] is False:
        return "THE NODES HAVE DIFFERENT STATES AT ONE INDEX"
    if len({nodes[name]["index"] for name in compared}) > 1:
        return "the nodes were at different indexes: compare what a majority agreed on, or try again when there are fewer writes"
    unknown = f"the state of {', '.join(missing)} is unknown: try again when every node responds"
    if len(compared) < 2:
        reason = unknown if missing else "only one node stores data"
        return f"nothing was compared; {reason}"
    if missing:
        return f"{', '.join(compared)} have the same state, but {unknown}"
    return "all nodes have the same state"


COLUMNS: Final = ("node", "role", "state", "term", "leader", "applied", "lag", "version", "address")


def _table(nodes: dict[str, NodeReport]) -> str:
    most = max([int(report.get("commit", 0)) for report in nodes.values()], default=0)
    rows = [COLUMNS, *(_row(name, report, most) for name, report in nodes.items())]
    widths = [max(len(row[column]) for row in rows) for column in range(len(COLUMNS))]
    return join_lines(
        "  ".join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)).rstrip() for row in rows
    )


def _row(name: str, report: NodeReport, most: int) -> tuple[str, ...]:
    if "unreachable" in report:
        return (name, "-", "unreachable", "-", "-", "-", "-", "-", report["unreachable"])
    host, port = report["addresses"].get(name, ("?", 0))
    if "role" not in report:
        return (name, "-", "waiting for cluster", "-", "-", "-", "-", report["version"], f"{host}:{port}")
    leader = name_of(NodeId(report["leader"])) if report["leader"] else "none"
    return (
        name,
        report["role"],
        report["state"],
        str(report["term"]),
        leader,
        str(report["applied"]),
        str(most - report["applied"]),
        report["version"],
        f"{host}:{port}",
    )
