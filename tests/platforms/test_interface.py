"""What `incumbent.system` promises on every platform. `make test-platforms` also runs this as macOS and Windows."""

import asyncio
import json
import os
import select
import socket
import sqlite3
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest

import incumbent
from incumbent.contrib.pytest import election_engine  # noqa: F401
from incumbent.engines.local.boot import UNKNOWN_BOOT, Boot
from incumbent.engines.local.engine import LocalEngine
from incumbent.engines.local.wakeups import WakeupSender, mark_of
from incumbent.errors import StaleToken, Unsupported
from incumbent.fencing import files, sqlite
from incumbent.recipes import Lock
from incumbent.system import clock, open_files, readiness
from incumbent.system.atomic_file import link_into_place, write_atomically
from incumbent.system.datagrams import LoopbackDatagrams
from incumbent.system.helper_call import interpreter
from incumbent.system.mounts import kind_of
from incumbent.system.process import process_start_ticks
from incumbent.system.process_state import ProcessState, process_state
from incumbent.system.process_watch import PosixWatch, watch_process
from incumbent.system.requirements import require

HOUR_NS = 3600 * 10**9


def test_deadline_passes_while_the_machine_sleeps(monkeypatch):
    """P11: without a kernel timer, the thread looks at the clock often."""

    class Sleeping:
        slept_ns = 0
        read = threading.Event()

        def now_ns(self):
            now_ns = clock.BoottimeClock().now_ns() + self.slept_ns
            self.read.set()
            return now_ns

    monkeypatch.setattr(clock, "_timer_or_none", lambda: None)
    sleeping, called = Sleeping(), threading.Event()
    assert clock.BoottimeClock.counts_suspend
    with closing(clock.Deadlines(sleeping)) as deadlines:
        deadlines.set("lease", sleeping.now_ns() + HOUR_NS, called.set)
        for _ in range(3):
            sleeping.read.clear()
            assert sleeping.read.wait(30)
        assert not called.is_set()
        sleeping.slept_ns = HOUR_NS
        assert called.wait(30)


def test_open_file_keeps_its_bytes_and_can_be_renamed(tmp_path):
    fd = open_files.open_file(tmp_path / "a", os.O_RDWR | os.O_CREAT | os.O_EXCL)
    open_files.write_at(fd, b"\n\x1a\r\n", 2)
    (tmp_path / "a").rename(tmp_path / "b")
    assert open_files.read_at(fd, 9, 1) == b"\0\n\x1a\r\n"
    os.close(fd)
    write_atomically(tmp_path / "b", b"\n")
    write_atomically(tmp_path / "c", b"other")
    with pytest.raises(FileExistsError):
        link_into_place(tmp_path / "c", tmp_path / "b")
    assert (tmp_path / "b").read_bytes() == b"\n"


def test_threads_that_share_a_recorder_lose_no_event(tmp_path):
    recorder = incumbent.Recorder(tmp_path / "history.jsonl")

    def record(number):
        recorder.record("killed", process=str(number), padding="x" * 50_000)  # long writes overlap often

    with ThreadPoolExecutor(4) as threads:
        list(threads.map(record, range(600)))
    lines = (tmp_path / "history.jsonl").read_text().splitlines()
    assert sorted(int(json.loads(line)["process"]) for line in lines) == list(range(600))


def test_lock_excludes_until_it_is_released(tmp_path):
    first, second = (open_files.open_file(tmp_path / "lock", os.O_RDWR | os.O_CREAT) for _ in range(2))
    assert open_files.try_lock(first)
    assert not open_files.try_lock(second)
    open_files.unlock(first)
    assert open_files.try_lock(second)
    os.close(first)
    os.close(second)


def test_local_disk_is_recognised_without_proc(tmp_path):
    assert kind_of(tmp_path / "missing", tmp_path / "no-mountinfo") == ""


async def test_death_is_reported_only_after_it_happened():
    with subprocess.Popen([sys.executable, "-S", "-c", "input()"], stdin=subprocess.PIPE) as process:
        died = asyncio.Event()
        with closing(watch_process(process.pid, process_start_ticks(process.pid) or 0)) as watch:
            watch.call_on_death(died.set)
            assert not watch.is_dead()
            assert process_state(process.pid) is ProcessState.UNKNOWN
            process.kill()
            process.wait()
            await died.wait()
            assert watch.is_dead()
            assert process_state(process.pid) is ProcessState.DEAD


def test_a_debugger_that_becomes_the_parent_proves_no_death(monkeypatch):
    monkeypatch.setattr(os, "kill", lambda *_: None)
    monkeypatch.setattr(os, "getppid", lambda: 4711)
    watch = PosixWatch(4711)
    monkeypatch.setattr(os, "getppid", lambda: 4712)
    assert not watch.is_dead()
    monkeypatch.setattr(os, "getppid", lambda: 1)
    assert watch.is_dead()


@pytest.mark.parametrize("executable", ["/usr/bin/uwsgi", "", None])
def test_a_program_that_embeds_python_is_never_started_as_a_helper(executable, monkeypatch, tmp_path):
    monkeypatch.setattr(sys, "executable", executable)
    assert "python" in Path(interpreter()).name
    monkeypatch.setattr(sys, "prefix", str(tmp_path))
    monkeypatch.setattr(sys, "base_prefix", str(tmp_path))
    assert interpreter() == ""


