"""An update that changes only the text of past outputs needs no operator, and no acknowledged result changes."""

import asyncio
import json
import pickle
import shutil
import sys
import threading
from contextlib import aclosing, suppress

import pytest

from incumbent.cli import main
from incumbent.errors import StateDiverged
from incumbent.recipes.log.journal import Journal
from incumbent.recipes.standby import divergence, rejections, replica, stop_snapshot
from incumbent.recipes.standby.replica import ReplicaState
from incumbent.recipes.standby.sequencer import RecordKind, Sequencer, encode_record
from incumbent.recipes.standby.stop_snapshot import StopSnapshot
from tests.examples import ROOT
from tests.recipes.standby.replicas import Total, kill, steady
from tests.recipes.standby.test_changed_code import WithFee, confirmed, differs, stops
from tests.recipes.standby.test_sharded import Nodes
from tests.releases.trees import PREVIOUS, released_env

SESSION = b"s" * 16
OLD_ERROR = b"rejected: see https://errors.example/1"
RESUMED = "continues from the snapshot of its last stop"
RELEASED = """
import asyncio, pathlib, sys
from tests.recipes.standby.replicas import Steady, Total

class Quoting(Total):
    def apply(self, order, at_ms):
        if order.isdigit():
            return super().apply(order, at_ms)
        return [b"rejected: see https://errors.example/" + version.encode()]

path, name, address, version = sys.argv[1:]
replicas = Steady(pathlib.Path(path), minimum=2, patience=15)
replicas.addresses[name] = address

async def main():
    replicas.start(name, Quoting())
    await replicas.tasks[name]

asyncio.run(main())
"""


class Quoting(Total):
    """The arguments stand for what other modules provide, so they don't change this class's source."""

    def __init__(self, version=1, fee=0):
        super().__init__()
        self.version = version
        self.fee = fee

    def apply(self, order, at_ms):
        if not order.isdigit():
            return [b"rejected: see https://errors.example/%d" % self.version]
        self.total -= self.fee
        return super().apply(order, at_ms)


class EditedQuoting(Quoting):
    pass


def updated():
    return Quoting(version=2)


class Unsorted:
    """`load` changes the order of the keys, and with it the outputs."""

    def __init__(self):
        self.counts = {}

    def apply(self, order, at_ms):
        key = order.decode()
        self.counts[key] = self.counts.get(key, 0) + 1
        return [json.dumps(self.counts).encode()]

    def dump(self):
        return json.dumps(self.counts, sort_keys=True).encode()

    def load(self, saved):
        self.counts = json.loads(saved)


class Pickling(Total):
    """A pickle shows whether two equal strings are one object, which `load` changes."""

    currency = "euro"

    def apply(self, order, at_ms):
        self.total += int(order)
        return [pickle.dumps((self.total, self.currency, Pickling.currency))]

    def load(self, saved):
        super().load(saved)
        self.currency = json.loads('"euro"')


@pytest.fixture(autouse=True)
def short_waits(monkeypatch):
    monkeypatch.setattr(rejections, "CONFIRM_S", 0.05)
    monkeypatch.setattr(divergence, "COMPARE_S", 0.2)


async def request(replicas, *orders):
    async with asyncio.timeout(30), replicas.client() as client:
        return [(await client.send(order))[0] for order in orders]


async def published(replicas, count):
    async with asyncio.timeout(30), replicas.client() as client, aclosing(client.outputs(0)) as outputs:
        return [(await anext(outputs)).data for _ in range(count)]


async def applied_everywhere(replicas):
    await confirmed(replicas)
    states = [replicas.standbys[name]._state for name in replicas.tasks]
    await replicas.until(lambda: all(state.applied == state.log.end for state in states))


async def reject_one_order(replicas, names):
    await replicas.start_in_order(names, Quoting)
    assert await request(replicas, b"5", b"five", b"5") == [b"5", OLD_ERROR, b"10"]
    await applied_everywhere(replicas)


async def restart(replicas, name, machine):
    await replicas.stop(name)
    replicas.start(name, machine)
    await replicas.until(lambda: not any(one.status().problem for one in replicas.standbys.values()))


async def crash(replicas, name):
    await replicas.stop(name)
    (replicas.path / name / "stop.snapshot").unlink()


