"""`incumbent drain --all` takes a host out of service, and never reports that its work has stopped unless it has."""

import asyncio
import json
from contextlib import AsyncExitStack
from dataclasses import replace

import pytest

import incumbent
from incumbent.cli.elections import host_drain
from incumbent.cli.elections.drains import drain_host, drain_one
from incumbent.cli.options import URL_VARIABLE
from incumbent.contrib.running_jobs import RunningJobs
from incumbent.engines.api import CellWrite
from incumbent.engines.inputs import LimitExceeded
from incumbent.engines.local.engine import LocalEngine
from incumbent.errors import EngineUnavailable, NotAllowed
from incumbent.leadership.state import control as controls
from incumbent.leadership.state.control import CONTROL_CELL, DRAINED_MAX, Control
from incumbent.recipes import Lock, Schedule, Semaphore, Share
from incumbent.recipes.standby.known_replicas import remember_replicas
from tests.cli import situations as given
from tests.cli.operating import command
from tests.cli.situations import forever, silent_member, until_queued
from tests.recipes.standby.replicas import steady
from tests.releases.processes import background, until

pytestmark = pytest.mark.slow

WEB = "web-1-0123abcd"
"""The default name of a process on the host `web`."""
DB = "db-1-0123abcd"


@pytest.fixture
def url(tmp_path, monkeypatch):
    monkeypatch.setenv(URL_VARIABLE, f"local://{tmp_path}/engine")
    monkeypatch.setattr(host_drain, "POLL_S", 0.02)
    return f"local://{tmp_path}/engine"


@pytest.fixture
async def cluster(url):
    async with incumbent.connect(url, ttl=60, guardian=False) as connected:
        yield connected


async def drain(*words, host="web", wait=30, code=0):
    result = json.loads(await command("drain", "--all", host, "--wait", wait, "--json", *words, code=code))
    assert result["ok"] is result["stopped"] is (code == 0)
    assert any("names that are created later" in line for line in result["lines"])
    assert ("and leads nothing" in result["lines"][0]) is (code == 0)
    return result


def reasons(result):
    return {one["election"]: one["reason"] for one in result["remaining"]}


def text(result):
    return "\n".join(result["lines"])


async def drained(cluster, name):
    return (await cluster.election(name).operations.control()).drained


async def led_once(cluster, *names, candidate=WEB):
    for name in names:
        async with cluster.election(name, candidate=candidate).campaign():
            pass


async def write_control(cluster, name, value):
    await cluster.engine.write_cells(name, [CellWrite(CONTROL_CELL, value, 0)], None)


def fail_writes(monkeypatch, errors):
    write_cells = LocalEngine.write_cells

    async def failing(self, group, *arguments):
        if group in errors:
            raise errors[group]
        return await write_cells(self, group, *arguments)

    monkeypatch.setattr(LocalEngine, "write_cells", failing)


async def test_a_host_leaves_elections_schedules_and_shares_and_returns(cluster, caplog):
    running = set()

    async def work(name, term):
        running.add(name)
        try:
            while not term.handover_requested:
                await asyncio.sleep(0.01)
        finally:
            running.remove(name)

    await led_once(cluster, "elsewhere", candidate=DB)
    async with (
        background(cluster.election("orders", candidate=WEB).run(lambda term: work("orders", term))),
        background(
            Schedule(cluster, "report", every=0.1, candidate=WEB).run(lambda _, term: work("report", term))
        ),
        background(Share(cluster, "feeds", ["a"], candidate=WEB).run(work)),
    ):
        await until(lambda: len(running) == 3)
        caplog.clear()
        result = await drain()
        assert not running
        assert result["changed"] == ["elsewhere", "orders", "schedule/report", "share/feeds"]
        assert "no candidate or host" not in caplog.text
        assert await drained(cluster, "elsewhere") == ("web",)
        assert "no longer drained in 4 " in await command("undrain", "--all", "web")
        await until(lambda: len(running) == 3)
        await drain()  # so that the work ends before its grace period


async def test_a_repeated_drain_succeeds_after_the_processes_have_exited(cluster):
    async with background(Share(cluster, "feeds", [], candidate=WEB).run(forever)):  # a share has no history
        await until_queued(cluster, "share/feeds", 1)
        await drain()
    await drain()


async def test_a_host_between_two_runs_is_known_from_the_history(cluster, url):
    await led_once(cluster, "cron")
    assert (await drain(url))["changed"] == ["cron"]


async def test_a_misspelt_host_fails_also_the_second_time(cluster):
    async with cluster.election("orders", candidate=WEB).campaign():
        for _ in range(2):
            assert "Known names: web." in text(await drain(host="wbe", code=1))
        assert "don't switch it off" in await command("drain", "--all", "wbe")


async def test_one_process_is_not_a_host(cluster):
    await led_once(cluster, "orders")
    assert "only one process" in text(await drain(host=WEB, code=1))
    await drain()
    assert "undrain web" in await command("undrain", "--all", WEB, code=1)


