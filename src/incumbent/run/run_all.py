"""`incumbent run --config`: a supervisor process for each election of a file, so that each has its own fate.

SIGHUP reads the file again: only elections that were changed are restarted, and a file with a mistake changes nothing.
"""

import asyncio
import os
import sys
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Final

from incumbent.errors import IncumbentError
from incumbent.run import signals
from incumbent.run.entries import ElectionEntry
from incumbent.run.environment import PRIVATE_URL, RESPAWNED, callers_environment
from incumbent.run.options import EXIT_CUT_OFF, EXIT_NOT_LEADING, EXIT_OWN_ERROR, RunOptions
from incumbent.run.restarts import PAUSE_S_MAX, Restarts
from incumbent.run.service_manager import ServiceManager
from incumbent.run.tree import children, die_with_parent
from incumbent.system import linux
from incumbent.system.linux import signal
from incumbent.text import get_logger

logger = get_logger("incumbent.run")

REAP_AGAIN_S: Final = 0.02
type Entries = Mapping[str, ElectionEntry]


class Supervisors:
    """`load` reads and validates the file. It is passed the entries that are currently running."""

    def __init__(self, load: Callable[[Entries], Entries]) -> None:
        self._load = load
        self._wanted = load({})
        self._running: dict[str, _Running] = {}
        self._changed = asyncio.Event()
        self._stopping = False
        self._has_cut_off_job = False  # by the final stop
        self._manager = ServiceManager(os.environ)

    async def run(self) -> int:
        """Run until stopped, or until all commands have finished. Returns the worst of their exit codes."""
        signals.watch(self._on_signal)
        alive = asyncio.create_task(self._manager.keep_alive())
        self._reconcile()
        self._manager.say("READY=1", f"STATUS={len(self._wanted)} elections")
        while not all(one.task.done() for one in self._running.values()):
            await self._changed.wait()
            self._changed.clear()
            self._reconcile()
        alive.cancel()
        if self._has_cut_off_job:
            return EXIT_CUT_OFF
        return max((one.task.result() for one in self._running.values()), key=_severity, default=0)

    def _reconcile(self) -> None:
        """A changed election starts only when its previous supervisor has exited."""
        for name, one in list(self._running.items()):
            if self._wanted.get(name) != one.entry:
                one.stop()
            if one.stopping.is_set() and one.task.done():
                self._has_cut_off_job |= self._stopping and one.is_cut_off_job
                del self._running[name]
        for name, entry in self._wanted.items():
            if name not in self._running:
                self._running[name] = _Running(entry)
                self._running[name].task.add_done_callback(lambda _: self._changed.set())

    def _on_signal(self, number: int, *, from_terminal: bool) -> None:
        if number == signal.SIGCHLD:
            self._reap_orphans()
        elif number == signal.SIGHUP:
            if not self._stopping:
                self._reload()
        elif number in signals.ENDING:
            self._manager.say("STOPPING=1")
            self._stopping, self._wanted = True, {}
            self._changed.set()
        elif from_terminal:
            if number in signals.SUSPENDING:
                signals.suspend(number)
        else:
            for one in self._running.values():
                one.send(number)

    def _reap_orphans(self) -> None:
        """A container's first process adopts orphans. The supervisors are left to asyncio, which needs their exit codes."""
        if any(one.is_starting for one in self._running.values()):
            asyncio.get_running_loop().call_later(REAP_AGAIN_S, self._reap_orphans)
            return
        supervisors = {one.pid for one in self._running.values()}
        for pid in set(children(os.getpid())) - supervisors:
            with suppress(ChildProcessError):
                os.waitpid(pid, linux.os.WNOHANG)

    def _reload(self) -> None:
        try:
            entries = self._load({name: one.entry for name, one in self._running.items()})
        except (IncumbentError, OSError) as error:
            logger.error("nothing was changed: %s", error)
            return
        changed = sum(entries.get(name) != entry for name, entry in self._wanted.items())
        added = len(entries.keys() - self._wanted.keys())
        logger.info("reloaded: %d elections changed, %d added, %d running", changed, added, len(entries))
        self._wanted = entries
        self._changed.set()


class _Running:
    """Keeps one supervisor process running. The result of `task` is its last exit code."""

    def __init__(self, entry: ElectionEntry) -> None:
        self.entry = entry
        self.stopping = asyncio.Event()
        self.is_starting = False  # the process may exist, but its pid isn't known yet
        self.is_cut_off_job = False
        self._process: asyncio.subprocess.Process | None = None
        self.task = asyncio.create_task(self._run())

    @property
    def pid(self) -> int | None:
        return None if self._process is None else self._process.pid

    def stop(self) -> None:
        if not self.stopping.is_set():
            self.stopping.set()
            self.send(signal.SIGTERM)

    def send(self, number: int) -> None:
        if self._process is not None:
            with suppress(ProcessLookupError):
                self._process.send_signal(number)

    async def _run(self) -> int:
        restarts, loop, name, code = Restarts(), asyncio.get_running_loop(), self.entry.name, 0
        while not self.stopping.is_set():
            began_s = loop.time()
            code = await self._supervise()
            if self.stopping.is_set() and code not in (0, EXIT_NOT_LEADING):
                self.is_cut_off_job = (
                    not self.entry.respawn and RunOptions.of("", self.entry.arguments).is_job
                )
            if self.stopping.is_set() or not self.entry.respawn:
                logger.info("%s: exited with code %d", name, code)
                break
            pause_s = restarts.pause_s(loop.time() - began_s) or PAUSE_S_MAX
            logger.warning("%s: exited with code %d; restarting it in %g s", name, code, pause_s)
            with suppress(TimeoutError):
                async with asyncio.timeout(pause_s):
                    await self.stopping.wait()
        return code

    async def _supervise(self) -> int:
        environment, parent = callers_environment(), os.getpid()
        if self.entry.url is not None:
            environment[PRIVATE_URL] = self.entry.url
        if self.entry.respawn:
            environment[RESPAWNED] = "1"
        self.is_starting = True
        try:
            # It inherits the signal mask, so a signal that arrives during its start waits for it.
            self._process = await asyncio.create_subprocess_exec(
                sys.executable, "-P", "-m", "incumbent", "run", *self.entry.words,
                stdin=asyncio.subprocess.DEVNULL, env=environment,
                preexec_fn=lambda: _stop_with(parent),
            )  # fmt: skip
        except Exception as error:
            logger.error("%s: the supervisor cannot be started: %r", self.entry.name, error)
            return EXIT_OWN_ERROR
        finally:
            self.is_starting = False
        if self.stopping.is_set():
            self.send(signal.SIGTERM)
        code = await self._process.wait()
        self._process = None
        return 128 - code if code < 0 else code


def _severity(code: int) -> int:
    """Having nothing to do hides neither a failure nor work that was done."""
    return -1 if code == EXIT_NOT_LEADING else code


def _stop_with(parent: int) -> None:
    signal.signal(signal.SIGTERM, signal.SIG_DFL)  # even if the caller ignores it
    die_with_parent(parent, signal.SIGTERM)