@pytest.mark.slow
async def test_rolling_update_keeps_the_original_outputs_while_commands_arrive(tmp_path, caplog):
    """P69."""
    async with steady(tmp_path, "", minimum=2) as replicas:
        await reject_one_order(replicas, "abc")
        for total, name in enumerate("abc", 11):
            sending = asyncio.create_task(replicas.send(b"1"))
            await restart(replicas, name, updated())
            assert await sending == total
        assert caplog.text.count(RESUMED) == 3
        assert await request(replicas, b"five") == [b"rejected: see https://errors.example/2"]
        await applied_everywhere(replicas)
        await replicas.stop("c")
        shutil.rmtree(tmp_path / "c")
        replicas.start("c", updated())  # the leader must not send it the records that differ
        await replicas.until(lambda: replicas.machines["c"].total == 13)
        assert await published(replicas, 4) == [b"5", OLD_ERROR, b"10", b"11"]


@pytest.mark.slow
@pytest.mark.parametrize("names", ["a", "abc"])
async def test_update_of_all_replicas_at_once_keeps_the_result_of_a_repeated_request(tmp_path, names):
    """P69."""
    async with steady(tmp_path, "", minimum=min(2, len(names))) as replicas, replicas.client() as client:
        await replicas.start_in_order(names, Quoting)
        assert await client.send(b"five") == (OLD_ERROR,)
        await applied_everywhere(replicas)
        log = replicas.standbys["a"]._state.log
        records = log.read(0, log.end).payloads
        order = next(record for record in records if record[0] == RecordKind.ORDER)
        await replicas.stop_all()
        for name in names:
            replicas.start(name, updated())
        assert await client.send(b"5") == (b"5",)
        await replicas.in_sync(*names)
        repeated = Sequencer(updated())
        repeated.load(replicas.standbys[replicas.active]._state.sequencer.dump())
        assert repeated.apply(order)[1].outputs == (OLD_ERROR,)


@pytest.mark.slow
async def test_sharded_node_is_updated_although_only_one_shard_differs(tmp_path, caplog):
    async with (
        steady(tmp_path, "a", kind=Nodes, shards=3, machine=Quoting) as nodes,
        nodes.client(shards=3) as client,
    ):
        await nodes.leading(a=3)
        keys = {client.shard_of(f"S{number}"): f"S{number}" for number in range(30)}
        await asyncio.gather(*(client.send(key, b"5") for key in keys.values()))
        assert await client.send(keys[1], b"five") == (OLD_ERROR,)
        await nodes.stop("a")
        nodes.start("a", machine=updated)
        await nodes.leading(a=3)
        assert [await client.send(key, b"1") for key in keys.values()] == [(b"6",)] * 3
        assert caplog.text.count(RESUMED) == 1


@pytest.mark.slow
@pytest.mark.parametrize(
    ("machine", "orders"),
    [(Unsorted, [b"z", b"y"] * 5), (Pickling, [b"1"] * 10)],
    ids=["unsorted", "pickled"],
)
async def test_outputs_that_depend_on_load_survive_a_restart(tmp_path, monkeypatch, caplog, machine, orders):
    monkeypatch.setattr(rejections, "CONFIRM_S", 600)  # so that the last orders follow the snapshot
    async with steady(tmp_path, "", snapshot_every=10) as replicas:
        await replicas.start_in_order("a", machine)
        outputs = await request(replicas, *orders)
        await replicas.until(lambda: replicas.standbys["a"]._state._former_end)
        await restart(replicas, "a", machine())
        assert await published(replicas, len(outputs)) == outputs
        assert RESUMED in caplog.text


@pytest.mark.slow
async def test_follower_whose_new_outputs_depend_on_load_stops_alone(tmp_path):
    """P69. No snapshot helps, because the leader's next output differs too."""
    async with steady(tmp_path, "", minimum=2, snapshot_every=10) as replicas:
        await replicas.start_in_order("abc", Pickling)
        async with asyncio.timeout(60):
            while not replicas.standbys["c"]._state._former_end:  # another follower may have the first turn
                await request(replicas, b"0")
        await replicas.stop("c")
        replicas.start("c", Pickling())
        await replicas.until(lambda: not replicas.standbys["c"].status().problem or differs(replicas, "c"))
        await request(replicas, b"1")
        await stops(replicas, "c")
        assert pickle.loads((await request(replicas, b"1"))[0])[0] == 2


