"""`client.share` with real threads and event loops, on a local directory."""

import asyncio
import json
import os
import pickle
import sys
import threading
import time
from contextlib import contextmanager
from enum import Enum
from types import SimpleNamespace

import pytest
from prometheus_client import CollectorRegistry, generate_latest
from sqlalchemy import create_engine, text

import incumbent
from incumbent.cli import main
from incumbent.contrib.fastapi import leader_lifespan, share_lifespan
from incumbent.contrib.prometheus import instrument
from incumbent.dashboard.documents import read_page
from incumbent.errors import EngineUnavailable, InvalidInput
from incumbent.leadership.connect import context_of
from incumbent.recipes.share import worker
from incumbent.recipes.share.names import keys_max
from incumbent.voter.transport.access import AccessRule, rules_for
from tests.examples import ROOT, blocks
from tests.incidents.alerts import RULES
from tests.servers.prometheus import fired_alerts

pytestmark = pytest.mark.slow

KEYS = ["a", "b/c", "d"]


@pytest.fixture
def url(tmp_path, monkeypatch):
    monkeypatch.setattr(worker, "REPORT_EVERY_S", 0.02)
    return f"local://{tmp_path}/elections"


@pytest.fixture
def client(url):
    with incumbent.Client(url) as client:
        yield client


def until(condition):
    deadline_s = time.monotonic() + 30
    while not (result := condition()):
        assert time.monotonic() < deadline_s
        time.sleep(0.01)
    return result


def idle(key, term):
    while not term.handover_requested:
        time.sleep(0.01)


@contextmanager
def working(url, work=idle, keys=KEYS, name="w"):
    """Run a worker in a thread, and end it by closing its client."""
    client = incumbent.Client(url)
    share = client.share("s", keys, candidate=name)
    errors = []

    def run():
        try:
            share.run(work)
        except EngineUnavailable as error:
            errors.append(error)

    thread = threading.Thread(target=run)
    thread.start()
    try:
        yield share
    finally:
        client.close()
        thread.join(30)
    assert errors


def cli(capsys, *words):
    code = main(list(words))
    return code, capsys.readouterr().out


def status(capsys, url):
    return json.loads(cli(capsys, "status", url, "share/s", "--json")[1])["share"]


def test_each_blocking_key_has_one_thread(url):
    threads = {}

    def work(key, term):
        threads[key] = threading.current_thread()
        idle(key, term)

    with working(url, work, lambda: iter(KEYS)):
        until(lambda: len(threads) == 3)
        ours = [thread for thread in threading.enumerate() if "share/s" in thread.name]
        assert sorted(ours, key=id) == sorted(threads.values(), key=id)
    until(lambda: not any(thread.is_alive() for thread in ours))


def test_keys_beyond_the_limit_of_threads_are_reported_and_wait_for_another_worker(url, capsys, monkeypatch):
    monkeypatch.setattr(worker, "THREADS_MAX", 2)
    started = set()

    def work(key, term):
        started.add(key)
        idle(key, term)

    with working(url, work):
        until(
            lambda: (
                "Nobody owns 1 key, because there are too few threads"
                in cli(capsys, "why", url, "share/s")[1]
            )
        )
        assert len(started) == 2
        with working(url, work, name="x"):
            until(lambda: len(started) == 3)


def test_a_thread_that_hangs_keeps_its_key_and_no_other(url, client, capsys, monkeypatch):
    monkeypatch.setattr("incumbent.leadership.notice.process_stop.grace_s", 0.05)
    owners = {}
    hang = threading.Event()

    def first(key, term):
        owners[key] = "w"
        hang.wait() if key == "a" else idle(key, term)

    def second(key, term):
        owners[key] = "x"
        idle(key, term)

    with working(url, first):
        try:
            until(lambda: len(owners) == 3)
            with working(url, second, name="x"):
                code, output = cli(capsys, "drain", url, "share/s", "w", "--wait", "0.5")
                assert code == 2
                assert "may still be leading" in output
                until(lambda: "on w doesn't stop: a" in cli(capsys, "why", url, "share/s")[1])
                until(lambda: owners == {"a": "w", "b/c": "x", "d": "x"})
                hang.set()
                assert cli(capsys, "drain", url, "share/s", "w", "--wait", "30")[0] == 0
                until(lambda: owners["a"] == "x")
        finally:
            hang.set()


