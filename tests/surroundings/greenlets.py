"""Programs that use the blocking API under gevent: ``python greenlets.py WHEN PROGRAM URL``.

WHEN is the moment of the monkey patch. A program prints nothing unless it fails, and most leave their cluster open.
"""

import atexit
import sys
from contextlib import ExitStack, contextmanager, suppress

last_checks = ExitStack()
atexit.register(last_checks.close)  # runs after incumbent's own handlers
WHEN, PROGRAM, URL = sys.argv[1:]
if WHEN in ("first", "without-threads"):
    from gevent import monkey

    monkey.patch_all(thread=WHEN == "first")

# ruff: noqa: E402  - the order of the imports is the subject
import asyncio
import ctypes
import itertools
import logging
import os
import queue
import signal
import socket
import subprocess
import time
import warnings
from functools import partial

import incumbent.blocking
from incumbent.recipes.blocking import Lock
from incumbent.system import native
from incumbent.system.background import BackgroundLoop, BackgroundThread, new_inbox
from incumbent.system.native import ThreadOrGreenlet

SHORT_TTL_S = 2.0
LONG_TTL_S = 120.0
PATIENCE_S = 30.0
SHORT = {"hogs", "hogs_while_logging", "is_stuck_waiting", "is_stuck_computing", "is_killed_when_stuck"}
cluster = incumbent.blocking.connect(URL, ttl=SHORT_TTL_S if PROGRAM in SHORT else LONG_TTL_S)

if WHEN in ("imported", "connected", "forked"):
    if WHEN != "imported":
        with Lock(cluster, "before").hold():
            pass
    assert "gevent" not in sys.modules
    warnings.filterwarnings("ignore", "This process .* is multi-threaded")
    if WHEN == "forked" and (worker := os.fork()):  # as in gunicorn --preload
        sys.exit(os.waitstatus_to_exitcode(os.waitpid(worker, 0)[1]))
    from gevent import monkey

    monkey.patch_all()

import gevent
import gevent.event


def until(condition):
    with gevent.Timeout(PATIENCE_S):
        while not condition():
            gevent.sleep(0.005)


def queue_of(name):
    return cluster.election(f"lock/{name}").candidates()


def connect():
    """Waiters of one cluster object only join the engine's queue one at a time."""
    return incumbent.blocking.connect(URL, ttl=LONG_TTL_S, guardian=False)


def take(name, through=cluster):
    with Lock(through, name).hold() as term:
        return term.token


def compute(seconds):
    end_s = time.monotonic() + seconds
    while time.monotonic() < end_s:
        pass


def shares():
    """Greenlets exclude each other, and don't see our event loop."""
    counter, lock = [0], Lock(cluster, "counter")

    @contextmanager
    def acquired():
        assert lock.acquire()
        yield
        lock.release()

    def add():
        for form in (Lock(cluster, "counter").hold(), lock, acquired()):
            with form:
                assert asyncio._get_running_loop() is None
                seen = counter[0]
                gevent.sleep(0.001)
                counter[0] = seen + 1

    gevent.joinall([gevent.spawn(add) for _ in range(10)], raise_error=True)
    assert counter == [30]
    assert asyncio.run(asyncio.sleep(0, "its own")) == "its own"


def interrupts():
    """A waiter yields, and leaves the queue after a timeout or a kill."""
    with connect() as other, Lock(other, "busy").hold():
        waiter = gevent.spawn(take, "busy")
        until(lambda: len(queue_of("busy")) == 2)
        waiter.kill(timeout=PATIENCE_S)
        assert isinstance(waiter.value, gevent.GreenletExit)
        until(lambda: len(queue_of("busy")) == 1)
        with gevent.Timeout(0.05, exception=False):
            take("busy")
            raise AssertionError("the lock has two holders")
        until(lambda: len(queue_of("busy")) == 1)
    take("busy")


def hogs():
    """The hub doesn't run for two TTLs in Python, and for two more in C."""
    with Lock(cluster, "hog").hold() as term:
        compute(2 * SHORT_TTL_S)
        term.check()
        end_s = time.monotonic() + 2 * SHORT_TTL_S
        while time.monotonic() < end_s:  # a signal ends the call early
            ctypes.CDLL(None).sleep(int(2 * SHORT_TTL_S))
        term.check()


def hogs_while_logging():
    """Our event loop logs while a greenlet has the handler's lock."""
    handled = []

    class Handler(logging.Handler):
        def emit(self, record):
            handled.append((record.getMessage(), record.threadName, gevent.get_hub().main_hub))

    logger, handler = logging.getLogger("incumbent.leadership"), Handler()
    logger.addHandler(handler)

    async def healthy():
        logger.warning("checked")
        return True

    election = cluster.election("e", healthy=healthy, probe_interval=0.2, probe_timeout=PATIENCE_S)
    with election.campaign() as term:
        with handler.lock:
            handled.clear()
            compute(1.5 * SHORT_TTL_S)
            term.check()
        until(lambda: handled.count(("checked", "incumbent-loop", True)) > 1)


