"""Operators see a standby's in-sync set, and why it accepts no commands."""

import asyncio
import json
from dataclasses import replace
from unittest.mock import AsyncMock

import pytest

from incumbent.cli import main
from incumbent.dashboard.documents import read_page
from incumbent.engines.api import Cell, Entry, Roster
from incumbent.recipes.log.insync import encode_set
from incumbent.recipes.standby.cell import CELL, StandbyCell
from incumbent.recipes.standby.status import REJOIN_S, AbsentReplicas, read_standby_status
from incumbent.server.recipes import pages
from tests.cli import operating
from tests.recipes.standby.replicas import steady


@pytest.fixture
def command(tmp_path, capsys):
    async def run(verb, *words):
        code = await asyncio.to_thread(main, [verb, f"local://{tmp_path}/engine", "standby/total", *words])
        printed = capsys.readouterr()
        return code, printed.out + printed.err

    return run


async def status_with(command, *, in_sync, missing=""):
    """The standby's part of `status --json`, once it lists these replicas."""
    async with asyncio.timeout(20):
        while True:
            code, text = await command("status", "--json")
            found = json.loads(text)["standby"]
            if (found["in_sync"], found["missing"]) == (sorted(in_sync), sorted(missing)):
                assert code == bool(found["blocked"])
                return found
            await asyncio.sleep(0.02)


@pytest.mark.slow
@pytest.mark.parametrize(("names", "minimum", "lost"), [("abc", 2, "a"), ("abc", 2, "c"), ("ab", 1, "a")])
async def test_losing_the_spare_replica_is_degraded(tmp_path, command, names, minimum, lost):
    others = names.replace(lost, "")
    async with steady(tmp_path, "", minimum=minimum) as replicas:
        await replicas.start_in_order(names)
        assert not (await status_with(command, in_sync=names))["degraded"]
        await replicas.stop(lost)
        found = await status_with(command, in_sync=others, missing=lost)
        assert not found["blocked"]
        assert f": {lost})" in found["degraded"]
        assert found["degraded"] in (await command("status"))[1]
        replicas.start(lost)
        assert not (await status_with(command, in_sync=names))["degraded"]


@pytest.mark.slow
async def test_a_replica_is_missing_until_it_is_removed(tmp_path, command, caplog):
    async with steady(tmp_path, "", minimum=1) as replicas:
        await replicas.start_in_order("abc")
        await status_with(command, in_sync="abc")
        assert (await command("remove", "c"))[0] != 0
        await replicas.stop("c")
        assert not (await status_with(command, in_sync="ab", missing="c"))["degraded"]
        await replicas.stop("b")
        await replicas.in_sync("a")
        assert (await status_with(command, in_sync="a", missing="bc"))["degraded"]
        await command("remove", "some-host")
        assert "has no node some-host" in caplog.text
        for name in "bc":
            assert (await command("remove", name))[0] == 0
        assert not (await status_with(command, in_sync="a"))["degraded"]


@pytest.mark.slow
async def test_a_standby_that_never_had_a_spare_is_not_degraded(tmp_path, command):
    async with steady(tmp_path, "", minimum=2) as replicas:
        await replicas.start_in_order("ab")
        assert not (await status_with(command, in_sync="ab"))["degraded"]
        await replicas.stop("b")
        await replicas.in_sync("a")
        found = await status_with(command, in_sync="a", missing="b")
        assert found["blocked"]
        assert not found["degraded"]
        assert (await command("remove", "b"))[0] != 0
        replicas.start("c")
        assert not (await status_with(command, in_sync="ac"))["degraded"]


@pytest.mark.slow
async def test_an_idle_standby_whose_followers_sessions_have_ended_is_not_writable(tmp_path, command):
    async with steady(tmp_path, "", minimum=2) as replicas:
        await replicas.start_in_order("abc")
        await status_with(command, in_sync="abc")
        active, endpoints = replicas.standbys["a"], pages(replicas.standbys["a"])
        may_rejoin = asyncio.Event()
        for name in "bc":
            keep_out_of_queue(replicas.standbys[name], may_rejoin)
        await replicas.until(lambda: active.status().in_sync == 1)
        assert set(active._known.in_sync) == set("abc")
        assert (await asyncio.to_thread(endpoints["/readyz"], ""))[0] == 503
        assert "incumbent_standby_in_sync 1\n" in (await asyncio.to_thread(endpoints["/metrics"], ""))[2]
        code, text = await command("status")
        assert (code, "in sync: a; a commit needs 2" in text, "writes are blocked" in text) == (1, True, True)
        assert "writes are blocked" in await operating.command("list", f"local://{tmp_path}/engine")
        assert (await read_page(active._context, "standby/total", (), (), None)).row.label == "Writes blocked"
        may_rejoin.set()
        await status_with(command, in_sync="abc")
        await replicas.until(lambda: (active.status().problem, active.status().in_sync) == ("", 3))


def keep_out_of_queue(follower, may_rejoin):
    """Its member is gone and its connection to the leader stays open, as after the loss of its host."""
    campaign = follower._campaign

    async def delayed():
        await may_rejoin.wait()
        await campaign()

    follower._campaign = delayed
    follower._preference = replace(follower._preference, priority=-1)  # so it leaves, to join again


@pytest.mark.slow
async def test_a_replica_that_only_rejoins_the_queue_still_counts():
    cell = StandbyCell(minimum=2, in_sync={"a": "1", "b": "2"})
    one, both = (Roster(0, tuple(Entry(n, 1, n.encode(), True) for n in names), 1) for names in ("a", "ab"))
    absent = AbsentReplicas("a")
    absent.saw(one, cell.in_sync, 0)
    assert absent.running(cell.in_sync, REJOIN_S / 2) == ["a", "b"]
    absent.saw(one, cell.in_sync, REJOIN_S / 2)
    assert absent.running(cell.in_sync, REJOIN_S) == ["a"]
    absent.saw(both, cell.in_sync, REJOIN_S)
    assert absent.running(cell.in_sync, 2 * REJOIN_S) == ["a", "b"]

    engine = AsyncMock()
    engine.roster.side_effect = [one, both]
    engine.read_cell.side_effect = lambda _, name: Cell(encode_set(cell) if name == CELL else None, 1)
    assert not (await read_standby_status(engine, "standby/total")).blocked


@pytest.mark.slow
async def test_status_why_and_endpoints_report_blocked_writes(tmp_path, command):
    async with steady(tmp_path, "ab", minimum=2) as replicas:
        assert await replicas.send(b"1") == 1
        await replicas.in_sync("a", "b")
        assert (await status_with(command, in_sync="ab"))["minimum"] == 2
        assert (await command("status"))[1].splitlines()[-1] == "in sync: a, b; a commit needs 2"
        endpoints = pages(replicas.standbys[replicas.active])
        assert (await asyncio.to_thread(endpoints["/readyz"], ""))[0] == 200
        assert "incumbent_standby_in_sync 2\n" in (await asyncio.to_thread(endpoints["/metrics"], ""))[2]
        await replicas.stop_all()
    assert (await asyncio.to_thread(endpoints["/readyz"], ""))[0] == 503
    assert (await command("status"))[0] == 1
    assert "start a or b with its data" in (await command("why"))[1]
