"""Code that gives other outputs than the acknowledged ones does not serve, and harms no other replica."""

import asyncio
import json
import os
import shutil
import sys
import types
import zlib

import pytest

from incumbent.cli import main
from incumbent.errors import StateDiverged
from incumbent.recipes.log.journal import Journal
from incumbent.recipes.standby import active, divergence, rejections, skipped
from incumbent.recipes.standby.cell import StandbyCell
from incumbent.recipes.standby.digests import CHECKSUM
from incumbent.recipes.standby.frames import Subscribes
from incumbent.recipes.standby.host import code_checksum
from incumbent.recipes.standby.known_replicas import read_replicas
from incumbent.recipes.standby.replica import ReplicaState
from incumbent.recipes.standby.sequencer import RecordKind, encode_record, number_and_data
from incumbent.recipes.standby.streams import FrameStream
from tests.recipes.standby.replicas import Total, steady
from tests.recipes.standby.test_sharded import Nodes
from tests.recipes.standby.test_standby import Doubling

pytestmark = pytest.mark.slow


class WithFee(Total):
    """Keeps 1 of each amount from 100 on."""

    def apply(self, order, at_ms):
        self.total -= int(order) >= 100
        return super().apply(order, at_ms)


class Random(Total):
    def apply(self, order, at_ms):
        return [*super().apply(order, at_ms), os.urandom(4)]


class RandomBonus(Total):
    def apply(self, order, at_ms):
        self.total += int.from_bytes(os.urandom(8))
        return super().apply(order, at_ms)


class RandomWithPartialLoad(Random):
    def load(self, saved):
        self.total = int(saved) or self.total


@pytest.fixture(autouse=True)
def short_waits(monkeypatch):
    monkeypatch.setattr(rejections, "CONFIRM_S", 0.05)
    monkeypatch.setattr(divergence, "COMPARE_S", 0.5)


async def confirmed(replicas):
    """Until every running replica has stored a confirmation of all responses so far."""
    nodes = [replicas.standbys[name] for name in replicas.tasks]
    for shard in zip(*(getattr(node, "_shards", [node]) for node in nodes), strict=True):
        leader = next(one for one in shard if one.is_active)
        await replicas.until(lambda: not leader._server.active._rejections.has_responded)  # noqa: B023
        end = leader._state.log.end
        await replicas.until(lambda: all(one._state.journal.stored >= end for one in shard))  # noqa: B023


async def stops(replicas, name):
    with pytest.raises(StateDiverged, match=r"rules_version.*accept_changed_outputs=True"):
        await asyncio.wait_for(replicas.tasks.pop(name), 20)


def differs(replicas, name):
    return "outputs differ" in replicas.standbys[name].status().problem


@pytest.mark.parametrize("names", ["a", "abc"])
async def test_changed_code_stops_and_the_former_code_continues_from_its_journal(tmp_path, names):
    """P69."""
    async with steady(tmp_path, "", minimum=min(2, len(names))) as replicas:
        await replicas.start_in_order(names)
        await replicas.send(b"100")
        await confirmed(replicas)
        await replicas.stop("a")
        replicas.start("a", WithFee())
        await stops(replicas, "a")
        assert replicas.standbys["a"]._state.journal.head.history
        replicas.start("a")
        await replicas.in_sync(*names)
        await replicas.until(lambda: replicas.machines["a"].total == 100)
        assert await replicas.send(b"1") == 101
        assert not list(tmp_path.glob("*/aside-*"))


async def test_changed_code_that_starts_first_does_not_displace_the_others(tmp_path):
    """P69. As the leader it would drop them from the in-sync set."""
    async with steady(tmp_path, "") as replicas:
        await replicas.start_in_order("ab")
        await replicas.send(b"100")
        await confirmed(replicas)
        await replicas.stop_all()
        replicas.start("a", WithFee(), patience=0.01)
        await stops(replicas, "a")
        assert replicas.standbys["a"]._known.in_sync.get("a") != replicas.standbys["a"]._state.journal.process
        replicas.start("b")
        assert await replicas.send(b"1") == 101


@pytest.mark.parametrize(("machine", "is_right"), [(Total, True), (WithFee, False)])
async def test_leader_publishes_and_confirms_nothing_that_it_has_not_compared(tmp_path, machine, is_right):
    """It was elected before it had applied its predecessor's records."""
    state = await ReplicaState.open(await Journal.open(tmp_path / "a", "total", "a"), machine(), 1000)
    session, sent = b"s" * 16, []
    records = [
        encode_record(RecordKind.SESSION_OPENED, 1, session),
        encode_record(RecordKind.ORDER, 1, session, 1, b"100"),
        encode_record(RecordKind.APPLIED, 0, number=2, data=CHECKSUM.pack(0, zlib.crc32(b"100"), 0)),
    ]
    state.log.append(1, records)
    known = StandbyCell(epoch=2, leader="a", in_sync={"a": state.journal.process})
    leader, subscriber = active.ActiveReplica(state, "a", known, None, 1, 1), FrameStream(lambda *_: None)
    subscriber.send = sent.append
    leader.subscribes(subscriber, Subscribes(0))
    state.commit(4)
    while state._pending:
        await asyncio.sleep(0)
    leader._rejections.record_applied()
    state.journal.close()
    assert [frame.outputs for frame in sent] == [(b"100",)] * is_right
    assert bool(number_and_data(state.log.read(4, 1).payloads[0])[1]) == is_right


