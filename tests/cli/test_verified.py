"""No command or button claims a success that it hasn't seen.

Each command that changes or judges something runs with a mistyped name, and where it can't take effect. It must
then exit with an error or, where a script relies on the exit code 0, report what it found instead.
"""

import argparse
import asyncio
import re
import shlex
import sys
from collections.abc import Callable
from contextlib import asynccontextmanager, nullcontext
from pathlib import Path
from typing import NamedTuple, get_args, get_type_hints

import pytest

import incumbent
from incumbent.cli import build_parser, main
from incumbent.cli.dashboard.buttons import operate
from incumbent.dashboard.requests import OperationRequest
from incumbent.leadership import operations
from incumbent.leadership.campaign import handover
from incumbent.net.address import show_address
from tests.cli import situations as given
from tests.net.ports import free_port
from tests.recipes.standby.replicas import steady
from tests.voter.cluster import CLUSTER, cluster, until

SUCCESS = re.compile(
    r"^(done|ok|suitable|all nodes have|verdict: ok|(formed|added|replaced|removed|leader): \S)"
    r'|  ok$|all former terms|"stopped": true|renewed for',
    re.MULTILINE,
)


class Case(NamedTuple):
    situation: Callable
    """Takes a cluster object, and returns an async context manager. That may yield more placeholders."""
    arguments: str
    code: int
    reports: str


class Row(NamedTuple):
    mistyped: Case
    ineffective: Case
    others: tuple[Case, ...] = ()


def nothing(_):
    return nullcontext()


@asynccontextmanager
async def voters(stopped):
    async with cluster(Path("voters").absolute(), "a", "b", "c") as running:
        await running.leader()
        for name in stopped:
            await running.kill(name)
        await until(lambda: bool(running.leaders()) == (len(stopped) < 2), seconds=30)
        addresses = {name: show_address(address) for name, address in running.addresses.items()}
        yield addresses | {"at": f"--cluster {CLUSTER} --endpoints {addresses['a']}"}


def all_voters(_):
    return voters("")


def one_voter_down(_):
    return voters("c")


def no_majority(_):
    return voters("bc")


def with_file(name, text):
    def situation(_):
        Path(name).write_text(text)
        return nullcontext()

    return situation


@asynccontextmanager
async def paused(client):
    await client.election("orders").operations.pause()
    yield


@asynccontextmanager
async def standby(_):
    async with steady(Path.cwd(), "a") as replicas:
        await replicas.in_sync("a")
        yield


