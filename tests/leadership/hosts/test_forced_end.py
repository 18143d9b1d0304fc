"""A body that does not end is ended by force, inside the lease."""

import asyncio
import logging
import queue
import signal
import sysconfig
import threading
import time
from contextlib import suppress
from pathlib import Path
from unittest.mock import Mock

import pytest

from incumbent.engines.api import Session
from incumbent.errors import LeadershipLost, Unsupported
from incumbent.leadership.connect import Cluster
from incumbent.leadership.core.workers import Workers
from incumbent.leadership.hosts import body as body_module
from incumbent.leadership.hosts.body import Body, ThreadMarker
from incumbent.leadership.hosts.cancellation import Cancellation
from incumbent.leadership.hosts.options import OnStuck
from incumbent.leadership.reasons import Reason
from incumbent.leadership.support.environment import log
from incumbent.leadership.term import Term
from incumbent.system import native
from tests.leadership.hosts.test_real_time import run_script
from tests.leadership.lab import NS, TTL_S, Lab, cut, mend, until
from tests.sim.loop import Simulation, simulate

GRACE_S = 1.0
FREE_THREADED = bool(sysconfig.get_config_var("Py_GIL_DISABLED"))
Forced = tuple[float, OnStuck, Reason]


@pytest.fixture
def forced(monkeypatch: pytest.MonkeyPatch) -> list[tuple[OnStuck, Reason]]:
    """Replaces the force: notes what would have been done to the body."""
    done: list[tuple[OnStuck, Reason]] = []

    def force(self: Body, how: OnStuck, election: str, reason: Reason, _: object) -> None:
        if not self.workers.is_idle():
            done.append((how, reason))

    monkeypatch.setattr(body_module.Body, "force", force)
    return done


async def stubborn(cluster: Cluster, terms: list[Term], go: asyncio.Event, on_stuck: OnStuck) -> None:
    """Lead, and ignore all cancellations until `go`."""
    async with cluster.election("e", on_stuck=on_stuck.value, grace=GRACE_S, fenced=True).campaign() as term:
        terms.append(term)
        while not go.is_set():
            try:
                await go.wait()
            except asyncio.CancelledError:
                continue


def test_force_comes_after_the_grace_and_inside_the_lease(forced: list[tuple[OnStuck, Reason]]) -> None:
    """P27: a leader without contact first has its grace. Force follows while the engine still holds the session."""

    async def story(sim: Simulation) -> None:
        lab = Lab(sim)
        engine = lab.engine()
        terms: list[Term] = []
        go = asyncio.Event()
        async with lab.connect(engine) as cluster:
            task = asyncio.create_task(stubborn(cluster, terms, go, OnStuck.EXIT))
            await until(lambda: terms)
            await asyncio.sleep(3 * TTL_S)
            assert terms[0].is_valid
            assert terms[0].remaining() <= TTL_S - GRACE_S
            cut(engine)
            await until(lambda: not terms[0].is_valid)
            lost_s = lab.now_s
            await until(lambda: forced)
            assert GRACE_S - 0.02 <= lab.now_s - lost_s <= GRACE_S + 0.02
            (session,) = lab.store.sessions.values()
            assert sim.clock.now_ns() < session.renewed_ns + TTL_S * NS
            assert forced[0] == (OnStuck.EXIT, Reason.RENEW_TIMEOUT)
            mend(engine)
            go.set()
            with pytest.raises(LeadershipLost):
                await task
            done = len(forced)
            await asyncio.sleep(TTL_S)
            assert len(forced) == done

    simulate(story)


def test_a_body_that_ends_in_its_grace_is_left_alone(forced: list[tuple[OnStuck, Reason]]) -> None:
    """P27: The body is cancelled before the lease can expire. If it does not end, the configured force is used."""

    async def story(sim: Simulation) -> None:
        lab = Lab(sim)
        engine = lab.engine()

        async def lead(cluster: Cluster) -> None:
            async with cluster.election("e", on_stuck="exit", grace=GRACE_S).campaign():
                cut(engine)
                try:
                    await asyncio.Event().wait()
                finally:
                    await asyncio.sleep(0.9 * GRACE_S)

        async with lab.connect(engine) as cluster:
            with pytest.raises(LeadershipLost):
                await lead(cluster)
            await asyncio.sleep(2 * TTL_S)
            mend(engine)
        assert forced == []

    simulate(story)


