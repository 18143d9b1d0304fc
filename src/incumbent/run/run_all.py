"""`incumbent run --config`: a supervisor process for each election of a file, so that each has its own fate.

SIGHUP reads the file again: only elections that were changed are restarted, and a file with a mistake changes nothing.
"""

from __future__ import annotations

import asyncio
import os
import signal
import sys

from incumbent.errors import InvalidInput
from incumbent.run.entries import ElectionEntry, read_entries
from incumbent.run.environment import PRIVATE_URL, callers_environment
from incumbent.run.restarts import PAUSE_S_MAX, Restarts
from incumbent.run.service_manager import ServiceManager
from incumbent.run.tree import die_with_parent
from incumbent.text import get_logger

logger = get_logger("incumbent.run")


async def run_all(file: str) -> int:
    """Until SIGTERM or SIGINT. Raises InvalidInput if the file is wrong at the start."""
    entries, manager = read_entries(file), ServiceManager(os.environ)
    stop, reload = asyncio.Event(), asyncio.Event()
    loop = asyncio.get_running_loop()
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, stop.set)
    loop.add_signal_handler(signal.SIGHUP, reload.set)
    alive = asyncio.create_task(manager.keep_alive())
    running = {name: _Running(entry) for name, entry in entries.items()}
    manager.say("READY=1", f"STATUS={len(running)} elections")
    stopping = asyncio.create_task(stop.wait())
    while not stopping.done():
        reloading = asyncio.create_task(reload.wait())
        await asyncio.wait({stopping, reloading}, return_when=asyncio.FIRST_COMPLETED)
        reloading.cancel()
        if reload.is_set():
            reload.clear()
            _change(running, file)
    manager.say("STOPPING=1")
    await asyncio.gather(*(one.end() for one in running.values()))
    alive.cancel()
    return 0


def _change(running: dict[str, _Running], file: str) -> None:
    try:
        entries = read_entries(file)
    except InvalidInput as error:
        logger.error("nothing was changed: %s", error)
        return
    changed = [name for name, one in running.items() if entries.get(name) != one.entry]
    added = set(entries) - set(running)
    for name, entry in entries.items():
        if name not in running:
            running[name] = _Running(entry)
        elif name in changed:
            running[name] = _Running(entry, after=running[name])
    for name in set(changed) - set(entries):
        running[name] = _Running(None, after=running[name])
    logger.info("%d elections were changed, %d added; %d run", len(changed), len(added), len(entries))


class _Running:
    """Keeps one supervisor process running. `after`: what has to end first. Without an entry nothing follows."""

    def __init__(self, entry: ElectionEntry | None, after: _Running | None = None) -> None:
        self.entry = entry
        self._task = asyncio.create_task(self._run(entry, after))

    async def end(self) -> None:
        """Ask it to stop, and wait until its whole process tree is dead."""
        self._task.cancel()
        await asyncio.wait({self._task})

    async def _run(self, entry: ElectionEntry | None, after: _Running | None) -> None:
        if after is not None:
            await asyncio.shield(after.end())
        restarts, loop = Restarts(), asyncio.get_running_loop()
        while entry is not None:
            began_s = loop.time()
            code = await _supervised(entry)
            pause_s = restarts.pause_s(loop.time() - began_s) or PAUSE_S_MAX
            logger.warning("%s: ended with exit code %d, and starts again in %g s", entry.name, code, pause_s)
            await asyncio.sleep(pause_s)


async def _supervised(entry: ElectionEntry) -> int:
    """One life of a supervisor. When cancelled, it is asked to stop, and awaited."""
    environment = callers_environment()
    if entry.url is not None:
        environment[PRIVATE_URL] = entry.url
    parent = os.getpid()
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-P", "-m", "incumbent", "run", *entry.words,
        stdin=asyncio.subprocess.DEVNULL, env=environment, preexec_fn=lambda: die_with_parent(parent, signal.SIGTERM),
    )  # fmt: skip
    try:
        return await process.wait()
    except asyncio.CancelledError:
        process.terminate()
        await process.wait()
        raise