async def test_candidates_with_their_own_names_are_named(cluster):
    await led_once(cluster, "orders")
    async with cluster.election("billing", candidate="webhooks").campaign():
        assert "don't show their hosts: webhooks." in text(await drain())
    async with cluster.election("billing", candidate="web:8080").campaign():
        assert reasons(await drain(wait=0.01, code=1)) == {"billing": "similar_name"}


async def test_work_that_continues_is_named_with_its_reason(cluster, url):
    async with (
        incumbent.connect(url, ttl=60, guardian=False) as other,
        cluster.election("paused", candidate=WEB).campaign(),
        silent_member(cluster, "frozen", WEB),
        Lock(cluster, "held", holder=WEB).hold(),
        Semaphore(cluster, "uploads", 1, holder=WEB).hold(),
        Lock(other, "awaited", holder=DB).hold(),
        silent_member(cluster, "lock/awaited", WEB),
    ):
        await cluster.election("paused").operations.pause()
        result = await drain(wait=0.1, code=2)
        assert reasons(result) == {
            "paused": "paused",
            "frozen": "working",
            "lock/held": "holds_lock",
            "semaphore/uploads/0": "holds_lock",
            "lock/awaited": "awaits_lock",
        }
        assert all(name in text(result) for name in reasons(result))
        assert result["changed"] == ["frozen", "paused"]
        assert "--wait SECONDS" in await command("drain", "--all", "web", "--timeout", 1)


async def test_a_pause_is_reported_without_advice_to_wait(cluster):
    election = cluster.election("orders", candidate=WEB)
    async with election.campaign():
        await election.operations.pause()
        assert "--wait" not in text(await drain(wait=0.01, code=2))
        report = await drain_one(election, "web", 0.05)
    assert (report.ok, report.is_stopped, report.may_stop_soon) == (True, False, False)
    assert "because the election is paused" in report.lines[0]


@pytest.mark.long
async def test_work_that_outlasts_its_term_is_stuck(cluster):
    async with given.stuck(cluster):
        assert reasons(await drain(host="node-a", wait=0.01, code=2)) == {"orders": "stuck"}


@pytest.mark.parametrize("prefix", ["", "ord"])
async def test_the_jobs_of_a_former_scheduler_count_as_work(cluster, prefix):
    jobs = ["export"]
    group = "semaphore/orders/running-jobs"
    async with silent_member(cluster, group, DB):
        async with cluster.election("orders", candidate=WEB).campaign() as term:
            await RunningJobs("orders", lambda: jobs, None).on_term_ended(cluster, term, 0)
        await until_queued(cluster, group, 2)
        assert reasons(await drain("--prefix", prefix, wait=0.01, code=2)) == {group: "stuck"}
        jobs.clear()
        await drain("--prefix", prefix)


async def test_another_librarys_candidate_fails_even_while_it_waits(cluster, monkeypatch):
    roster = LocalEngine.roster

    async def with_foreign(self, group):
        found = await roster(self, group)
        members = (replace(one, ours=one.value != b"web") for one in found.members)
        return replace(found, members=tuple(members))

    monkeypatch.setattr(LocalEngine, "roster", with_foreign)
    async with given.led(cluster), silent_member(cluster, "orders", "web"):
        assert reasons(await drain(wait=0.01, code=1)) == {"orders": "foreign"}


async def test_an_engine_that_has_lost_leases_proves_nothing(cluster, monkeypatch):
    roster = LocalEngine.roster

    async def waiting(self, group):
        return replace(await roster(self, group), wait_s=30)

    await led_once(cluster, "orders")
    monkeypatch.setattr(LocalEngine, "roster", waiting)
    assert reasons(await drain(wait=0.01, code=2)) == {"orders": "engine_waits"}


async def test_a_name_that_appears_during_the_wait_is_drained_too(cluster):
    async with AsyncExitStack() as later:
        async with Lock(cluster, "held", holder=WEB).hold():
            await led_once(cluster, "orders")
            draining = asyncio.create_task(drain_host(cluster, "web", prefix="", timeout_s=30))
            await until(lambda: drained(cluster, "orders"))
            await later.enter_async_context(silent_member(cluster, "new", WEB))
        await until(lambda: draining.done() or drained(cluster, "new"))
        assert not draining.done()
    report = await draining
    assert (report.is_stopped, report.changed) == (True, ("new", "orders"))


async def test_a_drain_that_is_removed_during_the_wait_fails(cluster):
    await led_once(cluster, "orders")
    async with Lock(cluster, "held", holder=WEB).hold():
        draining = asyncio.create_task(drain_host(cluster, "web", prefix="", timeout_s=30))
        await until(lambda: drained(cluster, "orders"))
        await cluster.election("orders").operations.undrain("web")
    report = await draining
    assert (report.ok, report.is_stopped, await drained(cluster, "orders")) == (False, False, ())