@pytest.mark.slow
@pytest.mark.parametrize("machine", [Quoting(fee=1), EditedQuoting(version=2)], ids=["state", "source"])
async def test_update_that_also_changes_the_state_or_the_source_stops(tmp_path, machine):
    """P69."""
    async with steady(tmp_path, "") as replicas:
        await reject_one_order(replicas, "a")
        await replicas.stop("a")
        replicas.start("a", machine)
        await stops(replicas, "a")
        replicas.start("a", updated())  # the failed start has kept the snapshot
        assert await published(replicas, 3) == [b"5", OLD_ERROR, b"10"]


@pytest.mark.slow
async def test_changed_rules_do_not_rewrite_the_last_second_before_a_stop(tmp_path, monkeypatch):
    """P69. The leader had not logged a checksum yet."""
    monkeypatch.setattr(rejections, "CONFIRM_S", 600)
    async with steady(tmp_path, "a") as replicas:
        assert await replicas.send(b"100") == 100
        await replicas.stop("a")
        replicas.start("a", WithFee())
        await stops(replicas, "a")


@pytest.mark.slow
async def test_outputs_are_still_compared_after_an_update(tmp_path):
    """P69. The fee only affects new commands, and the leader's checksums begin before the snapshot."""
    async with steady(tmp_path, "", minimum=2) as replicas:
        await replicas.start_in_order("abc", Quoting)
        await request(replicas, b"five")
        await applied_everywhere(replicas)
        await restart(replicas, "c", Quoting(version=2, fee=1))
        assert await replicas.send(b"5") == 5
        await stops(replicas, "c")


@pytest.mark.slow
async def test_replica_that_missed_a_differing_command_stops_and_copies_an_updated_leader(tmp_path, caplog):
    async with steady(tmp_path, "", minimum=2) as replicas:
        await reject_one_order(replicas, "abc")
        await replicas.stop("c")
        assert await request(replicas, b"six") == [OLD_ERROR]
        await applied_everywhere(replicas)
        replicas.start("c", updated())
        await stops(replicas, "c")
        assert caplog.text.count(RESUMED) == 1
        await replicas.stop_all()
        shutil.rmtree(tmp_path / "c")
        for name in "abc":
            replicas.start(name, updated())
        assert await replicas.send(b"1") == 11
        await replicas.until(lambda: replicas.machines["c"].total == 11)
        assert list(replicas.standbys["c"]._state.sequencer.outputs).count(OLD_ERROR) == 2


@pytest.mark.slow
async def test_update_after_a_crash_names_dependencies_and_works_after_an_orderly_stop(tmp_path, capsys):
    async def command(verb):
        await asyncio.to_thread(main, [verb, f"local://{tmp_path}/engine", "standby/total"])
        return capsys.readouterr().out

    async with steady(tmp_path, "") as replicas:
        await reject_one_order(replicas, "a")
        await crash(replicas, "a")
        replicas.start("a", updated())
        with pytest.raises(StateDiverged) as raised:
            await asyncio.wait_for(replicas.tasks.pop("a"), 20)
        for text in (str(raised.value), await command("status"), await command("why")):
            assert "an update of a dependency or of Python" in " ".join(text.split())
            assert "force" not in text
        replicas.start("a", Quoting())
        await replicas.until(lambda: replicas.standbys["a"].is_active)
        assert "dependency" not in await command("status")
        await restart(replicas, "a", updated())
        assert await published(replicas, 3) == [b"5", OLD_ERROR, b"10"]


@pytest.mark.slow
async def test_status_suggests_force_for_no_shard_of_a_node_that_differs(tmp_path, capsys):
    async with (
        steady(tmp_path, "a", kind=Nodes, shards=2, machine=Quoting) as nodes,
        nodes.client(shards=2) as client,
    ):
        await nodes.leading(a=2)
        await client.send("key", b"5")
        await nodes.stop("a")
        nodes.start("a", machine=lambda: Quoting(fee=1))
        await stops(nodes, "a")
        await asyncio.to_thread(main, ["status", f"local://{tmp_path}/engine", "standby/total"])
        text = capsys.readouterr().out
        assert "dependency" in text
        assert "force" not in text


@pytest.mark.slow
async def test_replica_that_differs_does_not_disturb_a_leader(tmp_path):
    async with steady(tmp_path, "", minimum=2) as replicas:
        await reject_one_order(replicas, "abc")
        await crash(replicas, "c")
        epoch = replicas.standbys["a"]._known.epoch
        replicas.start("c", updated())
        await stops(replicas, "c")
        assert await replicas.send(b"1") == 11
        known = replicas.standbys["a"]._known
        assert (known.epoch, known.problem) == (epoch, "")


