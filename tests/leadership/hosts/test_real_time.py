"""What a simulation cannot show: real threads, a real stop, a real fork."""

import asyncio
import json
import os
import signal
import subprocess
import sys
import textwrap
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import pytest

import incumbent
from incumbent.leadership.reasons import Reason
from incumbent.leadership.term import Term
from incumbent.system.clock import BoottimeClock
from tests.engines.stranger import StrangerEngine, StrangerStore
from tests.leadership.lab import cut

TTL_S = 0.6
CLOCK = BoottimeClock()


async def lead(act: Callable[[Term, StrangerEngine], object]) -> str:
    """Lead in real time, call `act`, and return the reason of the loss."""
    engine = StrangerEngine(StrangerStore(CLOCK.now_ns))
    async with incumbent.connect(engine=engine, ttl=TTL_S) as cluster:
        try:
            async with cluster.election("e").campaign() as term:
                act(term, engine)
                await asyncio.sleep(5 * TTL_S)
        except incumbent.LeadershipLost as lost:
            engine.on_request = None
            return lost.reason
    return "never"


@pytest.mark.slow
async def test_a_body_that_blocks_the_loop_cannot_hide_its_end() -> None:
    """P20, P27: the alarm's thread ends the term in time while the event loop is blocked."""

    def block(term: Term, _: StrangerEngine) -> None:
        ended_s: list[float] = []
        term_state = term._term_state

        def look() -> None:
            while term_state._term_lease.leads:  # without asking the seat, which would notice by itself
                time.sleep(0.001)
            ended_s.append(CLOCK.now_ns() / 1e9)

        looker = threading.Thread(target=look)
        looker.start()
        deadline_s = term_state.deadline_ns / 1e9
        time.sleep(1.3 * TTL_S)
        looker.join()
        assert 0 <= ended_s[0] - deadline_s < 0.25 * TTL_S

    assert await lead(block) == Reason.LOOP_STALL


@pytest.mark.slow
async def test_a_body_in_a_thread_sees_the_end_by_asking() -> None:
    """P28: at the deadline at the latest, without I/O."""
    looked: list[int] = []

    def work(term: Term, engine: StrangerEngine) -> None:
        cut(engine)

        def poll() -> None:
            asked_ns = CLOCK.now_ns()
            while term.is_valid:
                looked.append(asked_ns)
                time.sleep(0.001)
                asked_ns = CLOCK.now_ns()

        threading.Thread(target=poll).start()
        deadline_ns.append(term._term_state.deadline_ns)

    deadline_ns: list[int] = []
    assert await lead(work) == Reason.RENEW_TIMEOUT
    assert looked
    assert looked[-1] < deadline_ns[0]


@pytest.mark.slow
@pytest.mark.parametrize("is_awaited", [True, False])
async def test_nobody_follows_a_leader_whose_thread_works_on(*, is_awaited: bool) -> None:
    """P39: cancelling the block does not end the thread. One that the block doesn't await is only known by its marker."""
    store = StrangerStore(CLOCK.now_ns)
    began, ended = threading.Event(), threading.Event()

    def crunch(term: Term) -> None:
        with term.in_this_thread():
            began.set()
            time.sleep(2 * TTL_S)
            ended.set()

    async def lead(election: incumbent.Election) -> None:
        async with election.campaign() as term:
            if is_awaited:
                await asyncio.to_thread(crunch, term)
            else:
                threading.Thread(target=crunch, args=(term,)).start()
                await asyncio.Event().wait()

    async with (
        incumbent.connect(engine=StrangerEngine(store), ttl=TTL_S) as one,
        incumbent.connect(engine=StrangerEngine(store), ttl=TTL_S) as two,
    ):
        election = one.election("e", fenced=True)
        leading = asyncio.create_task(lead(election))
        await asyncio.to_thread(began.wait)
        resigning = asyncio.create_task(election.resign())
        async with two.election("e", fenced=True).campaign():
            assert ended.is_set(), "both acted"
        assert await resigning
        with pytest.raises(incumbent.LeadershipLost, match="resigned"):
            await leading


@pytest.mark.slow
async def test_a_thread_that_works_on_past_a_loss_is_reached_by_force() -> None:
    """P27: although its `await` ended long before. Tests in simulated time show that this is inside the lease."""
    engine = StrangerEngine(StrangerStore(CLOCK.now_ns))
    began, ended = threading.Event(), threading.Event()

    def crunch(term: Term) -> None:
        with suppress(incumbent.LeadershipLost), term.in_this_thread():
            began.set()
            until_s = time.monotonic() + 20 * TTL_S
            while time.monotonic() < until_s:
                time.sleep(0.005)
            return
        ended.set()

    async with incumbent.connect(engine=engine, ttl=TTL_S) as cluster:
        with pytest.raises(incumbent.LeadershipLost):
            async with cluster.election("e", on_stuck="raise").campaign() as term:
                crunching = asyncio.create_task(asyncio.to_thread(crunch, term))
                await asyncio.to_thread(began.wait)
                cut(engine)
                await crunching
        assert await asyncio.to_thread(ended.wait, 10 * TTL_S)
        engine.on_request = None


