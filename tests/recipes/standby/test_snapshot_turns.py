"""A slow dump does not stop responses while two followers are in sync."""

import asyncio
import threading
from contextlib import asynccontextmanager

import pytest

from incumbent.errors import InvalidInput, ProtocolViolation, StateDiverged
from incumbent.recipes.log.journal import Journal
from incumbent.recipes.standby import backlog, monitor, skipped, turns
from incumbent.recipes.standby.frames import SnapshotPart
from incumbent.recipes.standby.replica import ReplicaState
from incumbent.recipes.standby.sequencer import RecordKind, encode_record
from incumbent.sim.run import run
from incumbent.sim.run_config import Gear, RunConfig
from tests.net.ports import free_port
from tests.recipes.standby.replicas import Total, steady

pytestmark = pytest.mark.slow
EVERY = 10


class Gated(Total):
    """Its dumps block until `gate` is set."""

    def __init__(self):
        super().__init__()
        self.gate, self.dumps = threading.Event(), []

    def dump(self):
        if self.total:
            self.dumps.append(self.total)
            self.gate.wait(60)
        return super().dump()


@pytest.fixture(autouse=True)
def no_dump_is_quick(monkeypatch):
    monkeypatch.setattr(turns, "QUICK_DUMP_TTLS", 0)


@pytest.fixture
def prompt_handover(monkeypatch):
    monkeypatch.setattr(monitor, "STALL_CHECKS", 600)
    monkeypatch.setattr(monitor, "DUMP_TTLS_MAX", 0.01)


@asynccontextmanager
async def gated(path, names, minimum=2):
    """Yields the replicas, of which `a` leads, and a function that adds 1 a number of times."""
    async with (
        steady(path, "", snapshot_every=EVERY, minimum=minimum) as replicas,
        replicas.client() as client,
    ):
        total = 0

        async def add(times):
            nonlocal total
            async with asyncio.timeout(10):
                for _ in range(times):
                    total += 1
                    assert await client.send(b"1") == (b"%d" % total,)
            return total

        try:
            await replicas.start_in_order(names, Gated)
            await replicas.until(lambda: not turns_of(replicas)._behind and is_queue_settled(replicas))
            yield replicas, add
        finally:
            release(replicas, *replicas.machines)


def release(replicas, *names):
    for name in names:
        replicas.machines[name].gate.set()


def state_of(replicas, name):
    return replicas.standbys[name]._state


def turns_of(replicas):
    return replicas.standbys["a"]._server.active.turns


def is_queue_settled(replicas):
    return all(one.is_active or not one._election.preference.priority for one in replicas.standbys.values())


async def start_dump(replicas, add, name="b"):
    await add(EVERY)
    await replicas.until(lambda: replicas.machines[name].dumps)


async def add_until(add, condition):
    async with asyncio.timeout(20):
        while not condition():
            await add(1)


async def test_one_follower_applies_and_responses_continue_while_the_other_dumps(tmp_path):
    """P60. Every commit needs every follower, so one that dumps must still acknowledge records."""
    names = "abc"
    async with gated(tmp_path, names, minimum=len(names)) as (replicas, add):
        await start_dump(replicas, add)
        for dumping, other in ("bc", "cb"):
            await add_until(add, lambda: replicas.machines[dumping].dumps)  # noqa: B023
            total = await add(2 * EVERY)
            await replicas.until(lambda: replicas.machines[other].total == total)  # noqa: B023
            release(replicas, dumping)
            await replicas.until(lambda: state_of(replicas, "a")._former_end)
        await add_until(add, lambda: all(state_of(replicas, name).log.start > 4 * EVERY for name in names))
        assert (replicas.active, replicas.machines["a"].dumps) == ("a", [])
        total = await add(1)
        await replicas.stop_all()
        replicas.start("a", Gated())  # loads the snapshot that it received
        for name in names[1:]:
            await replicas.until(lambda: replicas.active == "a")
            replicas.start(name, Gated())
        assert await add(1) == total + 1


async def test_next_follower_dumps_if_one_stops_during_its_dump(tmp_path):
    async with gated(tmp_path, "abc") as (replicas, add):
        await start_dump(replicas, add)
        replicas.tasks["b"].cancel()
        release(replicas, "b", "c")
        await replicas.stop("b")
        await replicas.in_sync(*"ac")  # or the next wait could see the set from before it stopped
        replicas.start("b", Gated())
        release(replicas, "b")
        await replicas.in_sync(*"abc")
        await add_until(add, lambda: state_of(replicas, "a")._former_end)
        total = await add(1)
        await replicas.until(lambda: replicas.machines["b"].total == total)
        assert not replicas.machines["a"].dumps


