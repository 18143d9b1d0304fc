"""Copies of directories, new and unreachable nodes, dumps that raise, and what operators are told."""

import asyncio
import shutil
import sys
from contextlib import AsyncExitStack, aclosing

import pytest

from incumbent.errors import InvalidInput
from incumbent.net import listener
from incumbent.recipes.standby import StandbyClient, rejections, skipped, turns
from incumbent.recipes.standby import client as clients
from incumbent.recipes.standby.status import read_standby_status
from tests.examples import ROOT
from tests.leadership.lab import cut, mend
from tests.net.certificates import Authority
from tests.net.ports import free_port
from tests.recipes.standby.replicas import Total, kill, running, steady
from tests.recipes.standby.test_changed_code import confirmed
from tests.recipes.standby.test_faults import OnStranger
from tests.recipes.standby.test_sharded import Nodes

pytestmark = pytest.mark.slow


async def lead_from_a_copy(replicas):
    """Leave `a` as the leader with a total of 5. The others are stopped, and have 1005."""
    path = replicas.path
    await replicas.start_in_order("abc")
    await replicas.send(b"5")
    await confirmed(replicas)
    shutil.copytree(path / "a", path / "copy")
    await replicas.send(b"1000")
    await confirmed(replicas)
    await replicas.stop_all()
    for name in "bc":  # as after a crash, so that only their journals show what was committed
        (path / name / "stop.snapshot").unlink(missing_ok=True)
    shutil.rmtree(path / "a")
    shutil.move(path / "copy", path / "a")
    replicas.start("a", patience=0.2)
    await replicas.until(lambda: replicas.active == "a")


async def test_intact_replicas_win_against_a_leader_that_started_from_a_copy(tmp_path, monkeypatch):
    """P60."""
    monkeypatch.setattr(rejections, "CONFIRM_S", 0.05)
    async with steady(tmp_path, "", minimum=2) as replicas:
        await lead_from_a_copy(replicas)
        sent = asyncio.create_task(replicas.send(b"1"))
        await replicas.in_sync("a")
        for name in "bc":
            replicas.start(name)
        assert await sent == 1006
        await replicas.until(lambda: all(one.total == 1006 for one in replicas.machines.values()))
        assert not list(tmp_path.glob("[bc]/aside-*"))


@pytest.mark.parametrize(("forced", "total", "aside"), [("a", 6, "bc"), ("b", 1005, "ac")])
async def test_copy_that_has_served_alone_waits_for_an_operator(
    tmp_path, monkeypatch, caplog, forced, total, aside
):
    """P69."""
    monkeypatch.setattr(rejections, "CONFIRM_S", 0.05)
    async with steady(tmp_path, "") as replicas:
        await lead_from_a_copy(replicas)
        assert await replicas.send(b"1") == 6
        for name in "bc":
            replicas.start(name)
        await replicas.until(lambda: "a lost records" in caplog.text and replicas.active is None)
        assert "a copy of its directory" in caplog.text
        await replicas.stop(forced)
        replicas.start(forced, force=True)
        assert await replicas.send(b"0") == total
        await replicas.in_sync(*"abc")
        assert sorted(path.parent.name for path in tmp_path.glob("*/aside-*")) == list(aside)


@pytest.mark.parametrize("restarts", [0, 1])
async def test_copy_that_has_served_for_several_snapshots_replaces_no_journal(
    tmp_path, monkeypatch, caplog, restarts
):
    """P69. The others would be sent a snapshot, and not told to cut anything."""
    monkeypatch.setattr(rejections, "CONFIRM_S", 0.05)
    async with steady(tmp_path, "", snapshot_every=30) as replicas:
        await lead_from_a_copy(replicas)
        while replicas.standbys["a"]._state.log.start < 60:
            await replicas.send(b"0")
        for _ in range(restarts):
            await replicas.stop("a")
            replicas.start("a")
            assert await replicas.send(b"0") == 5
        for name in "bc":
            replicas.start(name)
        await replicas.until(lambda: "a lost records" in caplog.text and replicas.active is None)
        await replicas.stop("b")
        replicas.start("b", force=True)
        assert await replicas.send(b"0") == 1005


