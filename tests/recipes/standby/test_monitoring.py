"""Operators see a standby's in-sync set, and why it accepts no commands."""

import asyncio
import json

import pytest

from incumbent.cli import main
from incumbent.server.recipes import pages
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
        found = await status_with(command, in_sync="a", missing="b")
        assert found["blocked"]
        assert not found["degraded"]
        assert (await command("remove", "b"))[0] != 0
        replicas.start("c")
        assert not (await status_with(command, in_sync="ac"))["degraded"]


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