def test_the_commands_and_the_dashboard_show_a_share_as_one_thing(url, client, capsys):
    def work(key, term):
        if key == "d":
            raise SystemExit(3)
        idle(key, term)

    async def page():
        async with incumbent.connect(url) as cluster:
            return await read_page(context_of(cluster), "share/s", (), (), None)

    with working(url, work):
        until(lambda: [(one["owned"], one["failing"]) for one in status(capsys, url)["workers"]] == [(2, 1)])
        failing = "The work of 1 key keeps failing: d (SystemExit on w). Read the workers' logs."
        summary = "share/s has 3 keys and 1 worker."
        assert cli(capsys, "status", url, "share/s")[1].splitlines() == [
            summary,
            failing,
            "      2  w  1 failing",
        ]
        assert cli(capsys, "why", url, "share/s")[1].splitlines() == [summary, failing]
        assert "share/s" in cli(capsys, "status", url, "s")[1]
        assert cli(capsys, "leader", url, "share/s")[0] != 0
        assert cli(capsys, "leader", url, "share/s/b/c")[1].startswith("w leads")

        (listed,) = client.elections()
        assert (listed.name, listed.kind, listed.leader, listed.problem.text) == (
            "share/s",
            "share",
            None,
            failing,
        )
        assert {"share/s/a": "w", "share/s/b/c": "w"}.items() <= {
            one.name: one.leader for one in client.elections("share/s/")
        }.items()

        shown = asyncio.run(page())
        assert (shown.row.label, shown.row.leader) == ("Failing", None)
        assert shown.detail["share"]["workers"][0]["failing_keys"] == {"d": "SystemExit"}


def test_checkpoints_show_that_a_share_has_no_workers_until_they_are_forgotten(url, client, capsys):
    share = client.share("s", [])

    def work(key, term):
        share.checkpoint(key).set(term, key)
        idle(key, term)

    with working(url, work):
        until(lambda: [share.checkpoint(key).get() for key in KEYS] == [b"a", b"b/c", b"d"])
    (listed,) = client.elections()
    assert listed.problem.text == "share/s has no workers. Start one."
    for key in KEYS:
        share.forget(key)
    assert client.elections() == ()


def test_the_checkpoint_of_a_key_without_an_owner_is_not_pruned(url, client, capsys):
    checkpoint = client.share("s", []).checkpoint("a")
    prune = ["prune", url, "--prefix", "share/", "--include-data", "--older-than", "0"]
    with working(url, lambda key, term: checkpoint.set(term, key), ["a"]):
        until(checkpoint.get)
    with working(url, keys=[]):
        until(client.election("share/s").candidates)
        cli(capsys, *prune)
        assert checkpoint.get()
    cli(capsys, *prune)
    assert checkpoint.get() is None


def test_the_metrics_count_the_keys_under_one_label(url):
    registry = CollectorRegistry()
    collector = instrument(registry)

    def keys(state):
        return registry.get_sample_value("incumbent_share_keys", {"election": "share/s", "state": state})

    try:
        with working(url, lambda key, term: 1 / 0 if key == "d" else idle(key, term)):
            until(lambda: (keys("owned"), keys("failing")) == (2, 1))
        assert (keys("owned"), keys("failing")) == (0, 0)
        assert registry.get_sample_value("incumbent_share_listed_keys", {"election": "share/s"}) == 3
        labels = {sample.labels.get("election") for family in registry.collect() for sample in family.samples}
        assert labels - {None} == {"share/s", "share/s/*"}
    finally:
        collector.close()


def test_the_alert_fires_for_failing_and_unowned_keys_and_not_for_a_healthy_share(url, tmp_path):
    registry = CollectorRegistry()
    collector = instrument(registry)

    def scrape(*, owned):
        labels = {"election": "share/s", "state": "owned"}
        until(lambda: registry.get_sample_value("incumbent_share_keys", labels) == owned)
        lines = generate_latest(registry).decode().splitlines()
        return {
            series: float(value)
            for series, _, value in (line.rpartition(" ") for line in lines if "{" in line)
        }

    try:
        with working(url):
            healthy = scrape(owned=3)
        unowned = scrape(owned=0)
        with working(url, lambda key, term: 1 / 0 if key == "d" else idle(key, term)):
            failing = scrape(owned=2)
    finally:
        collector.close()
    assert fired_alerts(RULES, [healthy] * 4 + [unowned] * 2 + [healthy] * 4, 60, tmp_path) == set()
    for broken in unowned, failing:
        assert fired_alerts(RULES, [broken] * 8, 60, tmp_path) == {"IncumbentKeysNotWorking"}


def test_the_guides_checkpoint_in_a_fenced_table_applies_each_item_once(url, tmp_path):
    engine = create_engine(f"sqlite:///{tmp_path}/app.db")

    def process_batch(connection, feed, after):
        connection.execute(text("insert into items values (:feed, :item)"), {"feed": feed, "item": after + 1})
        if after == 2 and feed not in failed:
            failed.add(feed)
            raise OSError("after the insert")
        return after + 1

    def items():
        with engine.connect() as connection:
            return connection.scalars(text("select item from items order by rowid")).all()

    with engine.connect() as connection:  # or the worker's commits would starve the reads
        connection.execute(text("pragma journal_mode = wal"))
    failed = set()
    names = {"engine": engine, "process_batch": process_batch}
    exec(blocks(ROOT / "docs/guides/shares.md", "python")[1], names)
    with engine.begin() as connection:
        names["Fence"]("any").create_table(connection)
        connection.execute(text("create table items (feed, item)"))
        connection.execute(text("create table feeds as select 'a' as name, 0 as done"))
    for _ in range(2):
        count = len(items())
        with working(url, names["follow"], ["a"]):
            until(lambda count=count: len(items()) > count + 4)
    found = items()
    engine.dispose()
    assert failed
    assert found == list(range(1, len(found) + 1))


