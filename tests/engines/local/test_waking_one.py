"""Which processes a change wakes, and how much they do. Each engine object has a socket of its own, like a process."""

import asyncio
import errno
import os
import signal
import socket
from collections import Counter
from contextlib import AsyncExitStack, ExitStack, aclosing, closing

import pytest

from incumbent.engines.api import CellWrite
from incumbent.engines.local.engine import FEW_WATCHES, LocalEngine
from incumbent.engines.local.reopening_store import ReopeningStore
from incumbent.engines.local.wakeups import LABELS_MAX, WakeupSender
from incumbent.system import datagrams
from tests.engines.local import queues
from tests.engines.local.process import Process
from tests.engines.local.queues import stand, until_first
from tests.releases.processes import background, worker
from tests.releases.trees import PREVIOUS, released_env

PATIENCE_S = 30


@pytest.fixture(autouse=True)
def _only_wake_ups(monkeypatch):
    monkeypatch.setattr("incumbent.engines.local.engine.LOOK_EVERY_S", 3600.0)


@pytest.fixture
def directory(tmp_path):
    return tmp_path / "engine"


@pytest.fixture
def client(directory, close_later):
    async def opened(**options):
        return close_later(await LocalEngine.open(directory, **options))

    return opened


@pytest.fixture(params=["native", "loopback"])
def sent(request, monkeypatch):
    """Counts datagrams by the name of their socket."""
    if request.param == "loopback":
        monkeypatch.setattr("incumbent.engines.local.wakeups.open_datagrams", datagrams.LoopbackDatagrams)
    counts = Counter()
    for kind in {
        datagrams.LoopbackDatagrams,
        getattr(datagrams, "UnixDatagrams", datagrams.LoopbackDatagrams),
    }:

        def counted(self, name, message, send=kind.send):
            counts[name] += 1
            send(self, name, message)

        monkeypatch.setattr(kind, "send", counted)
    return counts


@pytest.fixture
def calls(monkeypatch):
    """Lists the store of each call."""
    found, run = [], ReopeningStore.run
    monkeypatch.setattr(ReopeningStore, "run", lambda store, act: (found.append(store), run(store, act))[1])
    return found


async def waits(engine, count=1):
    """Return once that many watches have had their first look."""
    async with asyncio.timeout(PATIENCE_S):
        while engine._watchers.count < count or engine._pending:
            await asyncio.sleep(0.001)


async def soon(awaitable):
    return await asyncio.wait_for(awaitable, PATIENCE_S)


def labels(directory):
    return [path.name for path in (directory / "wake").iterdir() if datagrams.LABEL_END in path.name]


@pytest.mark.slow
@pytest.mark.parametrize("count", [8, 32])
async def test_a_contended_cycle_costs_two_datagrams_and_four_calls(count, client, sent, calls, monkeypatch):
    for module in ("engine", "watchers"):  # as in a quick queue
        monkeypatch.setattr(f"incumbent.engines.local.{module}.SECOND_S", 3600.0)
    engines, queue = [await client() for _ in range(count)], []
    sessions = {each: await each.open_session(600, f"s{number}") for number, each in enumerate(engines)}

    async def join(engine):
        member, answer = await engine.stand(sessions[engine], "g", "r", b"")
        queue.append((engine, asyncio.create_task(until_first(engine, member, answer))))
        if len(queue) > 1:
            await waits(engine)

    try:
        for engine in engines:
            await join(engine)
        sent.clear()
        calls.clear()
        for _ in range(count):
            engine, waiting = queue.pop(0)
            await engine.leave((await waiting).member)
            await soon(queue[0][1])
            await join(engine)
    finally:
        for _, waiting in queue:
            waiting.cancel()
    assert (sent.total(), len(calls)) == (2 * count, 4 * count)


async def test_a_change_reaches_no_process_without_a_watch_of_its_group(client, sent, calls, directory):
    busy, idle, other = [await client() for _ in range(3)]
    holder, _ = await stand(busy)
    async with background(until_first(idle, *await stand(idle))) as waiting:
        await waits(idle)
        await busy.leave(holder)
        await idle.leave((await soon(waiting)).member)
    async with aclosing(other.watch("other", (await other.roster("other")).cursor)) as watch:
        async with background(anext(watch)) as woken:
            await waits(other)
            sent.clear()
            calls.clear()
            await busy.leave((await stand(busy))[0])
            assert (sent, set(calls)) == ({}, {busy._store})
            await stand(busy, "other")
            await soon(woken)
        assert sent == {other._wakeup_socket._name: 1}
    await other.roster("other")
    assert labels(directory) == []


async def test_a_waiter_behind_one_that_gives_up_is_woken(client):
    others, engine = await client(), await client()
    *_, (in_front, _) = [await stand(others) for _ in range(4)]
    _, answer = await stand(engine)
    async with aclosing(engine.watch("g", answer.cursor)) as watch, background(anext(watch)) as woken:
        await waits(engine)
        await others.leave(in_front)
        await soon(woken)


async def test_a_removed_waiter_is_woken(client):
    others, engine = await client(), await client()
    await stand(others)
    member, answer = await stand(engine)
    async with aclosing(engine.watch("g", answer.cursor)) as watch, background(anext(watch)) as woken:
        await waits(engine)
        assert await others.skip("g", member.id, member.revision)
        await soon(woken)


@pytest.mark.parametrize("leaving", [0, 1])
@pytest.mark.slow
async def test_a_watch_wakes_when_its_member_is_second_and_again_when_it_is_first(client, leaving):
    others, engine = await client(), await client()
    front = [(await stand(others))[0] for _ in range(2)]
    _, answer = await stand(engine)
    assert answer.is_distant
    async with aclosing(engine.watch("g", answer.cursor)) as watch:
        for member in (front.pop(leaving), *front):
            async with background(anext(watch)) as woken:
                await waits(engine)
                await others.leave(member)
                await soon(woken)


