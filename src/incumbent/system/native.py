"""The operating system's threads, locks and processes, also after gevent's monkey patching.

This is the only module that knows about gevent, and it never imports gevent before the application has. Without the
patch, everything here is the standard library's.

gevent turns threads into greenlets, which only run while the others wait. A lease must not depend on that, so
background work stays on real threads. Each real thread can have its own gevent event loop, called a hub. gevent's locks
wake their waiters through one of those hubs, so real threads must not share them.
"""

import atexit
import ctypes
import logging
import os
import queue
import sys
import threading
from collections import OrderedDict, deque
from collections.abc import Callable
from contextlib import suppress
from functools import cache, partial
from importlib import import_module
from importlib.util import find_spec, module_from_spec
from typing import TYPE_CHECKING, Any, Final
lazy import selectors
lazy import subprocess

WAIT_S_MAX: Final = 3600.0
"""A greenlet always waits with a timer. Without one, gevent would report a deadlock, as it doesn't see our threads."""
LOG_RECORDS_MAX: Final = 10_000
"""Log records that may wait for the application's hub. After that, the oldest are dropped."""
PARK_S_MAX: Final = 1.0
"""How long the exit of the program waits until our threads have stopped running their hubs."""
PARK_POLL_S: Final = 0.005
LOGGERS: Final = ("incumbent", "asyncio", "kazoo", "psycopg")
"""The packages that log on our threads."""


def is_patched() -> bool:
    # Another thread may still be importing the module, which has then patched nothing.
    check = getattr(sys.modules.get("gevent.monkey"), "is_module_patched", None)
    return check is not None and (check("threading") or check("socket"))


def original(module: str, name: str) -> Any:
    """An attribute of a standard module, as it was before any patch."""
    get = getattr(sys.modules.get("gevent.monkey"), "get_original", None)
    return getattr(import_module(module), name) if get is None else get(module, name)


def _private_copy(name: str) -> Any:
    """Load a standard module again, without its patches."""
    spec = find_spec(name)
    assert spec is not None
    assert spec.loader is not None
    module = module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


if TYPE_CHECKING:
    import time as time  # noqa: PLC0414  - exported
else:
    time = _private_copy("time")  # freezegun replaces the clocks, possibly before this module is imported

new_lock: Final[Callable[[], threading.Lock]] = original("_thread", "allocate_lock")
"""For short sections that never wait. A greenlet that blocks on this lock stops all greenlets of its thread."""
new_rlock: Final[Callable[[], threading.RLock]] = original("_thread", "RLock")
new_queue: Final[Callable[[], queue.SimpleQueue[Any]]] = original("queue", "SimpleQueue")
thread_id: Final[Callable[[], int]] = original("_thread", "get_ident")
sleep: Final[Callable[[float], None]] = original("time", "sleep")
close: Final[Callable[[int], None]] = original("os", "close")
"""gevent's version leaves a pipe to the hub, and fails if another thread gets the same number at the wrong moment."""


class _ThreadState(original("_thread", "_local")):  # type: ignore[misc]
    is_ours = False  # it does our background work
    link: _HubLink | None = None


_this_thread: Final = _ThreadState()


# --- threads ----------------------------------------------------------------------------------------------------------


def start_thread(name: str, target: Callable[[], object]) -> None:
    """Start a real daemon thread in a patched process. Raises RuntimeError."""

    def run() -> None:
        _this_thread.is_ours = True
        threading.current_thread().name = name  # for log records
        try:
            target()
        finally:
            if _existing_hub() is not None:
                _destroy_hub()
            _unlist_this_thread()

    _adapt()
    original("_thread", "start_new_thread")(run, ())


def start_bare_thread(name: str, target: Callable[[], object]) -> None:
    """Start a real daemon thread in one step. A signal handler that raises in `Thread.start` can leave its locks held."""
    if is_patched():
        start_thread(name, target)
    else:
        original("_thread", "start_new_thread")(partial(survive_patch, target), ())


def _unlist_this_thread() -> None:
    """gevent would do this in a finalizer in the main thread, which could swallow the exception of `on_stuck`."""
    threading._active.pop(threading.get_ident(), None)  # type: ignore[attr-defined]  # noqa: SLF001


def hub_selector() -> selectors.BaseSelector:
    """A selector that runs the greenlets of this thread while it waits."""
    _running_hubs.add()
    selector: selectors.BaseSelector = import_module("gevent.selectors").GeventSelector()
    return selector


def _destroy_hub() -> None:
    """Otherwise its descriptors would stay open."""
    link = _running_hubs.add()
    try:
        _gevent().idle()  # lets the hub finish what was left to it, such as waking other threads
        link.hub.destroy(destroy_loop=True)
    finally:
        _running_hubs.remove(link)