def queries():
    """Django's ORM works in greenlets, listeners and health checks, and the last two run while the hub doesn't."""
    import django
    from django.conf import settings
    from django.db import connection

    settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}})
    django.setup()
    answers = {}

    def query(where):
        answers[where] = connection.cursor().execute("select 1").fetchone()
        return True

    election = cluster.election(
        "e",
        listener=lambda _: query("listener"),
        healthy=lambda: query("check"),
        probe_interval=0.05,
        probe_timeout=PATIENCE_S,
    )
    with election.campaign():
        gevent.spawn(query, "greenlet").get()
        answers.pop("check", None)
        end_s = time.monotonic() + PATIENCE_S
        while len(answers) < 3 and time.monotonic() < end_s:
            compute(0.01)
    gevent.spawn(query, "afterwards").get()
    assert answers == dict.fromkeys(("greenlet", "listener", "check", "afterwards"), (1,))


def leaks_nothing():
    """Each listener's thread gets a hub when it uses gevent, and `os.close` is left to that hub."""
    heard = []

    def listener(event):
        gevent.sleep(0)
        for descriptor in os.pipe():
            os.close(descriptor)
        heard.append(event)

    def connect_and_lead():
        with connect() as other, other.election("e", listener=listener).campaign():
            pass

    def open_files():
        return len(os.listdir("/dev/fd"))  # noqa: PTH208

    connect_and_lead()
    before = open_files()
    for _ in range(5):
        connect_and_lead()
    assert len(heard) >= 12
    until(lambda: open_files() <= before)


def forks():
    """The child keeps the greenlets of a holder and a waiter, but neither has the lock there."""
    leave, terms = gevent.event.Event(), []

    def hold():
        with suppress(incumbent.LeadershipLost), Lock(cluster, "parent").hold() as term:
            terms.append(term)
            leave.wait(PATIENCE_S)

    holder = gevent.spawn(hold)
    until(lambda: terms)
    waiter = gevent.spawn(take, "parent", connect())
    until(lambda: len(queue_of("parent")) == 2)
    if not (child := os.fork()):
        assert not terms[0].is_valid
        leave.set()
        holder.get(timeout=PATIENCE_S)
        take("child")
        assert not waiter.successful()
        sys.exit()
    assert os.waitpid(child, 0)[1] == 0
    assert subprocess.run(["true"], check=False).returncode == 0
    terms[0].check()
    assert len(queue_of("parent")) == 2
    leave.set()
    assert waiter.get(timeout=PATIENCE_S) > terms[0].token


def exits_while_busy():
    """The program ends while it holds a lock, and one of its greenlets waits for it."""
    Lock(cluster, "left").hold().__enter__()
    gevent.spawn(wait_quietly, "left")
    until(lambda: len(queue_of("left")) == 2)


def exits_while_a_loop_runs():
    """Our hubs stop before the interpreter shuts down."""
    loop, ticks = BackgroundLoop(), []

    def tick():
        ticks.append(loop.call_later(0.001, tick))

    @last_checks.callback
    def has_stopped():
        before = len(ticks)
        compute(0.1)
        assert len(ticks) == before

    loop.call_soon(tick)
    BackgroundThread("loop", loop.run_forever)
    until(lambda: ticks)


def wakes_a_hub_at_each_line_of_its_end():
    """Another thread, such as the exiting one, can do that while one of our threads ends."""
    errors, ended = [], []

    def work():
        caller = ThreadOrGreenlet()

        def trace(frame, event, _):
            if frame.f_code.co_qualname != "Hub.destroy":
                return None
            try:
                caller.dispatch(int)
            except ValueError as error:
                errors.append(error)
            if event == "return":
                ended.append(True)
            return trace

        sys.settrace(trace)

    BackgroundThread("ending", work)
    until(lambda: ended)
    assert not errors, errors


def raises_at_each_line_of_a_wait():
    """An inbox remains usable, wherever a signal handler interrupts it."""

    def raise_at(line):
        lines = itertools.count()

        def trace(frame, event, _):
            if event == "line" and "incumbent" in frame.f_globals["__name__"] and next(lines) == line:
                raise KeyboardInterrupt
            return trace

        return trace

    for line in itertools.count():
        inbox = new_inbox()
        sys.settrace(raise_at(line))
        try:
            inbox.get(timeout=0.001)
        except queue.Empty:
            break
        except KeyboardInterrupt:
            gevent.spawn(BackgroundThread, "put", partial(inbox.put, line))
            with gevent.Timeout(PATIENCE_S):
                assert inbox.get() == line
        finally:
            sys.settrace(None)
    assert line > 5