@pytest.mark.slow
@pytest.mark.parametrize("count", [LABELS_MAX + 2, FEW_WATCHES + 2])
async def test_more_waiters_than_labels_are_all_woken(count, client, sent, directory):
    others, engine = await client(), await client()
    holders = [(await stand(others, f"g{number}"))[0] for number in range(count)]
    async with AsyncExitStack() as stack:
        waiters = [await stand(engine, each.group) for each in holders]
        tasks = [await stack.enter_async_context(background(until_first(engine, *each))) for each in waiters]
        await waits(engine, count)
        assert len(labels(directory)) == LABELS_MAX + 1
        for holder, task in reversed([*zip(holders, tasks, strict=True)]):
            await others.leave(holder)
            await soon(task)
    await engine.roster("g")
    assert labels(directory) == []


async def test_a_label_stays_until_the_last_of_its_watches_ends(client):
    writer, engine = await client(), await client()
    cursor = (await engine.roster("g")).cursor
    async with aclosing(engine.watch("g", cursor)) as watch, background(anext(watch)) as woken:
        async with aclosing(engine.watch("g", cursor)) as brief, background(anext(brief)):
            await waits(engine, 2)
        await engine.roster("g")
        await writer.write_cells("g", [CellWrite("c", b"", None)], None)
        await soon(woken)


async def test_a_watch_without_its_label_warns_and_still_looks(client, monkeypatch, caplog):
    def fail(*_):
        raise OSError(errno.ENOSPC, "full")

    others, engine = await client(), await client()
    monkeypatch.setattr(engine._wakeup_socket._directory, "add_label", fail)
    monkeypatch.setattr("incumbent.engines.local.engine.LOOK_EVERY_S", 0.05)
    holder, _ = await stand(others)
    async with background(until_first(engine, *await stand(engine))) as waiting:
        await waits(engine)
        await others.leave(holder)
        await soon(waiting)
    assert "cannot ask for wake-ups" in caplog.text


@pytest.mark.linux
async def test_opening_removes_only_the_entries_of_dead_processes(client, directory):
    engine, wake = await client(), directory / "wake"
    await stand(engine)
    async with background(until_first(engine, *await stand(engine))):
        await waits(engine)
        alive = set(wake.iterdir())
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as dead, pytest.MonkeyPatch.context() as patch:
            patch.chdir(wake)
            dead.bind("1-dead-quiet")
        for name in ("m1+1-dead-quiet", "all+2-gone-quiet"):
            (wake / name).symlink_to("nowhere")
        await (await client()).close()
        assert (len(alive), set(wake.iterdir())) == (2, alive)


@pytest.mark.linux
def test_a_process_whose_addresses_do_not_resolve_removes_nothing(tmp_path, monkeypatch):
    """As with the /proc of another PID namespace."""
    with closing(WakeupSender(tmp_path)) as sender, closing(sender.bind()):
        before = list(tmp_path.iterdir())
        monkeypatch.setattr(datagrams.UnixDatagrams, "_address", lambda *_: "/proc/self/fd/missing/socket")
        sender.wake_all(7, ["g"])
        with pytest.raises(FileNotFoundError):
            sender.bind()
        assert list(tmp_path.iterdir()) == before != []


@pytest.mark.slow
@pytest.mark.linux
@pytest.mark.parametrize("delay_s", [0.0, 0.2])
async def test_a_waiter_notices_at_once_that_all_in_front_have_died(client, directory, delay_s):
    """Its first look saw another holder, so only the death of the nearest process can wake it."""
    others, engine = await client(), await client()
    holder, _ = await stand(others)
    with ExitStack() as stack:
        front = [stack.enter_context(Process(directory, "g", 600, delay_s)) for _ in range(3)]
        async with background(until_first(engine, *await stand(engine))) as waiting:
            await waits(engine)
            await others.leave(holder)
            for process in front:
                process.kill()
            await soon(waiting)


@pytest.mark.slow
@pytest.mark.linux
@pytest.mark.parametrize("between", ["paused", "undetectable"])
async def test_a_holders_death_is_noticed_past_a_waiter_that_cannot_see_it(client, directory, between):
    others, engine = await client(detect_death=False), await client()
    former = [(await stand(others))[0] for _ in range(between == "undetectable")]
    with ExitStack() as stack:
        holder = stack.enter_context(Process(directory, "g", 600))
        if between == "paused":
            os.kill(stack.enter_context(Process(directory, "g", 600)).pid, signal.SIGSTOP)
        else:
            await stand(others)
        _, answer = await stand(engine)
        async with aclosing(engine.watch("g", answer.cursor)) as watch, background(anext(watch)) as woken:
            await waits(engine)
            for member in former:
                await others.leave(member)
            holder.kill()
            await soon(woken)


@pytest.mark.slow
async def test_this_release_and_the_previous_one_wake_each_other(client, directory):
    engine = await client()
    async with worker(released_env(PREVIOUS)) as old:
        await old(queues.connect, directory)
        holder, _ = await stand(engine)
        await old(queues.join_queue)
        async with background(until_first(engine, *await stand(engine))) as waiting:
            await waits(engine)
            await engine.leave(holder)
            token = await old(queues.become_first)
            await asyncio.sleep(0.3)  # past the ring for becoming second
            await waits(engine)
            before = labels(directory)
            await old(queues.join_group, "other")
            assert len(before) == len(labels(directory)) == 1
            await old(queues.leave)
            assert (await soon(waiting)).token > token
