"""Identical workers share a few helpers, and each one's sessions end only at its own death."""

import asyncio
import logging
import os
import signal
import socket
import subprocess
import sys
from contextlib import ExitStack

import pytest
from msgspec.structs import replace

from incumbent.guardian.guests import HELPERS_MAX
from incumbent.guardian.session_ender import guard
from incumbent.guardian.wire import (
    COMMAND_CODEC,
    FRAME_BYTES_MAX,
    REPLY_CODEC,
    GuardianHello,
    GuardianLogLine,
    GuardianReady,
    Quit,
)
from incumbent.net.framing import FrameReader
from incumbent.system.process import process_start_ticks
from tests.guardian.harness import Order, guarded, install_recorder, is_guardian, wait_until

pytestmark = [pytest.mark.slow, pytest.mark.linux]


@pytest.fixture
def start(tmp_path, monkeypatch):
    """Starts a guarded process, and returns it with its helper's pid."""
    site = install_recorder(tmp_path / "site")
    monkeypatch.setenv(f"FAMILY_{os.urandom(8).hex()}", "")  # keeps the helpers of other tests apart
    monkeypatch.setenv("PASSWORD", "one")
    with ExitStack() as stack:

        def start_one():
            process = stack.enter_context(guarded(site))
            return process, process.start()

        yield start_one


def test_guest_is_guarded_after_its_host_has_left(start, tmp_path):
    hosts = {helper: process for process, helper in (start() for _ in range(HELPERS_MAX))}
    guest, helper = start()
    assert len(hosts) == HELPERS_MAX
    of_guest, of_host = Order(tmp_path / "guest"), Order(tmp_path / "host")
    guest.watch(of_guest)
    hosts[helper].watch(of_host)
    hosts[helper].do("close")
    hosts[helper].kill()
    guest.watch(Order(tmp_path / "later"))
    assert guest.do("helper") == helper
    assert not of_guest.ended
    guest.kill()
    wait_until(lambda: not is_guardian(helper), "the helper ends after its last guest")
    assert (of_guest.ended, of_host.ended) == (True, False)


@pytest.mark.long
def test_guest_outlives_its_host_and_its_helper(start, tmp_path, monkeypatch):
    hosts = {helper: process for process, helper in (start() for _ in range(HELPERS_MAX))}
    guest, helper = start()
    monkeypatch.setenv("PASSWORD", "two")
    assert start()[1] not in hosts, "a process with another environment needs its own helper"
    of_guest, of_host = Order(tmp_path / "guest"), Order(tmp_path / "host")
    guest.watch(of_guest)
    hosts[helper].watch(of_host)
    hosts[helper].kill()
    wait_until(lambda: of_host.ended, "the host's session ends")
    os.kill(helper, signal.SIGKILL)
    wait_until(lambda: guest.do("helper") not in (None, helper), "the guest has a new helper")
    assert not of_guest.ended
    guest.kill()
    wait_until(lambda: of_guest.ended, "the guest's session ends")


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_workers_that_dropped_their_privileges_can_share():
    code = """if True:
        import os
        from incumbent.system import siblings
        siblings.__file__ = os.devnull  # the other user may not read this checkout
        os.setuid(65534)
        print(len(siblings.surroundings()))
    """
    assert subprocess.check_output([sys.executable, "-c", code], text=True) == "32\n"


async def test_a_failure_with_a_guest_is_logged_by_the_guest_and_the_host(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)  # the path of a socket must be short
    loop = asyncio.get_running_loop()

    async def next_reply(link, frames):
        while (body := frames.take()) is None:
            data = await loop.sock_recv(link, FRAME_BYTES_MAX)
            assert data
            frames.feed(data)
        return REPLY_CODEC.decode(body)

    hello = GuardianHello(os.getpid(), process_start_ticks(os.getpid()), 1.0)
    host, helper = socket.socketpair()
    listener = socket.create_server("guests", family=socket.AF_UNIX)
    with host, helper, socket.socket(socket.AF_UNIX) as cancelled, socket.socket(socket.AF_UNIX) as guest:
        cancelled.connect("guests")
        cancelled.close()  # this is no failure
        guest.connect("guests")
        guest.sendall(COMMAND_CODEC.encode(hello) * 2)
        host.sendall(COMMAND_CODEC.encode(replace(hello, listener_fd=listener.detach())))
        for link in (host, helper, guest):
            link.setblocking(False)
        guarding = asyncio.create_task(guard(helper, helper))
        text = f"stopped guarding process {os.getpid()}: ProtocolViolation: a second hello"
        for link in (guest, host):
            frames = FrameReader(FRAME_BYTES_MAX)
            assert await next_reply(link, frames) == GuardianReady(os.getpid())
            assert await next_reply(link, frames) == GuardianLogLine(logging.WARNING, text)
        host.sendall(COMMAND_CODEC.encode(Quit()))
        assert await guarding == 0
