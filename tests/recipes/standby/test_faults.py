"""What goes wrong around a replica does not end it, and leaves no state that differs."""

import asyncio
import shutil
import time
from contextlib import suppress

import pytest

import incumbent
from incumbent.engines.api import Cell
from incumbent.errors import OutcomeUnknown, Overloaded, StorageFailed, VersionConflict
from incumbent.recipes.log.journal import Journal
from incumbent.recipes.log.messages import LogAcknowledged, LogCut, LogPosition
from incumbent.recipes.standby import Standby, active, rejections
from incumbent.recipes.standby.cell import StandbyCell
from incumbent.recipes.standby.frames import ReplicaJoins
from incumbent.recipes.standby.replica import ReplicaState
from incumbent.recipes.standby.sequencer import RecordKind, encode_record
from incumbent.recipes.standby.standby import CELL
from incumbent.recipes.standby.streams import FrameStream
from tests.engines.stranger import StrangerEngine, StrangerStore
from tests.leadership.lab import cut, mend
from tests.recipes.standby.replicas import Replicas, Total, running, steady
from tests.releases.processes import background

pytestmark = pytest.mark.slow
TTL_S = 1.0


async def until(condition):
    async with asyncio.timeout(20):
        while not condition():
            await asyncio.sleep(0.01)


class OnStranger(Replicas):
    """Each replica has a client of its own to one engine service."""

    def __init__(self, path, **options):
        super().__init__(path, **options)
        self.store = StrangerStore(time.monotonic_ns)
        self.engines = {name: StrangerEngine(self.store) for name in "abc"}

    def connect(self, name):
        return incumbent.connect(engine=self.engines[name], ttl=TTL_S)


async def test_an_active_replica_without_its_engine_stops_and_comes_back(tmp_path):
    """P71."""
    async with running(tmp_path, "ab", kind=OnStranger) as replicas, replicas.client() as client:
        await client.send(b"1")
        await replicas.in_sync("a", "b")
        first = replicas.active
        cut(replicas.engines[first])
        await replicas.until(lambda: not replicas.standbys[first].is_active)
        assert await asyncio.wait_for(client.send(b"1"), 10) == (b"2",)  # of the other one
        assert replicas.active != first
        mend(replicas.engines[first])
        await replicas.in_sync("a", "b")
        await replicas.stop(replicas.active)
        assert await asyncio.wait_for(client.send(b"1"), 10) == (b"3",)


async def test_all_replicas_go_on_when_the_engine_was_away_for_longer_than_a_lease(tmp_path):
    async with running(tmp_path, kind=OnStranger) as replicas, replicas.client() as client:
        await client.send(b"1")
        await replicas.in_sync(*"abc")
        for engine in replicas.engines.values():
            cut(engine)
        await replicas.until(lambda: replicas.active is None)
        sent = asyncio.create_task(client.send(b"1"))
        await asyncio.sleep(TTL_S)
        for engine in replicas.engines.values():
            mend(engine)
        assert await asyncio.wait_for(sent, 20) == (b"2",)


async def test_an_engine_that_is_busy_ends_no_replica(tmp_path):
    async with running(tmp_path, "a", kind=OnStranger) as replicas, replicas.client() as client:
        await client.send(b"1")
        for error in (Overloaded("busy"), OutcomeUnknown("reply lost")):
            replicas.engines["a"].fail_next("write_cells", error, after_effect=True, times=2)
        replicas.start("b")
        await replicas.in_sync("a", "b")
        await replicas.stop("a")
        assert await asyncio.wait_for(client.send(b"1"), 10) == (b"2",)


async def test_an_engine_that_was_restored_from_a_backup_is_believed(tmp_path):
    """The versions of its cells are lower than those that the replicas know."""
    async with running(tmp_path, "ab", kind=OnStranger) as replicas, replicas.client() as client:
        await client.send(b"1")
        await replicas.in_sync("a", "b")
        cells = replicas.store.groups["standby/total"].cells
        cells[CELL] = Cell(cells[CELL].value, 1)
        await replicas.stop(replicas.active)
        assert await asyncio.wait_for(client.send(b"1"), 10) == (b"2",)