RULES = with_file("voter.toml", '[[allow]]\nelection = "ordres"\nnames = ["app"]\n')
SOON = "--timeout 1"
TABLE = {
    "status": Row(
        Case(given.led, "{url} ordres", 0, "no candidates"),
        Case(given.stuck, "{url} orders", 0, "nobody leads"),
        (Case(given.with_frozen_first, "{url} orders", 0, "not in the history yet"),),
    ),
    "leader": Row(
        Case(given.led, "{url} ordres", 1, "nobody leads"),
        Case(given.stuck, "{url} orders", 1, "nobody leads"),
        (Case(given.with_frozen_first, "{url} orders", 0, "not in the history yet"),),
    ),
    "why": Row(
        Case(given.led, "{url} lock/ordres", 0, "misspelled"),
        Case(given.with_frozen_first, "{url} orders", 0, "not in the history yet"),
    ),
    "list": Row(
        Case(given.led, "{url} --prefix ordres", 0, "no elections"),
        Case(given.stuck, "{url}", 0, "The term of node-a has ended"),
    ),
    "prune": Row(
        Case(given.led, "{url} --prefix ordres", 0, "removed 0 of 0"),
        Case(given.led, "{url} --older-than 0", 0, "kept 1: in use"),
    ),
    "pause": Row(
        Case(given.led, "{url} ordres", 0, "ordres has no candidates"),
        Case(given.scheduled, "{url} schedule/orders", 0, "keeps running its jobs"),
    ),
    "resume": Row(
        Case(paused, "{url} ordres", 1, "check its name"),
        Case(given.with_drained_host, "{url} orders", 0, "nothing to change"),
    ),
    "drain": Row(
        Case(given.led, "{url} orders node-a.internal --wait 5", 1, "Known names: node-a."),
        Case(given.with_hung_work, "{url} orders node-a --wait 0.5", 2, "may still be leading"),
        (
            Case(given.led, "{url} ordres node-a --wait 5 --json", 1, '"stopped": false'),
            Case(given.led, "{url} orders node-b", 0, "stored node-b"),
            Case(given.with_hung_work, "{url} orders node-a --timeout 3", 0, "may still be leading"),
            Case(given.cache, "{url} orders node-a --wait 30", 1, "keeps its slots"),
            Case(given.ring, "{url} orders node-a --wait 30", 1, "keeps its keys"),
        ),
    ),
    "undrain": Row(
        Case(given.with_drained_host, "{url} orders wbe", 1, "Still drained: web."),
        Case(given.with_drained_host, "{url} orders web-1-0123abcd", 1, "Still drained: web."),
        (Case(given.with_drained_host, "{url} ordres web", 1, "check its name"),),
    ),
    "remove": Row(
        Case(standby, "{url} standby/total x", 1, "has no node x"),
        Case(standby, "{url} standby/total a", 2, "a is running"),
        (Case(given.cache, "{url} orders node-a", 2, "has no partitions"),),
    ),
    "anoint": Row(
        Case(given.with_frozen_standby, "{url} orders nodeb", 1, "The candidates are: node-a, node-b."),
        Case(given.with_frozen_standby, "{url} orders node-b", 2, "not confirmed"),
        (
            Case(given.with_frozen_first, "{url} orders node-b", 2, "not in the history yet"),
            Case(given.with_hung_work, "{url} orders node-b", 2, "not confirmed"),
        ),
    ),
    "evict": Row(
        Case(given.led, "{url} orders nodea --force", 1, "The candidates are: node-a."),
        Case(given.stuck, "{url} orders node-a", 2, "The term of node-a has ended"),
    ),
    "resign": Row(
        Case(given.led, "{url} ordres", 1, "there is no leader"),
        Case(given.with_hung_work, "{url} orders", 2, "not confirmed"),
    ),
    "handover": Row(
        Case(given.with_frozen_standby, "{url} orders --to nodeb", 1, "The candidates are: node-a, node-b."),
        Case(given.with_hung_work, "{url} orders --to node-b", 2, "not confirmed"),
        (Case(given.with_frozen_standby, "{url} orders --warm 0.2", 1, "warm-up"),),
    ),
    "run": Row(
        Case(nothing, "{url} orders -- {path}/missing", 127, "missing"),
        Case(given.led, "--wait 0 {url} orders -- true", 75, "not running COMMAND"),
    ),
    "doctor": Row(
        Case(nothing, "{url}-typo", 0, "never-used"),
        Case(nothing, "{url}", 0, "add --write"),
    ),
    "engine bump": Row(
        Case(nothing, "{url} --above 45", 0, "unused"),
        Case(nothing, "redis://{closed}", 2, "incumbent: "),
    ),
    "certificates": Row(
        Case(nothing, "{path}/typo --voter a", 0, "NEW CA"),
        Case(with_file("ca.pem", ""), "{path} --voter a", 2, "only one of ca.pem and ca.key"),
    ),
    "check": Row(
        Case(nothing, "{path}/typo.jsonl", 2, "typo.jsonl"),
        Case(with_file("empty.jsonl", ""), "{path}/empty.jsonl", 2, "verdict: unknown"),
    ),
    "simulate": Row(
        Case(nothing, "--protocol rfat", 2, "rfat"),
        Case(nothing, "--seeds 0", 2, "seeds"),
    ),
    "cluster init": Row(
        Case(all_voters, f"a={{a}} --witness x {SOON}", 2, "not one of the nodes"),
        Case(nothing, f"a={{closed}} {SOON}", 2, "incumbent: "),
    ),
    "cluster status": Row(
        Case(all_voters, f"{{at}} --cluster typo {SOON}", 2, "typo"),
        Case(one_voter_down, "{at}", 0, "unreachable"),
        (Case(no_majority, "{at}", 1, "no majority"),),
    ),
    "cluster digest": Row(
        Case(all_voters, f"{{at}} --cluster typo {SOON}", 2, "typo"),
        Case(no_majority, "{at}", 0, "nothing was compared"),
    ),
    "cluster add": Row(
        Case(all_voters, f"d={{closed}} {{at}} {SOON}", 2, "incumbent: "),
        Case(all_voters, "b={b} {at}", 0, "nothing has changed"),
    ),
    "cluster replace": Row(
        Case(one_voter_down, f"d={{c}} {{at}} {SOON}", 2, "incumbent: "),
        Case(all_voters, "b={b} {at}", 0, "nothing has changed"),
    ),
    "cluster promote": Row(
        Case(all_voters, "x {at}", 2, "x is not one of"),
        Case(no_majority, f"b {{at}} {SOON}", 2, "incumbent: "),
    ),
    "cluster demote": Row(
        Case(all_voters, "x {at}", 2, "x is not one of"),
        Case(no_majority, f"b {{at}} {SOON}", 2, "incumbent: "),
    ),
    "cluster remove": Row(
        Case(all_voters, "x {at}", 0, "nothing was removed"),
        Case(no_majority, f"b {{at}} {SOON}", 2, "incumbent: "),
    ),
    "cluster transfer": Row(
        Case(all_voters, "x {at}", 2, "x is not one of"),
        Case(one_voter_down, f"c {{at}} {SOON}", 2, "incumbent: "),
    ),
    "cluster rules": Row(
        Case(RULES, "{path}/voter.toml --election orders", 1, "ordres"),
        Case(RULES, f"{{path}}/voter.toml --endpoints {{closed}} {SOON}", 2, "incumbent: "),
    ),
    "cluster snapshot": Row(
        Case(all_voters, "{path}/typo/backup {at}", 2, "typo"),
        Case(no_majority, f"{{path}}/backup {{at}} {SOON}", 2, "incumbent: "),
    ),
    "cluster restore": Row(
        Case(nothing, "{path}/typo --node a --data-dir {path}/new", 2, "typo"),
        Case(with_file("backup", "cut"), "{path}/backup --node a --data-dir {path}/new", 2, "backup"),
    ),
}
WITHOUT_A_RESULT = {
    "candidates": "prints the queue as it is stored",
    "history": "prints the records as they are stored",
    "completion": "prints a script",
    "dashboard": "runs until it is stopped; see BUTTONS",
    "demo": "runs until it is stopped",
    "guard": "runs until it is stopped",
    "serve": "runs until it is stopped",
}
BUTTONS = {
    "pause": [(given.scheduled, "schedule/orders", None, True, "keeps running its jobs")],
    "resume": [(given.led, "orders", None, True, "nothing to change")],
    "drain": [
        (given.led, "orders", "nodea", True, "Known names: node-a."),
        (given.cache, "orders", "node-a", True, "keeps its slots"),
        (given.led, None, "nodea", True, "Known names: node-a."),
        (given.cache, None, "node-a", True, "don't switch it off"),
    ],
    "undrain": [(given.with_drained_host, "orders", "wbe", False, "Still drained: web.")],
    "handover": [
        (given.with_hung_work, "orders", "node-b", False, "not confirmed"),
        (given.led, "orders", "nodeb", False, "no candidate has that name"),
    ],
    "evict": [(given.led, "orders", "node-a", False, "not stuck")],
    "release": [
        (given.with_hung_work, "orders", "node-a", False, "has not released it yet"),
        (given.led, "orders", "node-b", False, "already over"),
    ],
}