async def test_sockets_are_watched_on_the_default_loop():
    ours, theirs = socket.socketpair()
    with ours, theirs:
        received, writable = asyncio.Queue(), asyncio.Event()
        readiness.add_reader(ours.fileno(), lambda: received.put_nowait(ours.recv(1)))
        readiness.add_writer(ours.fileno(), writable.set)
        theirs.send(b"ab")
        assert [await received.get(), await received.get()] == [b"a", b"b"]
        await writable.wait()
        readiness.remove_reader(ours.fileno())
        readiness.remove_writer(ours.fileno())


def test_loopback_wakeups_ignore_strangers_and_forget_dead_sockets(tmp_path, monkeypatch):
    monkeypatch.setattr("incumbent.engines.local.wakeups.open_datagrams", LoopbackDatagrams)
    with closing(WakeupSender(tmp_path)) as sender, closing(sender.bind()) as box:
        sender.wake_all(7, ["g"])
        assert select.select([box], [], [], 30)[0]
        assert box.drain() == {mark_of("g"): 7}
        with socket.socket(type=socket.SOCK_DGRAM) as stranger:
            stranger.sendto(b"\x7f" * (len(box._prefix) + 12), box._box.getsockname())
        assert select.select([box], [], [], 30)[0]
        assert box.drain() == {}
    monkeypatch.setattr("incumbent.system.datagrams._is_free", lambda _: True)
    (tmp_path / "4711-left").touch()
    with closing(LoopbackDatagrams(tmp_path)) as directory:
        assert directory.names() == list(tmp_path.iterdir()) == []


async def test_session_from_before_an_unnoticed_reboot_lasts_one_ttl_at_most(tmp_path):
    before = await LocalEngine.open(tmp_path / "e", boot=Boot(UNKNOWN_BOOT, ""))
    await before.open_session(60.0, "request")
    await before.close()
    with closing(sqlite3.connect(tmp_path / "e/incumbent.db", isolation_level=None)) as database:
        database.execute("UPDATE session SET ends_ns = ends_ns + ?", (HOUR_NS,))
        await (await LocalEngine.open(tmp_path / "e", boot=Boot(UNKNOWN_BOOT, ""))).close()
        (ends_ns,) = database.execute("SELECT ends_ns FROM session").fetchone()
    assert 0 < ends_ns - clock.BoottimeClock().now_ns() <= 60 * 10**9


async def test_lock_on_a_local_directory(tmp_path):
    async with (
        incumbent.connect(tmp_path / "e", ttl=60) as one,
        incumbent.connect(tmp_path / "e", ttl=60) as two,
    ):
        async with Lock(one, "report").hold() as first, Lock(two, "report").try_hold(0) as refused:
            assert refused is None
        async with Lock(two, "report").hold() as second:
            assert second.token > first.token


def test_file_fence_rejects_a_former_leader(tmp_path):
    fence = files.Fence(tmp_path / "state", "job")
    for token in (5, 9):
        with fence.write(token) as file:
            file.write(b"%d\n" % token)
    with pytest.raises(StaleToken), fence.write(7) as file:
        file.write(b"late")
    assert (tmp_path / "state").read_bytes() == b"9\n"


def test_sqlite_fence_rejects_a_former_leader(tmp_path):
    with closing(sqlite3.connect(tmp_path / "db", isolation_level=None)) as database:
        database.executescript("pragma journal_mode = wal; create table runs (token)")
        fence = sqlite.Fence(database, "job")
        with fence.write(9) as cursor:
            cursor.execute("insert into runs values (9)")
        with pytest.raises(StaleToken), fence.write(7) as cursor:
            cursor.execute("insert into runs values (7)")
        assert database.execute("select * from runs").fetchall() == [(9,)]


def test_pytest_fixture(election_engine):  # noqa: F811
    with (
        incumbent.blocking.connect(election_engine.url) as cluster,
        pytest.raises(incumbent.LeadershipLost),
        cluster.election("scheduler").campaign() as term,
    ):
        election_engine.pass_time(60)
        term.check()


@pytest.mark.parametrize(
    ("module", "oldest", "message"),
    [
        ("msgspec", "999.0", r"needs msgspec 999.0 or newer, and \d.* is installed"),
        ("absent", "1", '"absent>=1"'),
    ],
)
def test_missing_or_old_library_is_named(module, oldest, message):
    require("msgspec", "msgspec", "0.9", needed_by="this")
    with pytest.raises(Unsupported, match=message):
        require(module, module, oldest, needed_by="this")


@pytest.mark.parametrize(("flags", "package"), [("", "absent[binary]"), ("t", "absent")])
def test_installation_hint_fits_the_build_of_python(monkeypatch, flags, package):
    monkeypatch.setattr(sys, "abiflags", flags, raising=False)
    with pytest.raises(Unsupported) as raised:
        require("absent", "absent[binary]", "1", needed_by="this", note="a side effect")
    assert str(raised.value) == f'this needs absent: pip install "{package}>=1" (a side effect)'