@pytest.mark.slow
async def test_stop_abandons_a_slow_dump_and_the_next_start_waits_for_it(tmp_path, monkeypatch, caplog):
    monkeypatch.setattr(stop_snapshot, "STOP_DUMP_S", 0.01)
    released = threading.Event()
    async with steady(tmp_path, "a") as replicas:
        await replicas.send(b"1")
        replicas.machines["a"].dump = lambda: released.wait(60) and b"1"
        await replicas.stop("a")
        idle = asyncio.create_task(replicas.standbys["a"]._stop_snapshot.until_idle())
        await asyncio.sleep(0.05)
        assert not idle.done()
        released.set()
        await idle
        assert "stopping without a snapshot" in caplog.text
        assert not list(tmp_path.glob("a/stop.*"))


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.timeout(300)
async def test_the_previous_release_leads_beside_an_updated_replica_and_opens_its_directory(tmp_path, caplog):
    async def start_released(name, version):
        command = sys.executable, "-c", RELEASED, tmp_path, name, replicas.addresses[name], version
        released[name] = await asyncio.create_subprocess_exec(*command, env=env, cwd=ROOT)

    env = released_env(PREVIOUS)
    released = {}
    async with steady(tmp_path, "", minimum=2) as replicas:
        try:
            await start_released("a", "1")
            replicas.start("b", Quoting())
            assert await request(replicas, b"5", b"five") == [b"5", OLD_ERROR]
            await replicas.until(lambda: OLD_ERROR in replicas.standbys["b"]._state.sequencer.outputs)
            await restart(replicas, "b", updated())
            assert RESUMED in caplog.text
            assert await replicas.send(b"1") == 6
            await replicas.stop("b")
            await start_released("b", "2")
            assert await replicas.send(b"1") == 7  # each commit needs b
            await kill(released.pop("a"))
            await start_released("c", "2")  # copies the snapshot from b
            assert await replicas.send(b"1") == 8
            assert await published(replicas, 2) == [b"5", OLD_ERROR]
        finally:
            for process in released.values():
                await kill(process)


async def state_with_orders(directory, machine, *orders):
    state = await ReplicaState.open(await Journal.open(directory, "total", "a"), machine, 1000)
    state.log.append(1, [encode_record(RecordKind.SESSION_OPENED, 1, SESSION)])
    for number, order in enumerate(orders, 1):
        state.log.append(1, [encode_record(RecordKind.ORDER, 1, SESSION, number, order)])
    await state.journal.write()
    return state


async def apply_all(state):
    state.commit(state.log.end)
    while state._pending:
        await asyncio.sleep(0)


@pytest.mark.parametrize("case", ["intact", "damaged", "another journal", "cut", "changes accepted"])
async def test_stop_snapshot_is_only_used_with_the_records_that_it_was_taken_of(tmp_path, case):
    path = tmp_path / "stop.snapshot"
    state = await state_with_orders(tmp_path / "a", Total(), b"5")
    await apply_all(state)
    saved = StopSnapshot()
    await saved.open(path, state)
    await saved.take(state)
    state.journal.close()
    if case == "another journal":
        state = await state_with_orders(tmp_path / "b", Total(), b"6")
    else:
        state = await ReplicaState.open(await Journal.open(tmp_path / "a", "total", "a"), Total(), 1000)
    state.journal.close()
    if case == "damaged":
        path.write_bytes(path.read_bytes().replace(SESSION, b"t" * 16))
    if case == "cut":
        state.log.cut(1)
    state.outputs.is_enabled = case != "changes accepted"
    assert (await saved.open(path, state) is not None) == (case == "intact")


@pytest.mark.parametrize("case", ["sound", "raised", "interrupted", "differs", "replaying"])
async def test_state_that_may_not_be_the_acknowledged_one_is_not_saved(tmp_path, monkeypatch, case):
    monkeypatch.setattr(replica, "SLICE_S", 600)

    class Interruptible(Total):
        def apply(self, order, at_ms):
            if order == b"interrupted":
                raise KeyboardInterrupt
            return super().apply(order, at_ms)

    last = case.encode() if case in ("raised", "interrupted") else b"1"
    state = await state_with_orders(tmp_path, Interruptible(), b"5", last)
    state.journal.close()
    with suppress(KeyboardInterrupt):
        state.commit(state.log.end)
    state.outputs.differs = int(case == "differs")
    state.recalled = state.log.end + 1 if case == "replaying" else 0
    assert (state.freeze() is not None) == (case == "sound")