async def test_a_replica_that_was_killed_while_it_took_a_snapshot_does_not_lead(tmp_path, monkeypatch):
    """P69: it has the snapshot of many orders on its disk, and lacks the ones after it."""
    install, began = Journal.install, asyncio.Event()

    async def half(journal, end, epoch, state):
        await install(journal, end, epoch, state)
        began.set()
        await asyncio.sleep(0.2)
        raise StorageFailed("killed here")

    async with running(tmp_path, "a", snapshot_every=10) as replicas, replicas.client() as client:
        for _ in range(50):
            await client.send(b"1")
        monkeypatch.setattr(Journal, "install", half)
        replicas.start("c")
        await began.wait()
        await replicas.stop("a")
        with suppress(StorageFailed):
            await replicas.tasks.pop("c")
        monkeypatch.undo()
        replicas.start("c")
        await asyncio.sleep(0.5)
        assert replicas.active is None
        replicas.start("a")
        assert await asyncio.wait_for(client.send(b"1"), 10) == (b"51",)


async def test_a_replica_that_is_cancelled_anywhere_can_be_started_again(tmp_path):
    async with incumbent.connect(f"local://{tmp_path}/engine") as cluster:
        for turns in range(30):
            machine = Total()
            standby = Standby(
                cluster, "total", node="a", listen="127.0.0.1:0", directory=tmp_path / "a", machine=machine
            )
            serving = asyncio.create_task(standby.serve())
            for _ in range(turns // 2):
                await asyncio.sleep(0.001 * (turns % 2))
            serving.cancel()
            (ended,) = await asyncio.gather(serving, return_exceptions=True)
            assert isinstance(ended, asyncio.CancelledError), f"after {turns} turns: {ended!r}"


async def test_a_stranger_s_frame_during_a_takeover_ends_its_connection_only(tmp_path, monkeypatch):
    """P77."""
    write, go_on = Standby._write, asyncio.Event()

    async def slowly(self, term, wanted):
        await go_on.wait()
        return await write(self, term, wanted)

    monkeypatch.setattr(Standby, "_write", slowly)
    async with running(tmp_path, "a") as replicas, replicas.client() as client:
        await replicas.until(lambda: replicas.standbys.get("a") and replicas.standbys["a"]._elected)
        stream = FrameStream(lambda *_: None)
        host, port = replicas.standbys["a"].address
        await asyncio.get_running_loop().create_connection(lambda: stream, host, port)
        stream.send(LogPosition(1, 0, 0))
        await asyncio.sleep(0.1)
        go_on.set()
        await asyncio.wait_for(stream.closed.wait(), 5)
        assert await client.send(b"1") == (b"1",)


async def test_a_snapshot_that_was_overtaken_on_its_way_is_followed_by_another(tmp_path, monkeypatch):
    """The records after it are forgotten when it arrives."""
    read, reading, go_on = Journal.read_snapshot, [], asyncio.Event()
    async with running(tmp_path, "a", snapshot_every=10) as replicas, replicas.client() as client:
        loop = asyncio.get_running_loop()

        def slowly(journal):
            found = read(journal)
            if found is not None and not reading:
                reading.append(found)
                asyncio.run_coroutine_threadsafe(go_on.wait(), loop).result(20)
            return found

        for _ in range(50):
            await client.send(b"1")
        monkeypatch.setattr(Journal, "read_snapshot", slowly)
        replicas.start("b")
        await replicas.until(lambda: reading)
        for _ in range(50):
            await client.send(b"1")
        go_on.set()
        await replicas.in_sync("a", "b")
        await replicas.until(lambda: replicas.machines["b"].total == 100)


async def test_an_older_snapshot_never_replaces_the_leader_s(tmp_path, monkeypatch):
    """This replica's own one is still being written when the leader's comes."""
    state = await ReplicaState.open(await Journal.open(tmp_path / "a", "total", "a"), Total(), 10)
    keep, began = Journal.keep_snapshot, asyncio.Event()

    async def slowly(journal, end, epoch, saved):
        if end == 10:
            began.set()
            await asyncio.sleep(0.2)
        await keep(journal, end, epoch, saved)

    monkeypatch.setattr(Journal, "keep_snapshot", slowly)
    theirs = state.sequencer.dump()
    writing = asyncio.create_task(state.run())
    state.log.append(1, [b"\0" * 33] * 12)
    state.changed()
    state.commit(12)
    await began.wait()
    await state.install(90, 2, theirs)
    await asyncio.sleep(0.3)  # for the other one, should it still be on its way
    writing.cancel()
    await asyncio.wait((writing,))
    state.journal.close()
    again = await Journal.open(tmp_path / "a", "total", "a")
    assert again.read_snapshot() == (90, 2, theirs)
    assert (again.log.start, again.log.end) == (90, 90)
    again.close()


async def test_the_first_replica_may_die_before_the_second_one_joins(tmp_path):
    """Nothing was acknowledged yet, so no replica lacks anything."""
    async with running(tmp_path, "a", minimum=2) as replicas, replicas.client() as client:
        sent = asyncio.create_task(client.send(b"1"))
        await replicas.in_sync("a")
        await replicas.stop("a")
        for name in "bc":
            replicas.start(name)
        assert await asyncio.wait_for(sent, 10) == (b"1",)
        replicas.start("a")
        await replicas.in_sync(*"abc")
        await replicas.stop(replicas.active)
        assert await asyncio.wait_for(client.send(b"1"), 10) == (b"2",)


async def test_all_replicas_come_back_from_a_power_cut(tmp_path):
    """P60: their disks have everything, so none has to be forced."""
    async with running(tmp_path, minimum=2) as replicas, replicas.client() as client:
        await client.send(b"1")
        await replicas.in_sync(*"abc")
        for _ in range(2):
            for name in "abc":
                await replicas.stop(name)
            for name in "abc":
                replicas.start(name)
            await asyncio.wait_for(client.send(b"1"), 10)
        assert await client.send(b"1") == (b"4",)


async def test_slow_orders_never_hold_the_event_loop_for_long(tmp_path):
    """Catching up must not cost a leader its lease."""

    class Slow(Total):
        def apply(self, order, at_ms):
            time.sleep(0.005)
            return super().apply(order, at_ms)

    state = await ReplicaState.open(await Journal.open(tmp_path / "a", "total", "a"), Slow(), 1000)
    session = b"s" * 16
    state.log.append(1, [encode_record(RecordKind.SESSION_OPENED, 1, session)])
    state.log.append(
        1, [encode_record(RecordKind.ORDER, 1, session, number, b"1") for number in range(1, 101)]
    )
    turns = 0
    state.commit(101)
    while not state.caught_up:
        turns += 1
        await asyncio.sleep(0)
    assert turns >= 90
    state.journal.close()


@pytest.mark.parametrize("is_copy", [False, True])
async def test_a_second_replica_with_the_name_of_a_living_one_is_refused(is_copy, tmp_path, caplog):
    """P63: as a machine that was replaced and is switched on again, or one that was started from a copy of the other's disk. The replica that
    lives goes on."""
    async with running(tmp_path, "ab") as replicas, replicas.client() as client:
        await client.send(b"1")
        await replicas.in_sync("a", "b")
        other = "b" if replicas.active == "a" else "a"
        if is_copy:
            shutil.copytree(tmp_path / other, tmp_path / "old")
        in_sync = replicas.standbys[replicas.active]._known.in_sync
        async with replicas.connect("c") as cluster:
            old = Standby(
                cluster,
                "total",
                node=other,
                listen="127.0.0.1:0",
                directory=tmp_path / "old",
                machine=Total(),
            )
            serving = asyncio.create_task(old.serve())
            await replicas.until(lambda: "unique name" in caplog.text)
            await asyncio.sleep(0.1)
            serving.cancel()
            await asyncio.wait((serving,))
        assert caplog.text.count("unique name") == 1
        assert replicas.standbys[replicas.active]._known.in_sync == in_sync


async def test_a_second_replica_with_the_name_of_the_active_one_never_leads_without_its_records(tmp_path):
    async with running(tmp_path, "") as replicas, replicas.connect("c") as cluster:
        await replicas.start_in_order("ab")
        assert await replicas.send(b"1") == 1
        second = Standby(
            cluster, "total", node="a", listen="127.0.0.1:0", directory=tmp_path / "second", machine=Total()
        )
        async with background(second.serve()):
            await replicas.until(lambda: second._known.leader == "a")
            assert await replicas.send(b"2") == 3
            await replicas.stop("a")
            await replicas.in_sync("a", "b")
            assert replicas.active == "b"
            assert await replicas.send(b"3") == 6


async def test_one_replica_too_many_is_refused(tmp_path, caplog, monkeypatch):
    monkeypatch.setattr(active, "REPLICAS_MAX", 2)
    async with running(tmp_path, "ab") as replicas, replicas.client() as client:
        await replicas.in_sync("a", "b")
        replicas.start("c")
        await replicas.until(lambda: "limit of 2" in caplog.text)
        assert await client.send(b"1") == (b"1",)


async def test_orders_do_not_wait_while_a_restarted_replica_catches_up(tmp_path):
    """The set still names its last process. The new one goes forward all the time, so it is not silent."""
    state = await ReplicaState.open(await Journal.open(tmp_path / "a", "total", "a"), Total(), 10**6)
    state.log.append(1, [encode_record(RecordKind.LEADER_BEGAN, 1)] * 1000)
    cells = []

    async def write(wanted):
        cells.append(wanted)
        return wanted

    known = StandbyCell(epoch=2, leader="a", in_sync={"a": state.journal.process, "b": "b1"})
    leader = active.ActiveReplica(state, "a", known, write, 10.0, TTL_S)
    tasks = [asyncio.create_task(work) for work in (state.run(), leader.keep_set())]
    leader.follower_joined(FrameStream(lambda *_: None), ReplicaJoins(1, "total", "b", "b2", 1, 2))
    for end in range(1, 200):
        leader.follower_said("b", LogAcknowledged(2, end))
        await asyncio.sleep(0.01)
        if state.committed == 1002:
            break
    assert state.committed == 1002  # with the record that announces the smaller set
    assert set(cells[-1].in_sync) == {"a"}
    for task in tasks:
        task.cancel()
    await asyncio.wait(tasks)
    state.journal.close()


async def test_a_replica_that_was_away_for_long_comes_back(tmp_path):
    """The active one has led all the time, and does not keep the orders that were missed."""
    async with running(tmp_path, "ab", snapshot_every=10) as replicas, replicas.client() as client:
        await replicas.in_sync("a", "b")
        await client.send(b"1")
        other = "b" if replicas.active == "a" else "a"
        await replicas.stop(other)
        for _ in range(50):
            await client.send(b"1")
        replicas.start(other)
        await replicas.in_sync("a", "b")
        await replicas.stop(replicas.active)
        assert await asyncio.wait_for(client.send(b"1"), 10) == (b"52",)


async def test_a_write_of_the_set_that_lands_late_is_refused(tmp_path):
    """P62: the leader goes on without the follower that the lost write would add. So that one must not lead."""
    async with running(tmp_path, "a", kind=OnStranger) as replicas, replicas.client() as client:
        await client.send(b"1")
        write, late = replicas.engines["a"].write_cells, []

        async def lose(group, writes, claimed):
            if not late and writes[0].name == CELL:  # the election's history is written to the same group
                late.append((group, writes, claimed))
                await replicas.stop("b")
                raise OutcomeUnknown("reply lost")
            return await write(group, writes, claimed)

        replicas.engines["a"].write_cells = lose
        replicas.start("b")
        await replicas.until(lambda: late and "b" not in replicas.tasks)
        await client.send(b"1")
        await replicas.in_sync("a")
        with pytest.raises(VersionConflict):
            await write(*late[0])


async def test_what_a_follower_said_on_a_former_connection_is_not_answered_on_the_next(tmp_path):
    """P64: a copy of "cut here" would take what it has got since."""
    async with running(tmp_path, "a") as replicas, replicas.client() as client:
        await client.send(b"1")
        known, heard = replicas.standbys["a"]._known, []
        streams = [FrameStream(lambda _, frame: heard.append(frame)) for _ in range(2)]
        joins = ReplicaJoins(
            1, "total", "b", "b1", known.history, known.epoch, address=replicas.addresses["b"]
        )
        for stream in streams:
            host, port = replicas.standbys["a"].address
            await asyncio.get_running_loop().create_connection(lambda stream=stream: stream, host, port)
            stream.send(joins)
            stream.send(LogPosition(known.epoch, 0, 0))
            before = len(heard)
            await replicas.until(lambda: len(heard) > before)  # noqa: B023
        streams[0].send(LogPosition(known.epoch, 0, 2))
        await asyncio.sleep(0.1)
        assert not any(isinstance(frame, LogCut) for frame in heard)
        for stream in streams:
            stream.close()


async def test_the_minimum_of_the_first_replica_holds_for_all(tmp_path):
    """P61: a replica that was started with another one does not commit alone."""
    async with running(tmp_path, "ab", minimum=2) as replicas, replicas.client() as client:
        assert await client.send(b"1") == (b"1",)
        await replicas.in_sync("a", "b")
        for name in "ab":
            await replicas.stop(name)
        replicas.start("a", minimum=1)
        sent = asyncio.create_task(client.send(b"1"))
        await replicas.until(lambda: replicas.active)
        await asyncio.sleep(0.3)
        assert not sent.done()
        replicas.start("b")
        assert await asyncio.wait_for(sent, 10) == (b"2",)


async def test_a_replica_that_ends_leaves_the_set_to_the_one_that_has_caught_up(tmp_path):
    """Never to the active one alone: if that died next, nobody could lead without force."""
    journal = await Journal.open(tmp_path / "a", "total", "a")
    state = await ReplicaState.open(journal, Total(), 10**6)
    cells = []

    async def write(wanted):
        cells.append(wanted)
        return wanted

    known = StandbyCell(epoch=2, leader="a", in_sync={"a": journal.process, "b": "b1"})
    leader = active.ActiveReplica(state, "a", known, write, 1.0, TTL_S)
    streams = {name: FrameStream(lambda *_: None) for name in "bc"}
    for name, stream in streams.items():
        leader.follower_joined(stream, ReplicaJoins(1, "total", name, f"{name}1", 1, 2))
        leader.follower_said(name, LogAcknowledged(2, 1))
    leader.follower_left("b", streams["b"])  # before the set was written with c
    tasks = [asyncio.create_task(work) for work in (state.run(), leader.keep_set())]
    await until(lambda: cells)
    await asyncio.sleep(0.1)  # no second write follows
    assert [set(cell.in_sync) for cell in cells] == [{"a", "c"}]
    assert cells[-1].may_lead("c", ["c1"])
    for task in tasks:
        task.cancel()
    await asyncio.wait(tasks)
    journal.close()


async def test_a_follower_that_hangs_leaves_the_set_once(tmp_path):
    """Nothing is committed without it, so it has all that is. That alone must not bring it back, again and again."""
    journal = await Journal.open(tmp_path / "a", "total", "a")
    state = await ReplicaState.open(journal, Total(), 10**6)
    cells = []

    async def write(wanted):
        cells.append(wanted)
        await asyncio.sleep(0)
        return wanted

    known = StandbyCell(epoch=2, leader="a", minimum=2, in_sync={"a": journal.process, "b": "b1"})
    leader = active.ActiveReplica(state, "a", known, write, 0.1, TTL_S)
    tasks = [asyncio.create_task(work) for work in (state.run(), leader.keep_set())]
    leader.follower_joined(FrameStream(lambda *_: None), ReplicaJoins(1, "total", "b", "b1", 1, 2))
    await until(lambda: cells)
    await asyncio.sleep(0.4)  # no second write follows
    assert [set(cell.in_sync) for cell in cells] == [{"a"}]
    leader.follower_said("b", LogAcknowledged(2, 1))
    await until(lambda: len(cells) > 1)
    await asyncio.sleep(0.1)  # no third write follows
    assert [set(cell.in_sync) for cell in cells] == [{"a"}, {"a", "b"}]
    for task in tasks:
        task.cancel()
    await asyncio.wait(tasks)
    journal.close()


async def test_founder_that_stops_before_writing_its_journal_leads_again(tmp_path, monkeypatch):
    reached = asyncio.Event()

    async def hang(*_):
        reached.set()
        await asyncio.Event().wait()

    async with steady(tmp_path, "") as replicas:
        with monkeypatch.context() as patch:
            patch.setattr(Journal, "begin_history", hang)
            replicas.start("a")
            await replicas.until(reached.is_set)
            await replicas.stop("a")
        replicas.start("a")
        assert await replicas.send(b"1") == 1


async def test_follower_acknowledges_a_write_that_ends_while_it_reconnects(tmp_path, monkeypatch):
    async with steady(tmp_path, "", minimum=2, patience=600) as replicas, replicas.client() as client:
        monkeypatch.setattr(rejections, "CONFIRM_S", 600)  # any later record would hide the fault
        await replicas.start_in_order("ab")
        await client.send(b"1")
        follower, writing, dialing = replicas.standbys["b"], asyncio.Event(), asyncio.Event()
        journal, write, dial = follower._state.journal, follower._state.journal.write, follower._host.dial

        async def write_while_dialing():
            writing.set()
            await dialing.wait()
            return await write()

        async def dial_after_write(stream, address):
            dialing.set()
            await replicas.until(lambda: journal.stored == journal.log.end)
            await dial(stream, address)

        monkeypatch.setattr(journal, "write", write_while_dialing)
        monkeypatch.setattr(follower._host, "dial", dial_after_write)
        leader = replicas.standbys["a"]._server.active
        monkeypatch.setattr(leader, "_is_silent", lambda *_: False)  # dropping b would append a record
        async with asyncio.timeout(20):
            response = asyncio.ensure_future(client.send(b"1"))
            await writing.wait()
            leader._followers["b"].close()
            assert await response == (b"2",)
