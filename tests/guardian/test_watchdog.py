"""The process that kills: at the deadline, whatever holds the interpreter's lock, and never after a clean end."""

import asyncio
import os
import signal
import subprocess
import sys
import textwrap
import time
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from incumbent.errors import Unsupported
from incumbent.guardian import watchdog_client as client_module
from incumbent.guardian.watchdog import ORDER, READY, RELEASED, Watchdog
from incumbent.guardian.watchdog_client import WatchdogClient
from incumbent.system.process import open_pidfd, process_start_ticks
from incumbent.system.syscalls import pidfd_open
from tests.closing import CloseLater

NS = 1_000_000_000
PATIENCE_S = 20.0

pytestmark = [pytest.mark.slow, pytest.mark.linux]


def now_ns() -> int:
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME)


@contextmanager
def victim() -> Iterator[subprocess.Popen[bytes]]:
    with subprocess.Popen([sys.executable, "-c", "import time; time.sleep(60)"]) as process:
        try:
            yield process
        finally:
            process.kill()


@contextmanager
def watchdog_of(pid: int) -> Iterator[subprocess.Popen[bytes]]:
    ticks = process_start_ticks(pid)
    command = [sys.executable, "-m", "incumbent.guardian.watchdog", str(pid), str(ticks)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0) as process:
        try:
            assert process.stdout is not None
            assert process.stdout.read(1) == READY
            yield process
        finally:
            process.kill()


@contextmanager
def stopped(pid: int) -> Iterator[None]:
    """Stop a watchdog, so that it can't act on a short deadline if the test pauses before the next order."""
    os.kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(pid, signal.SIGCONT)


def order(watchdog: subprocess.Popen[bytes], key: int, in_s: float | None) -> int:
    deadline_ns = RELEASED if in_s is None else now_ns() + round(in_s * NS)
    assert watchdog.stdin is not None
    watchdog.stdin.write(ORDER.pack(key, deadline_ns))
    return deadline_ns


def test_it_kills_at_the_deadline_and_not_before() -> None:
    """P27: also a process that is stopped; and a deadline that was moved counts for no more."""
    with victim() as process, watchdog_of(process.pid) as watchdog:
        process.send_signal(signal.SIGSTOP)
        with stopped(watchdog.pid):
            order(watchdog, 1, 0.1)
            deadline_ns = order(watchdog, 1, 0.4)
            order(watchdog, 2, 30)
        assert process.wait(PATIENCE_S) == -signal.SIGKILL
        assert now_ns() >= deadline_ns
        assert watchdog.wait(PATIENCE_S) == 0


def test_what_is_released_is_never_killed() -> None:
    """P27: and without a deadline it goes when its orders end, or with the other process."""
    with victim() as process, watchdog_of(process.pid) as watchdog:
        with stopped(watchdog.pid):
            order(watchdog, 1, 0.05)
            order(watchdog, 1, None)
        time.sleep(0.2)
        assert process.poll() is None
        assert watchdog.stdin is not None
        watchdog.stdin.close()
        assert watchdog.wait(PATIENCE_S) == 0
        assert process.poll() is None
    with victim() as process, watchdog_of(process.pid) as watchdog:
        order(watchdog, 1, 30)
        process.kill()
        assert watchdog.wait(PATIENCE_S) == 0


def test_the_end_of_orders_takes_no_deadline_back() -> None:
    """P27: it proves nothing; a body may still run."""
    with victim() as process, watchdog_of(process.pid) as watchdog:
        order(watchdog, 1, 0.2)
        assert watchdog.stdin is not None
        watchdog.stdin.close()
        assert process.wait(PATIENCE_S) == -signal.SIGKILL


def test_orders_that_wait_are_read_before_anything_is_done() -> None:
    """It was not running when its deadline passed; the order that moves it is in the pipe."""
    with victim() as process, watchdog_of(process.pid) as watchdog:
        order(watchdog, 1, 0.5)  # long enough for the signal to come first on a busy machine
        watchdog.send_signal(signal.SIGSTOP)
        time.sleep(0.6)
        order(watchdog, 1, None)
        watchdog.send_signal(signal.SIGCONT)
        time.sleep(0.1)
        assert process.poll() is None