async def test_next_follower_does_not_dump_until_the_previous_one_has_caught_up(tmp_path):
    async with gated(tmp_path, "abc") as (replicas, add):
        await start_dump(replicas, add)
        await add(EVERY)
        state_of(replicas, "b")._can_apply = lambda: False
        release(replicas, "b")
        await replicas.until(lambda: state_of(replicas, "a")._former_end)
        await add(3 * EVERY)
        assert not replicas.machines["c"].dumps
        del state_of(replicas, "b")._can_apply
        await add_until(add, lambda: replicas.machines["c"].dumps)


async def test_follower_in_a_long_dump_is_not_ready_and_is_not_elected(tmp_path, monkeypatch):
    monkeypatch.setattr(backlog, "BACKLOG_TTLS_MAX", 0.02)
    async with gated(tmp_path, "abc") as (replicas, add):
        await start_dump(replicas, add)
        election = replicas.standbys["c"]._election
        async with asyncio.timeout(10):
            while [(one.candidate, one.priority < 0) for one in await election.candidates()][1:] != [
                ("c", False),
                ("b", True),
            ]:
                await asyncio.sleep(0.02)
        assert "taking a snapshot" in replicas.standbys["b"].status().problem
        await replicas.stop("a")
        await add(1)
        assert replicas.active == "c"
        release(replicas, "b")
        await replicas.until(lambda: not replicas.standbys["b"].status().problem)


async def test_active_replica_dumps_once_it_has_only_one_follower(tmp_path):
    async with gated(tmp_path, "abc") as (replicas, add):
        release(replicas, "c")
        await start_dump(replicas, add)
        replicas.tasks["b"].cancel()
        await replicas.in_sync("a", "c")
        release(replicas, "a", "b")
        await replicas.stop("b")
        await add_until(add, lambda: state_of(replicas, "a")._former_end)
        assert replicas.machines["a"].dumps


@pytest.mark.usefixtures("prompt_handover")
async def test_follower_that_is_elected_during_its_dump_steps_down(tmp_path, caplog):
    """P71."""
    async with gated(tmp_path, "abc") as (replicas, add):
        await start_dump(replicas, add)
        await replicas.standbys["c"]._election.operations.anoint("b")
        await replicas.stop("a")
        release(replicas, "c")
        await add(2 * EVERY)
        assert replicas.active == "c"
        assert "b steps down because its dump() is slow" in caplog.text
        async with asyncio.timeout(10):
            while True:
                history = await replicas.standbys["c"]._election.operations.history()
                if ended := [one for one in history if one.candidate == "b" and one.reason]:
                    break
                await asyncio.sleep(0.02)
        assert (ended[0].reason, ended[0].finished) == ("resigned", False)


@pytest.mark.usefixtures("prompt_handover")
async def test_active_replica_steps_down_if_a_quick_dump_becomes_slow(tmp_path, monkeypatch):
    monkeypatch.setattr(turns, "QUICK_DUMP_TTLS", 1)
    async with gated(tmp_path, "abc", minimum=3) as (replicas, add):
        release(replicas, "b", "c")
        await start_dump(replicas, add)
        await replicas.until(lambda: not turns_of(replicas)._dumper)
        for name in "bc":
            replicas.machines[name].gate.clear()
        await add(3 * EVERY)
        assert replicas.active in ("b", "c")
        assert len(replicas.machines["a"].dumps) == 1


async def test_replica_joins_during_a_dump(tmp_path):
    """P71."""
    async with gated(tmp_path, "abc") as (replicas, add):
        release(replicas, "b", "c")
        await add_until(add, lambda: state_of(replicas, "a").log.start)
        replicas.machines["b"].gate.clear()
        await add_until(add, lambda: state_of(replicas, "b").dumping_since_s)
        replicas.addresses["d"] = f"127.0.0.1:{free_port()}"
        await replicas.start_in_order("d", Gated)  # needs a snapshot, and `a` has only copied ones
        total = await add(EVERY)
        release(replicas, "b", "d")
        await replicas.until(lambda: replicas.machines["d"].total == total)


async def test_command_that_raises_waits_for_one_dump_only(tmp_path):
    async with gated(tmp_path, "abc") as (replicas, add):
        await start_dump(replicas, add)
        rejected = asyncio.ensure_future(replicas.send(b"five"))
        await replicas.until(lambda: state_of(replicas, "c").raised)
        release(replicas, "b")
        with pytest.raises(InvalidInput):
            await rejected
        release(replicas, "c")
        await add(EVERY)