async def test_changed_code_takes_no_snapshot_of_its_state(tmp_path, monkeypatch):
    monkeypatch.setattr(rejections, "CONFIRM_S", 600)
    async with steady(tmp_path, "", snapshot_every=20) as replicas, replicas.client() as client:
        await replicas.start_in_order("a")
        await replicas.start_in_order("c", WithFee)
        for _ in range(50):
            await client.send(b"100")
        await stops(replicas, "c")
        assert not list(tmp_path.glob("c/snapshots/*.snapshot"))
        replicas.start("c")
        await replicas.until(lambda: replicas.machines["c"].total == 5000)


@pytest.mark.parametrize("minimum", [1, 2])
async def test_leader_whose_change_only_affects_new_commands_stops_no_follower(tmp_path, minimum):
    async with steady(tmp_path, "", minimum=minimum, snapshot_every=10) as replicas:
        await replicas.start_in_order("a", WithFee)
        await replicas.start_in_order("bc")
        assert await replicas.send(b"100") == 99
        await replicas.until(lambda: differs(replicas, "b") and differs(replicas, "c"))
        await asyncio.sleep(3 * divergence.COMPARE_S)
        for total in range(100, 110):
            assert await replicas.send(b"1") == total
        assert not any(task.done() for task in replicas.tasks.values())
        await replicas.stop("a")
        await asyncio.sleep(2 * divergence.COMPARE_S)
        assert replicas.active is None  # their total is not the acknowledged one
        replicas.start("a", accept_changed_outputs=True)  # the former code
        assert await replicas.send(b"0") == 110  # replayed without the fee
        await replicas.until(lambda: not differs(replicas, "b") and not differs(replicas, "c"))
        assert not list(tmp_path.glob("*/aside-*"))


async def test_follower_that_only_stores_records_stops_at_the_limit_of_its_log(tmp_path, monkeypatch):
    monkeypatch.setattr(skipped, "SKIPPED_RECORDS_MAX", 20)
    async with steady(tmp_path, "", minimum=2) as replicas, replicas.client() as client:
        await replicas.start_in_order("a", WithFee)
        await replicas.start_in_order("b")
        await client.send(b"100")
        await replicas.until(lambda: differs(replicas, "b"))
        await asyncio.gather(*(client.send(b"1") for _ in range(30)))
        await stops(replicas, "b")


async def test_accepted_change_lasts_after_the_option_is_removed(tmp_path):
    async with steady(tmp_path, "", minimum=2) as replicas:
        await replicas.start_in_order("abc")
        await replicas.send(b"100")
        for accepts in (True, False):
            await confirmed(replicas)
            for name in "abc":
                await replicas.stop(name)
                replicas.start(name, WithFee(), accept_changed_outputs=accepts)
                await replicas.until(lambda: replicas.machines[name].total == 99)  # noqa: B023
                await replicas.until(
                    lambda: not any(one.status().problem for one in replicas.standbys.values())
                )
            assert await replicas.send(b"0") == 99
        await replicas.stop("a")
        shutil.rmtree(tmp_path / "a")
        replicas.start("a", WithFee())
        await replicas.send(b"1")
        await replicas.until(lambda: replicas.machines["a"].total == 100)


async def test_random_outputs_survive_snapshots_and_a_restart_once_they_are_accepted(tmp_path):
    async with steady(tmp_path, "", minimum=2, snapshot_every=50) as replicas:
        await replicas.start_in_order("abc", Random)
        await replicas.send(b"1")
        assert await replicas.send(b"1") == 2
        await confirmed(replicas)
        await replicas.stop_all()
        for name in "abc":
            replicas.start(name, Random(), accept_changed_outputs=True)
        for total in range(3, 40):
            assert await replicas.send(b"1") == total
        await replicas.stop(replicas.active)
        assert await replicas.send(b"1") == 40


async def test_code_that_is_not_deterministic_stops_until_that_is_accepted(tmp_path):
    """P69. Its replay gives another total than the acknowledged one."""
    async with steady(tmp_path, "", minimum=1) as replicas:
        replicas.start("a", RandomBonus())
        await replicas.send(b"1")
        await confirmed(replicas)
        await replicas.stop("a")
        replicas.start("a", RandomBonus())
        await stops(replicas, "a")
        replicas.start("a", RandomBonus(), accept_changed_outputs=True)
        assert await replicas.send(b"1") == replicas.machines["a"].total