async def test_copy_that_led_without_a_commit_discredits_no_later_leader(tmp_path, monkeypatch, caplog):
    monkeypatch.setattr(rejections, "CONFIRM_S", 0.05)
    async with steady(tmp_path, "", minimum=2, snapshot_every=30) as replicas:
        await lead_from_a_copy(replicas)
        await replicas.stop("a")
        shutil.rmtree(tmp_path / "a")
        for name in "ab":
            replicas.start(name, patience=0.2)
        await replicas.until(lambda: replicas.active == "b")
        while replicas.standbys["b"]._state.log.start < 60:
            await replicas.send(b"0")
        replicas.start("c")
        await replicas.until(lambda: replicas.standbys["c"].status().committed >= 60)
        assert await replicas.send(b"1") == 1006
        assert "compare their logs" not in caplog.text


@pytest.mark.parametrize("secured", [False, True])
async def test_client_and_subscriber_follow_a_group_whose_replicas_were_all_replaced(tmp_path, secured):
    tls = Authority(tmp_path / "ca").issue("node.total.incumbent") if secured else None
    async with (
        steady(tmp_path, "a", tls=tls) as replicas,
        StandbyClient("total", [replicas.addresses["a"]], tls=tls) as client,
        aclosing(client.outputs()) as outputs,
        asyncio.timeout(40),
    ):
        for total, (old, new) in enumerate(("ab", "bc"), 1):
            assert await client.send(b"1") == ((await anext(outputs)).data,) == (b"%d" % total,)
            await replicas.start_in_order(new)
            await replicas.stop(old)
        assert await client.send(b"1") == (b"3",)
        async with aclosing(client.outputs(2)) as later:
            assert (await anext(later)).data == (await anext(outputs)).data == b"3"


async def test_client_checks_the_certificate_at_a_learned_address(tmp_path, caplog):
    authority = Authority(tmp_path / "ca")
    async with steady(tmp_path, "", node_names=["*"]) as replicas:
        for name in "ab":
            replicas.start(name, tls=authority.issue(name, f"{name}.test"))
            await replicas.in_sync(*replicas.tasks)
        options = {"tls": authority.issue("client"), "node_names": ["a.test"]}
        async with StandbyClient("total", [replicas.addresses["a"]], **options) as client:
            await client.send(b"1")
            await replicas.stop("a")
            await replicas.until(lambda: "b.test is not a node certificate" in caplog.text)
            assert client.active is None


async def test_client_that_finds_no_leader_warns_once(caplog, monkeypatch):
    monkeypatch.setattr(clients, "SEARCH_S", 1 / 64)
    monkeypatch.setattr(clients, "NO_LEADER_S", 1 / 16)
    address = f"127.0.0.1:{free_port()}"
    async with StandbyClient("total", [address]), asyncio.timeout(20):
        while not caplog.text:
            await asyncio.sleep(0.01)
        await asyncio.sleep(0.3)
    assert caplog.text.count(f"no active replica found at {address}") == 1


@pytest.mark.parametrize("leads_to", ["nothing", "the leader"])
async def test_shard_does_not_return_to_a_preferred_node_that_is_unreachable(tmp_path, caplog, leads_to):
    async with steady(tmp_path, "b", kind=Nodes, shards=1) as nodes, nodes.client(shards=1) as client:
        await nodes.leading(b=1)
        epoch = nodes.standbys["b"]._shards[0]._known.epoch
        nodes.start("a", address=nodes.addresses["c" if leads_to == "nothing" else "b"])
        await nodes.leading(a=0, b=1)
        await asyncio.sleep(2)  # twice the delay of a preemption
        assert await client.send("x", b"1") == (b"1",)
        assert nodes.standbys["b"]._shards[0]._known.epoch == epoch
        assert caplog.text.count("cannot connect to a at") == 1
        await nodes.stop("a")
        nodes.start("a")
        await nodes.leading(a=1, b=0)


async def test_node_without_spare_descriptors_rejects_clients_and_accepts_followers(
    tmp_path, monkeypatch, caplog
):
    async with steady(tmp_path, "a") as replicas, replicas.client() as first:
        await first.send(b"1")
        with monkeypatch.context() as patch:
            patch.setattr(listener, "descriptors_max", lambda: 4)
            with pytest.raises(InvalidInput, match="too many clients for this node's limit of 4 open files"):
                async with StandbyClient("total", [replicas.addresses["a"]]) as second:
                    await second.send(b"1")
            await replicas.start_in_order("b")
            await replicas.until(lambda: replicas.standbys["b"]._state.is_reachable)
            assert await first.send(b"1") == (b"2",)
        assert await replicas.send(b"1") == 3