@pytest.mark.parametrize("limit", ["SKIPPED_RECORDS_MAX", "SKIPPED_BYTES_MAX"])
async def test_logs_stay_bounded_if_a_dump_never_ends(tmp_path, monkeypatch, limit):
    monkeypatch.setattr(skipped, limit, 2 * EVERY if "RECORDS" in limit else 2 * EVERY * 33)
    async with gated(tmp_path, "abc") as (replicas, add):
        release(replicas, "a", "c")
        await add(7 * EVERY)
        await replicas.until(lambda: state_of(replicas, "a")._former_end >= 6 * EVERY)
        assert len(replicas.machines["a"].dumps) == 2


async def test_different_outputs_are_detected_without_a_dump(tmp_path):
    """P69."""
    async with gated(tmp_path, "abc") as (replicas, add):
        release(replicas, "b")
        replicas.machines["b"].total = 100
        await add(EVERY)
        with pytest.raises(StateDiverged, match="outputs differ"):
            await asyncio.wait_for(replicas.tasks.pop("b"), 10)
        assert not replicas.machines["b"].dumps
        assert state_of(replicas, "a").journal.read_snapshot() is None


@pytest.mark.usefixtures("prompt_handover")
async def test_only_follower_is_compared_with_the_active_replica_although_dumps_are_slow(tmp_path):
    """P69. The outputs are equal. After a handover, the follower's state would be the only one."""
    async with gated(tmp_path, "ab", minimum=1) as (replicas, add):
        replicas.machines["b"].dump = lambda: b"-1"
        adding = asyncio.create_task(add(EVERY))
        await replicas.until(lambda: replicas.machines["a"].dumps or adding.done())
        await asyncio.sleep(2 * monitor.DUMP_TTLS_MAX * 30)
        release(replicas, "a")
        await adding
        with pytest.raises(StateDiverged, match=r"dump\(\) differs"):
            await asyncio.wait_for(replicas.tasks.pop("b"), 10)
        await replicas.stop("a")
        replicas.start("a", Gated())
        assert await add(1) == EVERY + 1


async def test_snapshot_that_was_not_requested_is_not_stored(tmp_path):
    async with gated(tmp_path, "abc") as (replicas, add):
        await start_dump(replicas, add)
        with pytest.raises(ProtocolViolation, match="not requested"):
            turns_of(replicas).heard("c", SnapshotPart(EVERY, 1, b"junk", last=True))
        assert state_of(replicas, "a")._newest_end == 0


async def test_replica_with_another_interval_takes_its_own_snapshots(tmp_path):
    async with gated(tmp_path, "a") as (replicas, add):
        replicas.start("b", Gated(), snapshot_every=7)
        release(replicas, "a", "b")
        await add(3 * EVERY)
        await replicas.until(lambda: all(state_of(replicas, name)._former_end > 2 * EVERY for name in "ab"))


async def test_snapshot_is_not_stored_before_its_records_are_applied(tmp_path):
    """After a rollback, storing it would discard rejections that the replay still needs."""
    state = await ReplicaState.open(await Journal.open(tmp_path / "a", "total", "a"), Total(), 1000)
    writing = asyncio.create_task(state.run())

    async def append(count):
        state.log.append(1, [encode_record(RecordKind.APPLIED, 0)] * count)
        state.changed()
        while state.journal.stored < state.log.end:
            await asyncio.sleep(0.01)

    try:
        async with asyncio.timeout(20):
            await append(12)
            state.keep_snapshot(10, b"newer")
            state.keep_snapshot(5, b"older")
            await append(1)
            assert state._snapshot == (10, b"newer", None)
            state.commit(12)
            while not state._former_end:
                await append(1)
        assert state.journal.read_snapshot() == (10, 1, b"newer")
    finally:
        writing.cancel()
        await asyncio.wait((writing,))
        state.journal.close()


@pytest.mark.long
@pytest.mark.timeout(400)
def test_simulated_faults_lose_nothing_when_only_followers_dump(monkeypatch):
    """P60 P71."""
    received, keep = [], ReplicaState.keep_snapshot

    def counted(state, end, saved, report=None):
        received.append(report is None)
        keep(state, end, saved, report)

    monkeypatch.setattr(ReplicaState, "keep_snapshot", counted)
    for seed in range(12):
        run(RunConfig(seed=seed, nodes=3, events=5_000, plan="all", gear=Gear.STANDBY))
    assert any(received)
