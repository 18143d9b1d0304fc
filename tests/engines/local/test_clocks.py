"""Processes in different time namespaces share a directory if their clocks agree, and never expire each other if not."""

import os
import sqlite3
import subprocess
import sys
from contextlib import ExitStack, closing

import pytest

from incumbent.engines.local.boot import Boot
from incumbent.engines.local.engine import LocalEngine
from incumbent.errors import Unsupported
from tests.guardian.sidecar.pod import UNSHARE, first_process, need_namespaces
from tests.releases.trees import released_env

pytestmark = [pytest.mark.slow, pytest.mark.linux]

TTL_S = 600
HOUR_S = 3600
OLD = "0.6.0"
"""The last release that records no offsets. Nothing rejects its processes, so they must not cause an overlap."""
NO_OFFSETS = "no-offsets"
"""In place of a release: the current source, unable to read its offset. Mutants run without the git history."""
HIDE_OFFSETS = "from incumbent.engines.local import boot; boot.TIME_OFFSETS /= 'missing'"
PROGRAM = f"""
import asyncio, secrets, sys
from incumbent.engines import registry
from incumbent.errors import IncumbentError

async def main():
    engine = None
    print("started")
    while command := (await asyncio.to_thread(sys.stdin.readline)).strip():
        try:
            engine = engine or await registry.connect(sys.argv[1])
            result = "ok"
            if command == "join":
                session = await engine.open_session({TTL_S}, secrets.token_hex(16))
                member = await engine.join(session, "g", secrets.token_hex(16), b"")
            if command in ("join", "claim"):
                result = type(await engine.claim(member)).__name__
            if command == "renew":
                await engine.renew(session)
            if command == "end":
                await engine.end_session(session.ref)
            if command == "read":
                await engine.roster("g")
            print(result)
        except IncumbentError as error:
            print(type(error).__name__)

asyncio.run(main())
"""


class Program(subprocess.Popen):
    def do(self, command):
        print(command, file=self.stdin, flush=True)
        return self.stdout.readline().strip()