def uses_asyncio():
    """The application's own event loop runs in a greenlet."""

    async def lead():
        async with incumbent.connect(URL, ttl=LONG_TTL_S) as own, own.election("e").campaign() as term:
            term.check()
        async with cluster.election("e").campaign() as term:
            term.check()

    asyncio.run(lead())
    shares()


def wait_quietly(name):
    with suppress(incumbent.IncumbentError):
        take(name, connect())


def is_dropped():
    """A lock ends with the greenlet that entered it, if nothing else can leave it."""
    gevent.spawn(lambda: Lock(cluster, "dropped").hold().__enter__().token).get()
    logging.disable()
    with gevent.Timeout(PATIENCE_S):
        take("dropped")


def stands_by():
    """The standby function is a greenlet of the application."""
    seen = []

    def standby(stop):
        seen.append((gevent.get_hub().main_hub, asyncio._get_running_loop()))
        stop.wait()

    def work(_term):
        raise SystemExit

    def lead_first(elected):
        with connect().election("e").campaign():
            elected.set()
            until(lambda: seen)

    elected = gevent.event.Event()
    gevent.spawn(lead_first, elected)
    elected.wait(PATIENCE_S)
    with suppress(SystemExit):
        cluster.election("e").run(work, standby=standby)
    assert seen == [(True, None)]


def closes_in_a_signal_handler():
    """The handler runs in the hub, which can't wait for anything."""
    closed = []
    take("once")
    signal.signal(signal.SIGALRM, lambda *_: closed.append(cluster.close()))
    signal.setitimer(signal.ITIMER_REAL, 0.05)
    until(lambda: closed)


def _has_a_child():
    with suppress(ChildProcessError):
        return os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT) is None
    return False


def dies():
    with Lock(cluster, "dead", fenced=True).hold():
        if not URL.startswith("local://") or "detect_death=no" in URL:
            until(_has_a_child)
        take("later")  # a lock's guardian starts late, and by now it has been told about the session
        os.kill(os.getpid(), signal.SIGKILL)


def _is_stuck(on_stuck, work):
    stuck = []
    election = cluster.election(
        "e", healthy=lambda: not stuck, probe_interval=0.05, on_stuck=on_stuck, grace=0.2
    )
    bystander = gevent.spawn(until, lambda: len(stuck) == 2)
    logging.disable()

    def lead():
        with suppress(incumbent.LeadershipLost), election.campaign():
            stuck.append(True)
            work(PATIENCE_S)
            raise AssertionError("the work was not interrupted")

    gevent.spawn(lead).get()
    stuck.append(True)
    bystander.get()


def is_stuck_waiting():
    _is_stuck("raise", gevent.sleep)


def is_stuck_computing():
    _is_stuck("raise", compute)


def leaves_no_finalizer_to_the_main_thread():
    """A finalizer that runs there when a thread has ended can swallow the exception of `on_stuck`."""
    called = []

    def record_call(frame, event, _):
        if event == "call":
            called.append(frame.f_code.co_qualname)

    thread = BackgroundThread("short", partial(native.sleep, 0.1))
    sys.setprofile(record_call)
    end_s = time.monotonic() + 1
    while time.monotonic() < end_s:
        pass
    sys.setprofile(None)
    thread.join()
    assert called == [], called


def reports_how_work_ended():
    election = cluster.election("e", fenced=True)
    released, entered = gevent.event.Event(), []

    def lead(work):
        with suppress(ValueError, incumbent.LeadershipLost), election.campaign():
            entered.append(work)
            work()

    def ends():
        return [(one.reason, one.error, one.finished) for one in election.operations.history()]

    gevent.spawn(lead, partial(int, "x")).get()
    killed = gevent.spawn(lead, released.wait)
    until(lambda: len(entered) == 2)
    killed.kill()
    hung = gevent.spawn(lead, released.wait)
    until(lambda: len(entered) == len(ends()) == 3)
    election.operations.drain(socket.gethostname())
    until(lambda: election.operations.why()[0].code in ("stopping", "stuck") and ends()[-1][0])
    assert ends() == [
        ("body_ended", "ValueError", False),
        ("body_ended", None, False),
        ("drained", None, False),
    ]
    released.set()
    hung.get()


def is_killed_when_stuck():
    _is_stuck("kill", lambda seconds: ctypes.PyDLL(None).sleep(int(seconds)))  # keeps the GIL


def works():
    shares()
    interrupts()


globals()[PROGRAM]()