async def test_groups_that_reject_the_drain_do_not_stop_the_others(cluster, monkeypatch):
    await led_once(cluster, "damaged", "forbidden", "full", "over-quota", "orders")
    await write_control(cluster, "damaged", b"?")
    await write_control(
        cluster, "full", controls.encode(Control(drained=tuple(map(str, range(DRAINED_MAX)))))
    )
    fail_writes(
        monkeypatch, {"forbidden": NotAllowed("no permission"), "over-quota": LimitExceeded("too many")}
    )
    result = await drain(code=1)
    assert (result["changed"], list(result["failed"])) == (
        ["orders"],
        ["damaged", "forbidden", "full", "over-quota"],
    )
    assert "It failed for forbidden: NotAllowed: no permission." in await command(
        "drain", "--all", "web", code=1
    )
    assert "It failed for damaged" in await command("undrain", "--all", "web", code=1)
    assert await drained(cluster, "orders") == ()


async def test_an_outage_halfway_is_an_unknown_outcome(cluster, monkeypatch):
    await led_once(cluster, "billing", "orders")
    errors = {"orders": EngineUnavailable("the connection was lost")}
    fail_writes(monkeypatch, errors)
    assert "unknown whether" in text(await drain("--timeout", 0.5, code=2))
    errors.clear()
    await drain()
    errors["orders"] = EngineUnavailable("the connection was lost")
    assert "may still be drained" in await command("undrain", "--all", "web", "--timeout", 0.5, code=2)


@pytest.mark.parametrize("situation", [given.cache, given.ring])
async def test_a_node_of_a_data_system_is_named_and_not_drained(cluster, situation):
    async with situation(cluster):
        result = await drain(host="node-a", wait=0.01, code=1)
        assert (reasons(result), await drained(cluster, "orders")) == ({"orders": "data_node"}, ())
    await drain(host="node-a")


async def test_a_node_of_partitions_counts_while_it_is_not_in_the_queue(cluster):
    await cluster.engine.write_cells("logs", [CellWrite("partitions", b"{}", 0)], None)
    async with silent_member(cluster, "membership/logs", "web"):
        assert reasons(await drain(wait=0.01, code=1)) == {"logs": "data_node"}


async def test_a_replica_that_is_not_in_the_queue_is_named(cluster):
    await remember_replicas(cluster.engine, "standby/total", ["web"])
    assert "may be catching up in: standby/total." in text(await drain())


@pytest.mark.long
async def test_a_running_replica_of_a_standby_fails(url, tmp_path):
    async with steady(tmp_path, "a") as replicas:
        await replicas.in_sync("a")
        assert reasons(await drain(url, host="a", wait=0.01, code=1)) == {"standby/total": "data_node"}


async def test_a_share_without_workers_is_drained(cluster):
    await led_once(cluster, "orders")
    await cluster.engine.write_cells("share/feeds/a", [CellWrite("checkpoint", b"1", 0)], None)
    assert (await drain())["changed"] == ["orders", "share/feeds"]


async def test_a_prefix_limits_both_commands(cluster):
    await led_once(cluster, "eu/orders", "us/orders")
    result = await drain("--prefix", "eu/")
    assert (result["changed"], "names that don't start with eu/" in text(result)) == (["eu/orders"], True)
    await drain()
    await command("undrain", "--all", "web", "--prefix", "us/")
    assert (await drained(cluster, "eu/orders"), await drained(cluster, "us/orders")) == (("web",), ())


async def test_undrain_creates_no_settings_and_reports_what_it_leaves(cluster):
    await led_once(cluster, "orders")
    assert "web is not drained in any" in await command("undrain", "--all", "web")
    assert (await cluster.engine.read_cell("orders", CONTROL_CELL)).version == 0
    await drain()
    assert "Still drained: web." in await command("undrain", "--all", "wbe", code=1)
    await cluster.election("standby/total").operations.drain("web")
    assert "need their own undrain: standby/total." in await command("undrain", "--all", "web")


@pytest.mark.parametrize("verb", ["drain", "undrain"])
async def test_both_forms_accept_a_url_and_cannot_be_mixed(cluster, url, verb, monkeypatch):
    await led_once(cluster, "orders")
    for words in (["orders", "web"], ["orders", "--json", "web"], [url, "--json", "orders", "web"]):
        await command(verb, *words)
    assert "can't be combined" in await command(verb, url, "orders", "--all", "web", code=2)
    assert "needs --all" in await command(verb, "orders", "web", "--prefix", "o", code=2)
    assert "is missing" in await command(verb, "orders", code=2)
    assert "has 0 bytes" in await command(verb, "--all", "", code=2)
    await command(verb, "orders", "--all", "web", code=2)
    monkeypatch.delenv(URL_VARIABLE)
    await command(verb, url, "--all", "web")
    assert "URL" in await command(verb, "--all", "web", code=2)