@pytest.fixture
def start(tmp_path):
    """Starts a program in a new container, in the time namespace of another program, or on the host."""
    need_namespaces()

    def start(*, offset_s=0, beside=None, on_host=False, release=None, options=""):
        prefix = () if on_host else (*UNSHARE, f"--boottime={offset_s}")
        if beside is not None:
            prefix = ("nsenter", "--time", "--no-fork", f"--target={first_process(beside.pid)}")
        source = HIDE_OFFSETS + PROGRAM if release == NO_OFFSETS else PROGRAM
        command = [*prefix, sys.executable, "-u", "-c", source, f"local://{tmp_path}{options}"]
        env = released_env(release) if release == OLD else os.environ
        program = Program(command, env=env, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        stack.enter_context(program)
        stack.callback(program.kill)
        assert program.stdout.readline() == "started\n"
        return program

    with ExitStack() as stack:
        yield start


def age_sessions(directory, seconds):
    """Has the same effect as waiting that long without a renewal."""
    with closing(sqlite3.connect(directory / "incumbent.db", isolation_level=None)) as database:
        database.execute("UPDATE session SET ends_ns = ends_ns - ?", (seconds * 10**9,))


@pytest.mark.parametrize("offset_s", [0, HOUR_S])
def test_containers_with_the_same_clock_share_a_queue(start, offset_s):
    first = start(offset_s=offset_s)
    second = start(offset_s=offset_s)
    assert first.do("join") == "Claimed"
    assert second.do("join") == "Waiting"
    assert first.do("end") == "ok"
    assert second.do("claim") == "Claimed"
    assert first.do("join") == "Waiting"


def test_a_restarted_container_leads_when_its_predecessor_expires_and_admits_an_old_process(start, tmp_path):
    killed = start(options="?detect_death=no")
    restarted = start()
    assert killed.do("join") == "Claimed"
    killed.kill()
    age_sessions(tmp_path, TTL_S // 2)
    assert restarted.do("join") == "Waiting"
    age_sessions(tmp_path, TTL_S // 2)
    assert restarted.do("claim") == "Claimed"
    assert start(beside=restarted, release=OLD).do("join") == "Waiting"


@pytest.mark.parametrize(("holder_s", "other_s"), [(0, HOUR_S), (HOUR_S, 0)])
def test_another_clock_is_rejected_until_the_holder_expires(start, tmp_path, holder_s, other_s):
    holder = start(offset_s=holder_s)
    connected = start(offset_s=other_s)
    late = start(offset_s=other_s)
    assert connected.do("connect") == "ok"
    assert holder.do("join") == "Claimed"
    assert late.do("connect") == "Unsupported"
    assert connected.do("read") == "Unsupported"
    assert connected.do("join") == "Unsupported"
    assert holder.do("renew") == "ok"
    age_sessions(tmp_path, TTL_S)
    assert connected.do("join") == "Claimed"
    assert holder.do("renew") == "SessionGone"
    assert holder.do("join") == "Unsupported"


async def test_a_reused_namespace_number_with_another_offset_is_rejected(tmp_path, close_later):
    engine = close_later(await LocalEngine.open(tmp_path, boot=Boot("boot", "time:[1]", 0)))
    await engine.open_session(TTL_S, "a request with a long enough id")
    with pytest.raises(Unsupported, match="clock differs"):
        close_later(await LocalEngine.open(tmp_path, boot=Boot("boot", "time:[1]", 10**9)))


def test_the_offset_is_unknown_after_creating_a_namespace_for_children():
    need_namespaces()
    program = """
import ctypes
from incumbent.engines.local.boot import this_boot
CLONE_NEWTIME = 0x80
assert this_boot().offset_ns == 5 * 10**9
assert ctypes.CDLL(None).unshare(CLONE_NEWTIME) == 0
assert this_boot().offset_ns is None
"""
    subprocess.run([*UNSHARE, "--boottime=5", sys.executable, "-c", program], check=True)


@pytest.mark.parametrize(("order", "offset_s"), [("old-new", 0), ("new-old", 0), ("old-new", HOUR_S)])
def test_an_old_process_shares_its_container_also_after_another_has_joined(start, order, offset_s):
    new = start(offset_s=offset_s)
    old = start(beside=new, release=OLD)
    first, second = (old, new) if order == "old-new" else (new, old)
    assert first.do("join") == "Claimed"
    assert second.do("join") == "Waiting"
    assert start(offset_s=offset_s).do("join") == "Waiting"
    assert first.do("end") == "ok"
    assert second.do("claim") == "Claimed"
    assert old.do("join") == "Waiting"


def test_a_container_shares_a_queue_with_an_old_process_on_the_host(start):
    if os.readlink("/proc/self/ns/time") != "time:[4026531834]":  # noqa: PTH115
        pytest.skip("does not apply inside a time namespace")
    old = start(on_host=True, release=OLD)
    assert old.do("join") == "Claimed"
    assert start().do("join") == "Waiting"
    assert old.do("join") == "Waiting"


@pytest.mark.parametrize(("old_s", "new_s"), [(0, HOUR_S), (HOUR_S, 0)])
@pytest.mark.parametrize("release", [OLD, NO_OFFSETS])
def test_an_old_holder_in_another_container_is_not_expired(start, release, old_s, new_s):
    old = start(offset_s=old_s, release=release)
    assert old.do("join") == "Claimed"
    assert start(offset_s=new_s).do("join") == "Unsupported"
    assert old.do("renew") == "ok"


@pytest.mark.parametrize("release", [NO_OFFSETS, OLD])
def test_a_holder_on_an_unknown_clock_that_looks_expired_keeps_one_more_lease(start, tmp_path, release):
    old = start(offset_s=HOUR_S, release=release)
    new = start(offset_s=2 * HOUR_S)
    assert old.do("join") == "Claimed"
    assert new.do("connect") == "ok"
    assert old.do("renew") == "SessionGone"
    age_sessions(tmp_path, TTL_S // 2)
    assert new.do("join") == "Waiting"
    age_sessions(tmp_path, TTL_S // 2)
    assert new.do("claim") == "Claimed"