async def test_a_lifespan_runs_a_share_and_lets_its_work_finish(client):
    events = []

    async def work(key, term):
        events.append(key)
        await term.wait_handover()
        await asyncio.sleep(0.1)
        await share.checkpoint(key).set_async(term, "finished")

    share = client.share("s", lambda: asyncio.sleep(0, KEYS))
    async with share_lifespan(share, work)(None):
        await asyncio.to_thread(until, lambda: len(events) == 3)
    assert sorted(events) == KEYS
    assert {share.checkpoint(key).get() for key in KEYS} == {b"finished"}
    assert client.elections()[0].candidates == ()


@pytest.mark.parametrize("by_keyword", [False, True])
async def test_a_lifespan_takes_an_election_that_tells_whether_it_leads(client, by_keyword):
    election = client.election("mail", candidate="here")

    async def work(term):
        await term.wait_handover()

    lifespan = (
        leader_lifespan(election, work=work, value="v")
        if by_keyword
        else leader_lifespan(election, work, value="v")
    )
    assert not election.is_leader
    async with lifespan(None):
        term = await asyncio.to_thread(until, lambda: election.term)
        assert election.is_leader
        assert election.leader() == incumbent.Leader("here", term.token, b"v")
    assert election.term is None
    with pytest.raises(InvalidInput, match=r"ttl.*client\.election"):
        leader_lifespan(election, work, ttl=5)


async def test_no_work_begins_while_an_inner_lifespan_stops(client):
    started = []

    async def work(key, term):
        started.append(key)
        await term.wait_handover()

    async def slow(term):
        await term.wait_handover()
        await asyncio.sleep(0.5)

    election = client.election("slow")
    async with share_lifespan(client.share("s", ["a"]), work)(None):
        async with leader_lifespan(election, slow)(None):
            await asyncio.to_thread(until, lambda: started and election.is_leader)
        assert started == ["a"]
        await asyncio.to_thread(until, lambda: len(started) == 2)


async def test_an_invalid_list_fails_the_start_of_a_lifespan(client):
    async def work(key, term): ...

    with pytest.raises(InvalidInput, match="type int"):
        async with share_lifespan(client.share("s", lambda: [1]), work)(None):
            pass


def test_djangos_connections_are_closed_in_each_thread(url, monkeypatch):
    used = set()
    closed = set()
    connections = SimpleNamespace(close_all=lambda: closed.add(threading.current_thread()))
    monkeypatch.setitem(sys.modules, "django.db", SimpleNamespace(connections=connections))
    monkeypatch.setitem(
        sys.modules, "django.conf", SimpleNamespace(settings=SimpleNamespace(configured=True))
    )

    def use(*_):
        used.add(threading.current_thread())
        return ["a"]

    with working(url, use, use):
        until(lambda: len(used) >= 2)
    until(lambda: closed == used)


@pytest.mark.parametrize(
    ("name", "keys", "message"),
    [
        ("a/b", [], "name.*slash"),
        ("s", "tenant", "keys.*is a str"),
        ("s", None, "keys.*NoneType"),
        ("s", [1], r"keys.*type int.*str\(\)"),
        ("s", [""], "keys.*0 bytes"),
        ("s", ["k" * 257], "keys.*257 bytes"),
        ("s", [str(object())], "memory address"),
        ("s", iter(os.getcwd, None), "more than 2000 keys"),
    ],
)
def test_invalid_arguments_are_rejected_immediately(url, name, keys, message):
    with pytest.raises(InvalidInput, match=message):
        incumbent.Client(url).share(name, keys)


def test_invalid_functions_are_rejected_before_any_work(client):
    async def work_async(key, term): ...

    with pytest.raises(InvalidInput, match=r"work\(key, term\)"):
        client.share("s", KEYS).run(lambda term: None)
    with pytest.raises(InvalidInput, match="run_async"):
        client.share("s", KEYS).run(work_async)
    with pytest.raises(InvalidInput, match="not an `async def`"):
        asyncio.run(client.share("s", KEYS).run_async(idle))
    with pytest.raises(InvalidInput, match="keys.*coroutine"):
        client.share("s", lambda: work_async(1, 2)).run(idle)
    with pytest.raises(InvalidInput, match="more than 2000 keys"):
        client.share("s", lambda: map(str, range(2001))).run(idle)


def test_kubernetes_has_a_lower_limit():
    assert (keys_max("kubernetes://default"), keys_max("redis://db")) == (200, 2000)


def test_a_key_from_an_enumeration_is_its_value_and_a_share_can_be_pickled(client):
    class Region(str, Enum):  # noqa: UP042
        EU = "eu"

    share = pickle.loads(pickle.dumps(client.share("s", [Region.EU])))
    assert share.inner._group_of(Region.EU) == "share/s/eu"


@pytest.mark.parametrize("name", ["tenants", "share/tenants"])
def test_an_access_rule_for_a_share_covers_its_keys(name):
    rule = AccessRule(election=name)
    assert rules_for("share/tenants/a/b", [rule]) == rules_for("share/tenants", [rule]) == [rule]
    assert not rules_for("share/others/tenants", [rule])
