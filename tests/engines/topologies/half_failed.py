"""The scenarios in which a server is neither up nor down. Their processes use a `Client` without options."""

import time
from contextlib import ExitStack, closing

import incumbent
from incumbent.leadership.core.lease import RELEASE_DELAY_S
from tests.engines.topologies import caller
from tests.engines.topologies.application import CLIENT_TTL_S, OLD
from tests.engines.topologies.programs import Programs

LEASE_S = CLIENT_TTL_S + RELEASE_DELAY_S
OUTAGE_S = 40.0
HEAD_START_S = 6.0
"""The waiters have the recovered server to themselves for this long, so that the holder can't win by luck."""
PROGRESS_S = 2 * LEASE_S + 15
AWAKE_S = LEASE_S + 5
"""How long a sleeping server runs after its last use. A server that expires sessions itself needs a lease for that."""
LEASES_UNTIL_FREE = 8
WAITERS = ("second", "third")
"""The third in line reads more often than the second."""


def callers(run):
    return closing(Programs((caller.__name__, run.servers.new_url), run.standing.log))


def expect_soon(run, condition, problem):
    end_s = time.monotonic() + PROGRESS_S
    while not condition():
        run.expect(time.monotonic() < end_s, problem)
        time.sleep(0.2)


def start_holder(run, programs, name, lock):
    programs.start(name, lock)
    expect_soon(run, lambda: programs.state(name) == "inside", "a free lock was not acquired")


def expect_queue(run, lock, length):
    with closing(incumbent.Client(run.servers.new_url)) as client:
        queue = client.election(f"lock/{lock}")
        expect_soon(run, lambda: len(queue.candidates()) == length, "a waiter did not join")


def expect_new_leader(run):
    run.connect(OLD)
    run.campaign(OLD)
    run.expect_work(OLD)


def write_outage(run, *, fault):
    """Reads work, and writes don't, for more than a lease. A live holder keeps its lock, and a dead one loses it."""
    with callers(run) as programs:
        waiting = set(WAITERS)

        def entered():
            return [name for name in waiting if programs.state(name) == "inside"]

        start_holder(run, programs, "holder", "held")
        start_holder(run, programs, "dead", "abandoned")
        programs.start("heir", "abandoned")
        for name in WAITERS:
            programs.start(name, "held")
        expect_queue(run, "held", 1 + len(WAITERS))
        expect_queue(run, "abandoned", 2)
        with ExitStack() as outage:
            outage.enter_context(getattr(run.servers, fault)())
            programs.crash("dead")
            time.sleep(OUTAGE_S)
            with programs.paused("holder"):
                run.inflict(outage.close)
                time.sleep(HEAD_START_S)
        time.sleep(LEASE_S)
        run.expect(not entered(), "a waiter entered while the block was running")
        expect_soon(run, lambda: programs.state("heir") == "inside", "a dead holder's lock was not freed")
        holder = "holder"
        while waiting:
            programs.proceed(holder)
            expect_soon(run, entered, "no waiter got the released lock")
            holder, *others = entered()
            run.expect(not others, "two waiters entered together")
            waiting.remove(holder)
    expect_new_leader(run)


def sleeping(run):
    """The server stops between pairs of short-lived callers, one of which must get a dead holder's lock."""
    with callers(run) as programs:

        def wake_and_call():
            time.sleep(AWAKE_S)
            run.servers.kill()
            run.inflict(run.servers.start)
            for name in WAITERS:
                programs.start(name, "abandoned", "1")
            expect_soon(run, lambda: all(map(programs.state, WAITERS)), "a caller outlasted its timeout")
            for name in WAITERS:
                programs.crash(name)
            return [programs.state(name) for name in WAITERS]

        start_holder(run, programs, "dead", "abandoned")
        programs.crash("dead")
        outcomes = wake_and_call()
        free_s = time.monotonic() + LEASES_UNTIL_FREE * LEASE_S
        while "ran" not in outcomes:
            run.expect(run.calm_since < free_s, f"no short-lived caller got the lock: {outcomes}")
            outcomes += wake_and_call()
    expect_new_leader(run)