class _RunningHubs:
    """Stops the hubs of our threads when the program exits.

    Python kills a daemon thread that wakes up after that. If the thread is inside its hub, the process can crash.
    """

    def __init__(self) -> None:
        self._pids: dict[_HubLink, int] = {}
        self._is_exiting = False
        atexit.register(self._park_all)  # runs after the handlers that close clusters, which are added later

    def add(self) -> _HubLink:
        """This thread is about to run its hub."""
        link = _hub_link()
        self._pids[link] = os.getpid()
        if self._is_exiting:
            self._park()
        return link

    def remove(self, link: _HubLink) -> None:
        self._pids.pop(link, None)

    def _park(self) -> None:
        self.remove(_hub_link())
        new_queue().get()

    def _park_all(self) -> None:
        self._is_exiting = True
        links = [link for link, pid in self._pids.copy().items() if pid == os.getpid()]
        for link in links:
            link.call_soon(self._park)
        end_s = time.monotonic() + PARK_S_MAX
        while links and time.monotonic() < end_s:
            links = [link for link in links if link in self._pids]
            sleep(PARK_POLL_S)  # also after the last one, which needs a moment to block


_running_hubs: Final = _RunningHubs()


def stop_hub_at_exit() -> None:
    """Call this in a daemon thread that was started before the patch, and that will wait on patched objects."""
    if is_patched() and not _hub_link().hub.main_hub:
        _running_hubs.add()


def _gevent() -> Any:
    return sys.modules["gevent"]


def _existing_hub() -> Any:
    return sys.modules["gevent._hub_local"].get_hub_if_exists()


class _HubLink:
    """Lets any thread schedule calls on the hub of the thread that created it."""

    def __init__(self) -> None:
        self.hub = _gevent().get_hub()
        self._calls = OrderedDict[Callable[[], object], None]()
        self._watcher = self.hub.loop.async_(ref=False)
        self._watcher.start(self._run)

    def call_soon(self, call: Callable[[], object]) -> None:
        """`call` must not wait. It runs only once if it is already scheduled."""
        self._calls[call] = None
        if self.hub.loop is not None:  # otherwise the hub was destroyed
            with suppress(ValueError):  # its thread has destroyed the loop, and is about to unset it
                self._watcher.send()

    def _run(self) -> None:
        while self._calls:
            self.hub.loop.run_callback(self._calls.popitem(last=False)[0])


def _hub_link() -> _HubLink:
    link = _this_thread.link
    if link is None or link.hub.loop is None:
        link = _this_thread.link = _HubLink()
    return link


class GreenletInbox[T]:
    """A queue that real threads fill, and whose reader lets the other greenlets run."""

    def __init__(self) -> None:
        self._items = new_queue()
        self._reader: tuple[_HubLink, Callable[[], object]] | None = None
        _adapt()

    def put(self, item: T, /) -> None:
        self._items.put(item)
        if (reader := self._reader) is not None:
            link, wake = reader
            link.call_soon(wake)

    def get(self, *, timeout: float | None = None) -> T:
        if _this_thread.is_ours or _gevent().getcurrent() is _gevent().get_hub():
            # The hub itself can't yield. Signal handlers and finalizers often run in it.
            item: T = self._items.get(timeout=timeout)
            return item
        end_s = float("inf") if timeout is None else time.monotonic() + timeout
        filled = import_module("gevent.event").Event()
        self._reader = _hub_link(), filled.set
        while self._items.empty() and (left_s := end_s - time.monotonic()) > 0:
            filled.wait(min(left_s, WAIT_S_MAX))
            filled.clear()
        item = self._items.get_nowait()
        return item


class ThreadOrGreenlet:
    """The caller that creates this object. Other threads can use its methods."""

    __slots__ = ("_greenlet", "_link", "_thread", "_thread_id")

    def __init__(self) -> None:
        self._thread_id = thread_id()
        self._thread = threading.current_thread()
        self._greenlet: Any = _gevent().getcurrent() if is_patched() else None
        self._link = None if self._greenlet is None else _hub_link()

    @property
    def is_current(self) -> bool:
        if self._greenlet is None:
            return self._thread is threading.current_thread()
        return self._greenlet is _gevent().getcurrent()

    @property
    def name(self) -> str:
        return self._thread.name

    @property
    def outlasts_main_thread(self) -> bool:
        """Whether Python waits for it before it exits."""
        return not self._thread.daemon and self._thread is not threading.main_thread()

    @property
    def is_alive(self) -> bool:
        return self._thread.is_alive() if self._greenlet is None else not self._greenlet.dead

    def quiet_exit(self) -> BaseException:
        """Return the exception that ends it silently. gevent would pass a bare greenlet's SystemExit to the main one."""
        is_bare = self._greenlet is not None and isinstance(self._thread, threading._DummyThread)  # noqa: SLF001
        error: BaseException = _gevent().GreenletExit() if is_bare else SystemExit(0)
        return error

    def dispatch(self, call: Callable[[], object]) -> None:
        """Call a short function in a new greenlet beside this one, or right here if this is a plain thread."""
        if self._link is None:
            call()
        else:
            self._link.call_soon(lambda: _gevent().spawn(call))

    def interrupt(self, error: type[BaseException], is_wanted: Callable[[], bool]) -> None:
        """Raise `error` as soon as it runs Python code.

        A waiting greenlet gets it when its hub runs next, if `is_wanted()` is still true then.
        """
        greenlet = self._greenlet

        def throw() -> None:
            if not greenlet.dead and is_wanted():
                greenlet.throw(error)

        # Only a running greenlet has no saved frame. If another one runs, it would get the thread's exception.
        if self._link is None or (greenlet and greenlet.gr_frame is None):
            _raise_in_thread(self._thread_id, error)
        else:
            self._link.call_soon(throw)