def test_draining_after_an_end_of_our_own_will_is_not_hurried(forced: list[tuple[OnStuck, Reason]]) -> None:
    """P27, P39: the session is renewed while the body ends. Only the end of the lease limits it."""

    async def story(sim: Simulation) -> None:
        lab = Lab(sim)
        engine = lab.engine()
        terms: list[Term] = []
        go = asyncio.Event()
        async with lab.connect(engine) as cluster:
            task = asyncio.create_task(stubborn(cluster, terms, go, OnStuck.EXIT))
            await until(lambda: terms)
            resigning = asyncio.create_task(cluster.election("e").resign())
            await asyncio.sleep(10 * TTL_S)
            assert not terms[0].is_valid
            assert forced == []
            assert len(lab.members()) == 1
            cut(engine)
            await until(lambda: forced)
            (session,) = lab.store.sessions.values()
            assert sim.clock.now_ns() < session.renewed_ns + TTL_S * NS
            mend(engine)
            go.set()
            with pytest.raises(LeadershipLost):
                await task
            await resigning

    simulate(story)


def test_after_the_engines_word_the_grace_counts_from_there(forced: list[tuple[OnStuck, Reason]]) -> None:
    """P27: the engine ended the term, so another candidate may lead already."""

    async def story(sim: Simulation) -> None:
        lab = Lab(sim)
        terms: list[Term] = []
        go = asyncio.Event()
        async with lab.connect() as cluster:
            task = asyncio.create_task(stubborn(cluster, terms, go, OnStuck.RAISE))
            await until(lambda: terms)
            (member,) = lab.store.groups["e"].members
            lab.store.remove("e", member.id, member.revision)
            await until(lambda: not terms[0].is_valid)
            lost_s = lab.now_s
            await until(lambda: forced)
            assert GRACE_S - 0.02 <= lab.now_s - lost_s <= GRACE_S + 0.02
            assert forced[0][1] is Reason.EVICTED
            await until(lambda: len(forced) >= 3)  # it is raised again for as long as the body runs
            go.set()
            with pytest.raises(LeadershipLost):
                await task

    simulate(story)


def test_a_blocked_loop_does_not_hinder_it(forced: list[tuple[OnStuck, Reason]]) -> None:
    """P20, P27: everything happens on the alarm's thread."""

    async def story(sim: Simulation) -> None:
        lab = Lab(sim)
        async with lab.connect() as cluster:
            with pytest.raises(LeadershipLost, match="loop_stall"):
                async with cluster.election("e", on_stuck="kill", grace=GRACE_S).campaign():
                    before_ns = sim.clock.now_ns()
                    sim.block_loop(TTL_S - 0.05)
                    assert forced[0] == (OnStuck.KILL, Reason.LOOP_STALL)
                    assert sim.clock.now_ns() - before_ns < TTL_S * NS

    # The process that kills has its own tests, and knows only real time.
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("incumbent.leadership.context.ClientContext.watchdog", no_watchdog)
        simulate(story)


def test_a_lag_that_leaves_no_room_for_a_grace_is_refused() -> None:
    """No member remains."""

    async def story(sim: Simulation) -> None:
        lab = Lab(sim)
        engine = lab.engine()
        open_session = engine.open_session

        async def late(ttl: float, request_id: str, *, release_delay: float = 0.0) -> Session:
            session = await open_session(ttl, request_id, release_delay=release_delay)
            return Session(session.ref, session.ttl, lag=0.4 * TTL_S)

        engine.open_session = late  # type: ignore[method-assign]
        async with lab.connect(engine) as cluster:
            with pytest.raises(Unsupported, match="longer TTL"):
                async with cluster.election("e", on_stuck="exit", grace=GRACE_S).campaign():
                    pytest.fail("entered")
            async with cluster.election("e").campaign() as term:
                assert term.is_valid

    simulate(story)


async def no_watchdog(_: object) -> None:
    return None


class Told:
    """A process killer that notes its calls."""

    def __init__(self) -> None:
        self.deadlines: dict[int, int] = {}
        self.moves = 0

    def hold(self, key: int, deadline_ns: int) -> None:
        self.moves += 1
        self.deadlines[key] = deadline_ns

    def release(self, key: int) -> None:
        del self.deadlines[key]