def test_many_threads_agree_that_it_is_over() -> None:
    """Once one thread saw False, all do, whatever renewals arrive, and the end is reported once."""
    from random import Random

    from incumbent.leadership.core.lease import SessionLease, TermLease
    from incumbent.leadership.core.term_state import TermState

    for seed in range(20):
        now_ns = CLOCK.now_ns()
        lease = SessionLease(ttl_ns=10_000_000, lag_ns=0, sent_ns=now_ns, rng=Random(seed))
        term_lease = TermLease(lease)
        term_lease.joined()
        term_lease.elected(now_ns, now_ns)  # however long this machine takes to come here
        told: list[int] = []
        term_state = TermState(term_lease, CLOCK, lambda told=told: told.append(1))  # type: ignore[misc]
        over = threading.Event()
        revived: list[int] = []

        def ask(
            term_state: TermState = term_state, over: threading.Event = over, revived: list[int] = revived
        ) -> None:
            for _ in range(300):
                was_over = over.is_set()
                if not term_state.remaining_ns():
                    over.set()
                elif was_over:
                    revived.append(1)

        threads = [threading.Thread(target=ask) for _ in range(3)]
        for thread in threads:
            thread.start()
        while any(thread.is_alive() for thread in threads):
            lease.renewal_confirmed(lease.renewal_sent(CLOCK.now_ns()))
            term_state.renewed()
            if seed % 2:
                term_state.end(Reason.RESIGNED)
        for thread in threads:
            thread.join()
        term_state.end(Reason.RESIGNED)
        assert revived == []
        assert told == [1]


def run_script(script: str, *arguments: str) -> subprocess.Popen[str]:
    return subprocess.Popen(
        [sys.executable, "-W", "ignore::DeprecationWarning", "-c", textwrap.dedent(script), *arguments],
        stdout=subprocess.PIPE,
        text=True,
    )


STOPPED = """
    import asyncio, json, sys, time
    import incumbent

    def now():
        return time.clock_gettime(time.CLOCK_BOOTTIME)

    async def main():
        async with incumbent.connect(f"local://{sys.argv[1]}", ttl=float(sys.argv[2])) as cluster:
            try:
                async with cluster.election("e").campaign() as term:
                    last = now()
                    print("leading", flush=True)
                    while True:
                        before = now()
                        if before - last > float(sys.argv[2]):  # the first instructions after the stop
                            print(json.dumps({"valid": term.is_valid, "remaining": term.remaining()}), flush=True)
                        last = before
                        await asyncio.sleep(0)
            except incumbent.LeadershipLost as lost:
                print(json.dumps(lost.reason), flush=True)

    asyncio.run(main())
"""


@pytest.mark.slow
def test_a_process_that_was_stopped_past_its_ttl_knows_at_its_first_look(tmp_path: Path) -> None:
    """P11, with a real SIGSTOP."""
    with run_script(STOPPED, str(tmp_path / "x"), str(TTL_S)) as process:
        assert process.stdout is not None
        try:
            assert process.stdout.readline() == "leading\n"
            os.kill(process.pid, signal.SIGSTOP)
            os.waitid(os.P_PID, process.pid, os.WSTOPPED)
            time.sleep(2 * TTL_S)
            os.kill(process.pid, signal.SIGCONT)
            said = process.communicate(timeout=20)[0].splitlines()
        finally:
            process.kill()
    assert json.loads(said[-1]) == "expired"
    # The loop may have run before the body did; when the body was first, it saw that it was over.
    assert all(json.loads(line) == {"valid": False, "remaining": 0.0} for line in said[:-1])


FORKED = """
    import asyncio, json, os, sys
    import incumbent

    class InTheChild(Exception):
        pass

    async def main():
        read, write = os.pipe()
        try:
            async with incumbent.connect(f"local://{sys.argv[1]}", ttl=float(sys.argv[2])) as cluster:
                election = cluster.election("e")
                async with election.campaign() as term:
                    child = os.fork()
                    if child == 0:
                        seen = {"valid": term.is_valid, "remaining": term.remaining(), "reason": term.reason}
                        os.write(write, json.dumps(seen).encode())
                        raise InTheChild  # runs through both `async with`
                    status = os.waitpid(child, 0)[1]
                    deadline_ns = term._term_state.deadline_ns
                    while term._term_state.deadline_ns == deadline_ns:  # until the parent has renewed
                        await asyncio.sleep(0.01)
                    print(json.dumps({"child": json.loads(os.read(read, 1000)), "status": status,
                                      "valid": term.is_valid,
                                      "leader": (await election.leader()).token == term.token}))
        except InTheChild:
            os._exit(0)  # asyncio itself must not run in a forked child: it shares its epoll with the parent's loop

    asyncio.run(main())
"""


@pytest.mark.slow
def test_a_forked_child_never_leads_and_harms_nobody(tmp_path: Path) -> None:
    """P75: also when it leaves the parent's blocks. The parent still leads and renews."""
    ttl_s = 4.0  # the test waits for one renewal, not for the TTL
    with run_script(FORKED, str(tmp_path / "x"), str(ttl_s)) as process:
        try:
            said = process.communicate(timeout=20)[0]
        finally:
            process.kill()
    assert json.loads(said) == {
        "child": {"valid": False, "remaining": 0.0, "reason": "forked"},
        "status": 0,
        "valid": True,
        "leader": True,
    }