def test_an_order_that_arrives_during_a_stall_counts() -> None:
    """The watchdog stalls right after it has read its orders. The release arrives, and then the deadline passes."""
    read, write = os.pipe()

    class Stalled(Watchdog):
        def _obey(self) -> bool:
            more = super()._obey()
            if not orders.closed:
                orders.write(ORDER.pack(1, RELEASED))
                orders.close()
                time.sleep(0.6)
            return more

    with victim() as process, os.fdopen(write, "wb", buffering=0) as orders:
        pidfd = pidfd_open(process.pid)
        orders.write(ORDER.pack(1, now_ns() + NS // 2))
        Stalled(pidfd, read).run()
        os.close(pidfd)
        os.close(read)
        process.terminate()
        assert process.wait(PATIENCE_S) == -signal.SIGTERM


def test_it_sleeps_between_the_end_of_orders_and_the_deadline() -> None:
    read, write = os.pipe()
    rounds = []

    class Counted(Watchdog):
        def _obey(self) -> bool:
            rounds.append(now_ns())
            return super()._obey()

    with victim() as process:
        pidfd = pidfd_open(process.pid)
        os.write(write, ORDER.pack(1, now_ns() + NS // 5))
        os.close(write)
        Counted(pidfd, read).run()
        os.close(pidfd)
        os.close(read)
        assert process.wait(PATIENCE_S) == -signal.SIGKILL
    assert len(rounds) <= 2


def test_orders_in_pieces_are_put_together() -> None:
    read, write = os.pipe()
    pid = os.getpid()
    ticks = process_start_ticks(pid)
    assert ticks is not None
    pidfd = open_pidfd(pid, ticks)
    assert pidfd is not None
    watchdog = Watchdog(pidfd, read)
    data = ORDER.pack(1, 5) + ORDER.pack(2, 6) + ORDER.pack(1, RELEASED)
    for at in range(0, len(data), 5):
        os.write(write, data[at : at + 5])
        watchdog._obey()
    assert watchdog._deadlines == {2: 6}
    for fd in (read, write, pidfd):
        os.close(fd)


def test_a_process_that_is_gone_needs_no_watchdog() -> None:
    with victim() as process:
        pid = process.pid
        process.kill()
        process.wait()
    command = [sys.executable, "-m", "incumbent.guardian.watchdog", str(pid), "1"]
    assert (
        subprocess.run(command, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, check=False).returncode
        == 1
    )


# --- the client in the watched process -----------------------------------------------------------------------------------


async def until_there(client: WatchdogClient, *, but: int | None = None) -> int:
    async with asyncio.timeout(PATIENCE_S):
        while client.watchdog_pid in (None, but):
            await asyncio.sleep(0.01)
    assert client.watchdog_pid is not None
    return client.watchdog_pid


async def test_a_leash_lets_go(close_later: CloseLater) -> None:
    """This test's own process is on it, and lives."""
    client = close_later(await WatchdogClient.start())
    with stopped(await until_there(client)):
        client.hold(1, now_ns() + NS // 5)
        client.hold(1, now_ns() + NS // 3)
        client.release(1)
    client.release(2)
    await asyncio.sleep(0.4)
    pid = client.watchdog_pid
    assert pid is not None
    await client.close()
    assert client.watchdog_pid is None
    with pytest.raises(ProcessLookupError):
        os.kill(pid, 0)


async def test_a_watchdog_that_dies_is_replaced_and_told_everything(caplog: pytest.LogCaptureFixture) -> None:
    client = await WatchdogClient.start()
    client.hold(1, now_ns() + 60 * NS)
    try:
        first = await until_there(client)
        os.kill(first, signal.SIGKILL)
        second = await until_there(client, but=first)
        assert second != first
    finally:
        client.release(1)  # or the watchdog would kill the test runner a minute later
        await client.close()
    assert "starting a new one" in caplog.text


DEAF = """
    import asyncio, os, signal, sys, time
    from incumbent.guardian.watchdog_client import WatchdogClient

    def in_s(seconds):
        return time.clock_gettime_ns(time.CLOCK_BOOTTIME) + round(seconds * 1e9)

    async def main():
        client = await WatchdogClient.start()
        first = client.watchdog_pid
        os.kill(first, signal.SIGSTOP)
        client.hold(1, in_s(0.5))
        while client.watchdog_pid == first:
            client.hold(2, in_s(60))
        client.hold(1, in_s(60))
        os.kill(first, signal.SIGCONT)
        time.sleep(1)  # the loop is blocked, so nobody else sees to it
        while client.watchdog_pid is None:
            await asyncio.sleep(0.01)
        client.release(1)
        client.release(2)
        print(client.watchdog_pid != first)
        await client.close()

    asyncio.run(main())
"""


def test_a_watchdog_that_does_not_listen_is_killed_before_it_acts_on_what_it_knows() -> None:
    """P27: its pipe is full, so it does not hear that a deadline was moved; left alone it would kill a healthy process."""
    command = [sys.executable, "-c", textwrap.dedent(DEAF)]
    done = subprocess.run(command, check=False, timeout=PATIENCE_S, stdout=subprocess.PIPE)
    assert (done.returncode, done.stdout) == (0, b"True\n")


async def test_without_pidfd_there_is_none(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(client_module, "read_own_start_ticks", lambda: None)
    with pytest.raises(Unsupported, match="pidfd"):
        await WatchdogClient.start()


HELD = """
    import asyncio, os, sys, time
    from incumbent.guardian.watchdog_client import WatchdogClient

    async def main():
        client = await WatchdogClient.start()
        seconds = 1.5 if sys.argv[1] == "ended after closing" else 0.3  # it must have time to release
        client.hold(1, time.clock_gettime_ns(time.CLOCK_BOOTTIME) + round(seconds * 1e9))
        if sys.argv[1] == "forked":
            child = os.fork()
            if child == 0:
                client.release(1)  # the child has no say
                os._exit(0)
            os.waitpid(child, 0)
        if sys.argv[1] in ("closed", "ended after closing"):
            await client.close()
        if sys.argv[1] == "ended after closing":
            client.release(1)
            time.sleep(seconds + 0.3)
            return
        time.sleep(5)

    asyncio.run(main())
"""


@pytest.mark.timing
@pytest.mark.parametrize("way", ["blocked", "forked", "closed", "ended after closing"])
def test_what_is_held_is_killed(way: str) -> None:
    """P27, P75: a blocked loop moves nothing, a forked child takes nothing back, and closing does not while a body runs; a
    body that ends after that is left alone all the same."""
    started_s = time.monotonic()
    process = subprocess.run(
        [sys.executable, "-c", textwrap.dedent(HELD), way], check=False, timeout=PATIENCE_S
    )
    assert process.returncode == (0 if way == "ended after closing" else -signal.SIGKILL)
    assert time.monotonic() - started_s < 5
