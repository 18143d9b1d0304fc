"""A client's timeout is a limit. A dead holder or a promotion raises RetryLater, and the wait continues by itself."""

import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

from incumbent import Client, EngineUnavailable, RetryLater
from tests.engines.test_known_waits import LEAVES_A_SESSION, replicated
from tests.servers.every import EVERY
from tests.servers.redis import redis

pytestmark = [pytest.mark.slow, pytest.mark.linux, pytest.mark.timeout(120)]
TTL_S = 12
DIES = """
import contextlib, os, sys, incumbent
# The option forbids marks, so each client has to watch for a whole TTL.
client = incumbent.Client(sys.argv[1], ttl=sys.argv[2], guardian=False, require=["survives_clock_step"])
with contextlib.ExitStack() as stack:
    for name in sys.argv[3:]:
        for hold in (client.lock(name), client.semaphore(name, 1), client.election(name).campaign()):
            stack.enter_context(hold)
    os._exit(0)
"""


def enters(hold):
    with hold as value:
        return value is not None


CALLS = {
    "hold": lambda client, name: enters(client.lock(name).hold(timeout=1)),
    "at-once": lambda client, name: enters(client.lock(name).hold(timeout=0)),
    "acquire": lambda client, name: (lock := client.lock(name)).acquire(timeout=1) and not lock.release(),
    "skip": lambda client, name: client.locked(name, if_taken="skip", timeout=1)(lambda: True)(),
    "raise": lambda client, name: client.locked(name, if_taken="raise")(lambda: True)(),
    "campaign": lambda client, name: enters(client.election(name).campaign(timeout=1)),
    "slot": lambda client, name: enters(client.semaphore(name, 1).hold(timeout=1)),
    "slot-at-once": lambda client, name: enters(client.semaphore(name, 1).hold(timeout=0)),
}


def skips_without_a_timeout(client):
    return client.locked("patient", if_taken="skip")(lambda: "ran")()


def retry_after(client, call):
    with pytest.raises(RetryLater, match=r"retry in \d+") as raised:
        pytest.fail(f"{call} returned {CALLS[call](client, call)}")
    return raised.value


def retried(client, call):
    """Returns the error of a first call, and the result of one more at the time that it names."""
    error = retry_after(client, call)
    time.sleep(error.retry_after + 0.5)
    return error, CALLS[call](client, call)


@contextmanager
def with_a_dead_holder(engine, directory):
    with EVERY[engine](directory) as url:
        subprocess.run([sys.executable, "-c", DIES, url, str(TTL_S), *CALLS, "patient"], check=True)
        time.sleep(TTL_S + 2)  # until then it looks alive
        yield url


@pytest.mark.parametrize(
    "engine",
    ["postgresql", *(pytest.param(each, marks=pytest.mark.long) for each in ("mysql", "kubernetes"))],
)
def test_a_dead_holder_raises_retry_later_and_is_gone_at_that_time(engine, tmp_path):
    with (
        with_a_dead_holder(engine, tmp_path) as url,
        Client(url) as client,
        Client(url) as other,
        ThreadPoolExecutor(3 * len(CALLS)) as pool,
    ):
        firsts = [pool.submit(retried, client, call) for call in CALLS]
        in_front = pool.submit(enters, client.lock("patient").hold(timeout=4))
        time.sleep(3)
        patient = pool.submit(skips_without_a_timeout, other)
        # Callers behind each other, in one process and in two, must not see each other as the holder.
        for crowd in [pool.submit(retry_after, each, "hold") for each in (client, other) * 3]:
            crowd.result()
        with pytest.raises(RetryLater):
            enters(client.lock("hold").try_hold(0.1))
        for first in firsts:
            error, has_entered = first.result()
            assert "probably dead" in str(error)
            assert 2 < error.retry_after <= TTL_S + 1
            assert has_entered
        assert isinstance(in_front.exception(), RetryLater)
        assert patient.result() == "ran"


@pytest.mark.long
@pytest.mark.parametrize("engine", ["postgresql", "mysql", "kubernetes"])
def test_a_dead_holder_expires_without_a_second_call(engine, tmp_path):
    # The option also turns off the engine's own search for overdue sessions.
    with (
        with_a_dead_holder(engine, tmp_path) as url,
        Client(url, require="survives_clock_step") as client,
    ):
        time.sleep(retry_after(client, "at-once").retry_after + 2)
        with Client(url) as newcomer:
            assert CALLS["at-once"](newcomer, "at-once")


@pytest.mark.parametrize("engine", ["redis", "postgresql", pytest.param("mysql", marks=pytest.mark.long)])
def test_a_promotion_raises_retry_later_and_is_over_at_that_time(engine, tmp_path):
    with (
        replicated(engine, tmp_path) as (servers, old, new, catch_up),
        ThreadPoolExecutor(len(CALLS) + 1) as pool,
    ):
        subprocess.run([sys.executable, "-c", LEAVES_A_SESSION, old, str(TTL_S)], check=True)
        catch_up()
        servers.kill()
        servers.promote()
        with Client(new, ttl=TTL_S) as client, Client(new, ttl=TTL_S) as other:
            patient = pool.submit(skips_without_a_timeout, other)
            for error, has_entered in pool.map(lambda call: retried(client, call), CALLS):
                assert "earlier leases" in str(error)
                assert has_entered
            assert patient.result() == "ran"


def test_an_outage_is_reported_while_a_lease_still_holds(tmp_path):
    with redis(tmp_path) as server, Client(server.url()) as client, ThreadPoolExecutor(len(CALLS)) as pool:
        lock = client.lock("held")
        lock.acquire()
        server.kill()
        calls = [pool.submit(CALLS[call], client, call) for call in CALLS]
        assert {type(call.exception()) for call in calls} == {EngineUnavailable}
        assert lock.term.is_valid
