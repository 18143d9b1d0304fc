"""Identical workers share a few helpers, and each one's sessions end only at its own death."""

import os
import signal
import subprocess
import sys
from contextlib import ExitStack

import pytest

from incumbent.guardian.guests import HELPERS_MAX
from tests.guardian.harness import Order, guarded, install_recorder, is_guardian, wait_until

pytestmark = pytest.mark.slow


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