def test_the_watchdog_is_told_every_deadline_beforehand_and_none_after_the_end(
    forced: list[tuple[OnStuck, Reason]],
) -> None:
    """P27: at each renewal, also while the body ends. A late call after that changes nothing."""

    async def story(sim: Simulation) -> None:
        lab, watchdog = Lab(sim), Told()

        async def given(_: object) -> Told:
            return watchdog

        with pytest.MonkeyPatch.context() as patch:
            patch.setattr("incumbent.leadership.context.ClientContext.watchdog", given)
            async with lab.connect() as cluster:
                election = cluster.election("e", on_stuck="kill", grace=GRACE_S)
                campaign = election.campaign()
                resigned: list[asyncio.Task[bool]] = []

                async def lead() -> None:
                    async with campaign as term:
                        for _ in range(100):
                            await asyncio.sleep(0.2)
                            (told_ns,) = watchdog.deadlines.values()
                            assert term._term_state.deadline_ns + GRACE_S * NS == told_ns
                        assert watchdog.moves >= 10
                        resigned.append(asyncio.create_task(election.resign()))
                        with suppress(asyncio.CancelledError):
                            await asyncio.Event().wait()
                        for _ in range(10):
                            await asyncio.sleep(TTL_S / 5)
                            (told_ns,) = watchdog.deadlines.values()
                            assert told_ns - term._term_state.now_ns() > TTL_S * NS / 2

                with pytest.raises(LeadershipLost, match="resigned"):
                    await lead()
                assert watchdog.deadlines == {}
                assert campaign._active.forced_end is not None
                campaign._active.forced_end.moved()
                assert watchdog.deadlines == {}
                await resigned[0]
        assert forced == []

    simulate(story)


# --- the force itself -------------------------------------------------------------------------------------------------


def work_until(done: list[bool]) -> None:
    """Takes no lock, which an exception from another thread could leave locked."""
    while not done:
        time.sleep(0.001)


LOOP_THREAD = native.ThreadOrGreenlet()


def new_body(*, in_task=False):
    """The work of a term that the current task has entered."""
    body = Body(Workers(), Cancellation("e"), None)
    body.term_state = Mock()
    if in_task:
        body.workers.add(Mock(is_running=lambda: True))
    return body


async def test_raising_in_a_thread_ends_python_code_and_nothing_after_it() -> None:
    """P27: the exception is repeated while the body runs, and never raised after that."""
    body = new_body()
    raised: list[str] = []
    done: list[bool] = []
    steps = queue.SimpleQueue[str]()

    def step(name: str) -> None:
        try:
            steps.put(name)
            work_until(done)
        except LeadershipLost as error:
            raised.append(str(error))

    def work() -> None:
        with ThreadMarker(body, lambda: None):
            step("first")
            step("second")
        step("left")

    thread = threading.Thread(target=work)
    thread.start()
    try:
        for name in ("first", "second", "left"):
            assert steps.get(timeout=30) == name
            body.force(OnStuck.RAISE, "e", Reason.STUCK, LOOP_THREAD)
    finally:
        done.append(True)
        thread.join()
    assert raised == ["leadership lost: stuck (raised because the work did not stop in time)"] * 2


async def test_an_exception_for_a_thread_that_is_leaving_is_dropped(monkeypatch: pytest.MonkeyPatch) -> None:
    """The thread must not wait for a lock here: on Python 3.14 the exception left it locked."""
    body = new_body()
    done: list[bool] = []
    steps = queue.SimpleQueue[str]()
    raise_in = native._raise_in_thread

    def raise_during_the_exit(thread_id: int, error: type[BaseException]) -> None:
        if issubclass(error, LeadershipLost):
            done.append(True)
            deadline_s = time.monotonic() + 30
            while body.marked():
                assert time.monotonic() < deadline_s
                time.sleep(0.001)
        raise_in(thread_id, error)

    def work() -> None:
        with ThreadMarker(body, lambda: None):
            steps.put("entered")
            work_until(done)
        steps.put("left")

    monkeypatch.setattr(native, "_raise_in_thread", raise_during_the_exit)
    thread = threading.Thread(target=work)
    thread.start()
    assert steps.get(timeout=30) == "entered"
    body.force(OnStuck.RAISE, "e", Reason.STUCK, LOOP_THREAD)
    assert steps.get(timeout=30) == "left"
    thread.join()