def withdraw_interruption() -> None:
    """Drop an exception of `ThreadOrGreenlet.interrupt` that this thread has not raised yet."""
    ctypes.pythonapi.PyThreadState_SetAsyncExc(ctypes.c_ulong(thread_id()), None)


def _raise_in_thread(ident: int, error: type[BaseException]) -> None:
    ctypes.pythonapi.PyThreadState_SetAsyncExc(ctypes.c_ulong(ident), ctypes.py_object(error))


# --- logging ----------------------------------------------------------------------------------------------------------


class _LogRelay(logging.Filter):
    """Passes the log records of our threads to a greenlet of the main thread.

    Handlers have gevent's locks, and may have its sockets. A thread that waited for such a lock would only wake up
    when the application's greenlets yield.
    """

    def __init__(self) -> None:
        super().__init__()
        self._records = deque[logging.LogRecord](maxlen=LOG_RECORDS_MAX)
        self._link: _HubLink | None = None
        self._loggers_seen = 0

    def install(self) -> None:
        """Call it again to include loggers that are new."""
        loggers = logging.root.manager.loggerDict
        if len(loggers) == self._loggers_seen or not sys.modules["gevent.monkey"].is_module_patched(
            "threading"
        ):
            return
        if not _this_thread.is_ours and _hub_link().hub.main_hub:
            self._link = _hub_link()
        if self._link is None:
            return
        found = loggers.copy()
        for name, logger in found.items():
            if isinstance(logger, logging.Logger) and name.partition(".")[0] in LOGGERS:
                logger.filters = [self, *(other for other in logger.filters if other is not self)]
        self._loggers_seen = len(found)

    def filter(self, record: logging.LogRecord) -> bool:
        # A critical record can't wait, because the process may be ended right after it.
        if not _this_thread.is_ours or self._link is None or record.levelno >= logging.CRITICAL:
            return True
        with suppress(Exception):  # the handler reports a message that cannot be formatted
            record.msg, record.args = record.getMessage(), ()  # the arguments may change meanwhile
        self._records.append(record)
        self._link.call_soon(self._start_writing)
        return False

    def _start_writing(self) -> None:
        _gevent().spawn(self._write)

    def _write(self) -> None:
        while self._records:
            record = self._records.popleft()
            logging.root.manager.getLogger(record.name).handle(record)


_log_relay: Final = _LogRelay()


# --- patching after we have started -----------------------------------------------------------------------------------


def survive_patch(target: Callable[[], object]) -> None:
    """Run the target of a `threading.Thread`, which would end with a KeyError if the process were patched meanwhile."""
    if not is_patched():  # otherwise this is a greenlet
        _this_thread.is_ours = True
    try:
        target()
    finally:
        if is_patched():
            threading.current_thread()  # registers the thread under its new id


waiting_for_patch: Final[set[Callable[[], object]]] = set()
"""Each function is called once, from any thread, when we notice that the process has been patched."""


def _adapt() -> None:
    _log_relay.install()
    with suppress(KeyError):  # another thread took the last one
        while waiting_for_patch:
            waiting_for_patch.pop()()


# --- processes --------------------------------------------------------------------------------------------------------


def popen(*arguments: Any, **options: Any) -> subprocess.Popen[bytes]:
    """`subprocess.Popen` for any thread. gevent's version only works in the main thread."""
    module = _unpatched_subprocess() if is_patched() else import_module("subprocess")
    process: subprocess.Popen[bytes] = module.Popen(*arguments, **options)
    return process


class _Unpatched:
    """A view of a standard module without the patch."""

    def __init__(self, module: str) -> None:
        self._module = module

    def __getattr__(self, name: str) -> Any:
        return original(self._module, name)


@cache
def _unpatched_subprocess() -> Any:
    """A private copy of the module. The original `Popen` alone is useless, as gevent removes the globals that it needs."""
    module = _private_copy("subprocess")
    vars(module).update({name: _Unpatched(name) for name in ("os", "threading", "time")})
    vars(module).update(TimeoutExpired=import_module("subprocess").TimeoutExpired)  # callers catch this one
    return module