def commands_of(parser):
    """Yield each command, with its verb if it has verbs."""
    for action in parser._actions:
        if isinstance(action, argparse._SubParsersAction):
            for name, own in action.choices.items():
                yield from [f"{name} {verb}" for verb in commands_of(own)] or [name]


def cases():
    for name, row in TABLE.items():
        yield pytest.param(name, row.mistyped, id=f"{name}, mistyped")
        for number, case in enumerate((row.ineffective, *row.others), 1):
            yield pytest.param(name, case, id=f"{name}, ineffective {number}")


@pytest.fixture
async def client(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    # These situations last, so a short wait has the same result as a long one.
    monkeypatch.setattr(operations, "OBEY_S", 1.0)
    monkeypatch.setattr(handover, "SEEN_S_MAX", 0.1)
    async with incumbent.connect(f"local://{tmp_path}/engine", ttl=60, guardian=False) as connected:
        yield connected


def test_every_command_of_the_parser_is_in_the_table():
    assert sorted(commands_of(build_parser())) == sorted([*TABLE, *WITHOUT_A_RESULT])


def test_every_button_of_the_dashboard_is_in_the_table():
    assert set(get_args(get_type_hints(OperationRequest)["verb"])) == set(BUTTONS)


@pytest.mark.slow
@pytest.mark.parametrize(("name", "case"), list(cases()))
async def test_a_command_without_effect_claims_no_success(client, tmp_path, capfd, caplog, name, case):
    places = {"url": f"local://{tmp_path}/engine", "path": tmp_path, "closed": f"127.0.0.1:{free_port()}"}
    async with case.situation(client) as more:
        words = [*name.split(), *shlex.split(case.arguments.format(**places, **more or {}))]
        code = await run(words)
    output = "".join(capfd.readouterr()) + caplog.text
    assert (code, case.reports in output) == (case.code, True), output
    assert not SUCCESS.search(output), output


def exit_code(words):
    try:
        return main(words)
    except SystemExit as usage_error:
        return usage_error.code


async def run(words):
    if words[0] != "run":
        return await asyncio.to_thread(exit_code, words)
    # It handles signals, so it needs a main thread.
    process = await asyncio.create_subprocess_exec(sys.executable, "-m", "incumbent", *words)
    return await process.wait()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("verb", "situation", "election", "candidate", "is_stored", "reports"),
    [(verb, *case) for verb, each in BUTTONS.items() for case in each],
)
async def test_a_button_without_effect_claims_no_success(
    client, verb, situation, election, candidate, is_stored, reports
):
    async with situation(client):
        token = (await client.engine.roster("orders")).token
        asked = OperationRequest(election, verb, "testing", candidate, token and str(token))
        ok, text = await operate(client, asked, "ada")
    assert (ok, reports in text) == (is_stored, True), text
    assert not SUCCESS.search(text), text


@pytest.mark.slow
async def test_a_repeated_drain_of_a_stopped_host_succeeds(client, tmp_path, capsys):
    words = ["drain", f"local://{tmp_path}/engine", "orders", "web", "--wait", "30", "--json"]
    async with given.led(client), given.silent_member(client, "orders", "web-1-0123abcd"):
        assert await run(words) == 0
    async with given.led(client):
        assert await run(words) == 0
    assert capsys.readouterr().out.count('"stopped": true') == 2