async def test_shards_whose_random_outputs_are_accepted_survive_a_failover(tmp_path):
    options = {"minimum": 2, "shards": 3, "machine": Random, "accept_changed_outputs": True}
    async with steady(tmp_path, kind=Nodes, **options) as nodes, nodes.client(shards=3) as client:
        await nodes.leading(a=1, b=1, c=1)
        keys = {client.shard_of(f"S{number}"): f"S{number}" for number in range(30)}.values()
        await asyncio.gather(*(client.send(key, b"1") for key in keys))
        await confirmed(nodes)
        await nodes.stop("a")
        async with asyncio.timeout(20):
            assert [(await client.send(key, b"1"))[0] for key in keys] == [b"2"] * 3


@pytest.mark.parametrize("case", ["a change adds random outputs", "a setting has changed", "load is partial"])
async def test_other_causes_of_different_outputs_stop_a_replica(tmp_path, case):
    """P69."""
    before, after = {
        "a change adds random outputs": (Total(), Random()),
        "a setting has changed": (Total(), Total()),
        "load is partial": (RandomWithPartialLoad(), RandomWithPartialLoad()),
    }[case]
    if case == "a setting has changed":
        after.total = 7
    async with steady(tmp_path, "") as replicas:
        replicas.start("a", before)
        await replicas.send(b"100")
        await confirmed(replicas)
        await replicas.stop("a")
        replicas.start("a", after)
        await stops(replicas, "a")


def test_checksum_of_the_code_covers_the_file_of_a_base_class(tmp_path, monkeypatch):
    monkeypatch.setitem(sys.modules, "rules", module := types.ModuleType("rules"))
    module.__file__ = str(path := tmp_path / "rules.py")

    class Book(type("Base", (), {"__module__": "rules"})):
        pass

    assert code_checksum(Book) == 0
    path.write_text("FEE = 0")
    before = code_checksum(Book)
    path.write_text("FEE = 1")
    assert 0 != code_checksum(Book) != before


async def test_node_that_differs_in_one_shard_leads_no_other(tmp_path):
    """P69."""
    async with steady(tmp_path, kind=Nodes, minimum=2, shards=3) as nodes, nodes.client(shards=3) as client:
        await nodes.leading(a=1, b=1, c=1)
        await client.send(next(key for key in "uvwxyz" if client.shard_of(key)), b"100")
        await confirmed(nodes)
        await nodes.stop_all()
        nodes.start("a", machine=WithFee)
        await stops(nodes, "a")
        for shard in nodes.standbys["a"]._shards:
            assert shard._state.journal.process not in shard._known.in_sync.values()


async def test_node_with_changed_code_stays_while_only_it_can_lead_a_shard(tmp_path):
    async with (
        steady(tmp_path, "bc", kind=Nodes, minimum=2, shards=3) as nodes,
        nodes.client(shards=3) as client,
    ):
        nodes.start("a", machine=WithFee)
        await nodes.leading(a=1, b=1, c=1)
        # Each node may have won another's shard at first.
        preferred = [nodes.standbys[name]._shards[number] for number, name in enumerate("abc")]
        await nodes.until(lambda: all(shard.is_active for shard in preferred), 40)
        await nodes.leading(a=1, b=1, c=1)
        keys = {client.shard_of(f"S{number}"): f"S{number}" for number in range(30)}
        await asyncio.gather(*(client.send(key, b"100") for key in keys.values()))
        await nodes.until(lambda: all(differs(nodes, name) for name in "abc"))
        await asyncio.sleep(3 * divergence.COMPARE_S)
        assert not any(task.done() for task in nodes.tasks.values())
        assert [await client.send(keys[shard], b"0") for shard in range(3)] == [
            (b"99",),
            (b"100",),
            (b"100",),
        ]


@pytest.mark.parametrize("ending", ["upgraded", "removed", "timeout"])
async def test_new_rules_wait_for_a_replica_that_is_away(tmp_path, caplog, capsys, monkeypatch, ending):
    async def command(verb, *words):
        await asyncio.to_thread(main, [verb, f"local://{tmp_path}/engine", "standby/total", *words])
        return capsys.readouterr().out

    async with steady(tmp_path, "", minimum=2) as replicas, replicas.connect("operator") as cluster:
        await replicas.start_in_order("c")
        await replicas.start_in_order("ab", Doubling)
        async with asyncio.timeout(20):
            while len(await read_replicas(cluster.engine, "standby/total")) < 3 or (
                json.loads(await command("status", "--json"))["standby"]["rules_versions"]
                != {"a": 2, "b": 2, "c": 1}
            ):
                await asyncio.sleep(0.02)
        assert "rules_version: a has 2, b has 2, c has 1" in await command("status")
        await replicas.stop("c")
        await replicas.until(lambda: "for c to return" in caplog.text)
        assert await replicas.send(b"1") == 1
        if ending == "upgraded":
            replicas.start("c", Doubling())
        elif ending == "removed":
            await command("remove", "c")
        else:
            monkeypatch.setattr(active, "RULES_WAIT_S", 0)
        await replicas.until(lambda: replicas.standbys["a"].status().rules_version == 2)
        assert await replicas.send(b"1") == 3