async def test_force_does_not_wait_for_the_log() -> None:
    """P27: the stuck body may hold the log's lock itself."""
    task = asyncio.create_task(asyncio.Event().wait())
    body = new_body(in_task=True)
    body.cancellation.task = lambda: task
    handler = logging.StreamHandler()
    log.addHandler(handler)
    handler.acquire()
    try:
        force = threading.Thread(target=body.force, args=(OnStuck.RAISE, "e", Reason.STUCK, LOOP_THREAD))
        force.start()
        force.join(10)
        assert not force.is_alive()
        with pytest.raises(asyncio.CancelledError):
            await task
    finally:
        handler.release()
        log.removeHandler(handler)


async def test_a_body_that_has_ended_is_never_forced() -> None:
    task = asyncio.current_task()
    assert task is not None
    body = new_body()
    for how in OnStuck:
        body.force(how, "e", Reason.STUCK, LOOP_THREAD)
    await asyncio.sleep(0.01)
    assert task.cancelling() == 0


async def test_a_body_at_an_await_is_cancelled_again() -> None:
    """P27: no exception is raised in the event loop itself."""
    body: list[Body] = []

    async def ignore() -> int:
        body.append(new_body(in_task=True))
        cancellations = 0
        while cancellations < 3:
            try:
                await asyncio.Event().wait()
            except asyncio.CancelledError:
                cancellations += 1
        return cancellations

    task = asyncio.create_task(ignore())
    await asyncio.sleep(0)
    while not task.done():
        await asyncio.to_thread(body[0].force, OnStuck.RAISE, "e", Reason.STUCK, LOOP_THREAD)
        await asyncio.sleep(0)
    assert await task == 3


STUCK = """
    import asyncio, ctypes, sys, time
    import incumbent

    directory, on_stuck, what, ttl = sys.argv[1], sys.argv[2], sys.argv[3], 1.0

    def now():
        return time.clock_gettime(time.CLOCK_BOOTTIME)

    def work(term):
        print(now() + term.remaining(), flush=True)
        if what == "C code":
            ctypes.PyDLL(None).usleep(3_000_000)  # holds the interpreter's lock
        else:
            end = now() + 3
            while now() < end:
                time.sleep(0.001)
        print("never ended", flush=True)

    async def lead():
        async with incumbent.connect(f"local://{directory}", ttl=ttl) as cluster:
            async with cluster.election("e", on_stuck=on_stuck, fenced=True).campaign() as term:
                work(term)

    def lead_blocking():
        import logging
        logging.disable(logging.CRITICAL)
        with incumbent.blocking.connect(f"local://{directory}", ttl=ttl) as cluster:
            async def away(_):
                raise incumbent.EngineUnavailable("cut off")
            cluster._connection().cluster.engine.renew = away
            with cluster.election("e", on_stuck=on_stuck, fenced=True).campaign() as term:
                work(term)

    try:
        lead_blocking() if what == "a thread" else asyncio.run(lead())
    except incumbent.LeadershipLost as lost:
        print(lost.reason, now(), flush=True)
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("on_stuck", "what", "code"),
    [
        ("raise", "Python code", 0),
        ("raise", "a thread", 0),
        ("raise", "C code", None),
        ("exit", "Python code", body_module.EXIT_CODE),
        ("exit", "a thread", body_module.EXIT_CODE),
        ("exit", "C code", body_module.EXIT_CODE if FREE_THREADED else None),
        ("kill", "Python code", -signal.SIGKILL),
        ("kill", "a thread", -signal.SIGKILL),
        ("kill", "C code", -signal.SIGKILL),
    ],
)
@pytest.mark.timing
def test_what_force_reaches(tmp_path: Path, on_stuck: str, what: str, code: int | None) -> None:
    """P20, P27: a body that blocks the event loop, one in a thread, and C code that holds the interpreter's lock. The
    last is ended only by another process; the other ways act when the lock is released, long after the lease."""
    with run_script(STUCK, str(tmp_path / "x"), on_stuck, what) as process:
        try:
            said = process.communicate(timeout=20)[0].split()
        finally:
            process.kill()
    outlived_s = time.clock_gettime(time.CLOCK_BOOTTIME) - float(said[0])
    if code is None:
        assert outlived_s > 1.5
        return
    assert process.returncode == code
    assert outlived_s < 1.5
    if code == 0:
        assert said[1] in ("loop_stall", "renew_timeout")