class Undumpable(Total):
    def dump(self):
        if self.total >= 1000:
            raise OverflowError("too large")
        return super().dump()


@pytest.mark.parametrize("quick_ttls", [0, 1], ids=["followers dump", "all dump"])
async def test_dump_that_raises_is_reported_and_stops_no_shard(tmp_path, monkeypatch, caplog, quick_ttls):
    monkeypatch.setattr(turns, "QUICK_DUMP_TTLS", quick_ttls)
    options = {"minimum": 2, "shards": 3, "snapshot_every": 10, "machine": Undumpable}
    async with steady(tmp_path, kind=Nodes, **options) as nodes, nodes.client(shards=3) as client:
        await nodes.leading(a=1, b=1, c=1)
        total = 0
        async with asyncio.timeout(30):
            while sum(one.status().failed_dumps > 1 for one in nodes.standbys.values()) < 2:
                total += 1000
                assert await client.send("x", b"1000") == (b"%d" % total,)
        assert "OverflowError: too large" in caplog.text
        await nodes.until(lambda: not any(one.status().unapplied for one in nodes.standbys.values()))
        await nodes.stop_all()
        for name in "abc":
            nodes.start(name, machine=Total)
        assert await client.send("x", b"0") == (b"%d" % total,)


async def test_dump_that_keeps_raising_stops_the_replica_at_the_limit_of_its_log(tmp_path, monkeypatch):
    monkeypatch.setattr(skipped, "SKIPPED_RECORDS_MAX", 20)
    async with steady(tmp_path, "", snapshot_every=10) as replicas, replicas.client() as client:
        await replicas.start_in_order("a", Undumpable)
        sending = asyncio.gather(*(client.send(b"1000") for _ in range(40)), return_exceptions=True)
        with pytest.raises(OverflowError):
            await asyncio.wait_for(replicas.tasks.pop("a"), 20)
        assert replicas.standbys["a"]._state.failed_dumps == 2
    await sending


async def test_follower_without_its_engine_is_not_ready(tmp_path):
    async with running(tmp_path, "", kind=OnStranger) as replicas:
        await replicas.start_in_order("ab")
        cut(replicas.engines["b"])
        await replicas.until(lambda: "cannot reach the engine" in replicas.standbys["b"].status().problem)
        mend(replicas.engines["b"])
        await replicas.until(lambda: not replicas.standbys["b"].status().problem)


async def test_advice_for_a_shard_is_an_argument_that_a_node_accepts(tmp_path):
    async with steady(tmp_path, "a", kind=Nodes, shards=2) as nodes, nodes.connect("operator") as cluster:
        await nodes.leading(a=2)
        await nodes.stop("a")
        status = await read_standby_status(cluster.engine, "standby/total/1-of-2")
        assert status.blocked.endswith("restart it once with force=[1]")


LIMITED = """
import asyncio, pathlib, resource, sys
from tests.recipes.standby.replicas import Steady

resource.setrlimit(resource.RLIMIT_NOFILE, (128, 128))
replicas = Steady(pathlib.Path(sys.argv[1]), snapshot_every=10)
replicas.addresses["a"] = sys.argv[2]

async def main():
    replicas.start("a")
    await replicas.tasks["a"]

asyncio.run(main())
"""


@pytest.mark.linux
async def test_more_clients_than_descriptors_leave_room_for_snapshots_and_a_follower(tmp_path, caplog):
    async with steady(tmp_path, "") as replicas, AsyncExitStack() as stack, asyncio.timeout(50):
        address = replicas.addresses["a"]
        process = await asyncio.create_subprocess_exec(
            sys.executable, "-c", LIMITED, tmp_path, address, cwd=ROOT
        )
        stack.push_async_callback(kill, process)
        first = await stack.enter_async_context(StandbyClient("total", [address]))
        await first.send(b"0")
        for _ in range(150):
            await stack.enter_async_context(StandbyClient("total", [address]))
        await replicas.until(lambda: "limit of 128 open files" in caplog.text)
        replicas.start("b")
        for total in range(1, 40):
            assert await first.send(b"1") == (b"%d" % total,)
        await replicas.until(lambda: replicas.machines["b"].total == 39)
        assert process.returncode is None
