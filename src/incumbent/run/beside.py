"""The commands beside COMMAND: `--standby` runs while this host does not lead, and `--health` says whether COMMAND works."""

import asyncio
from collections.abc import Callable
from typing import Final

from incumbent.run.command_tree import CommandTree
from incumbent.run.launcher import Launcher
from incumbent.system.linux import time
from incumbent.text import get_logger

logger = get_logger("incumbent.run")

FOREVER_NS: Final = 1 << 62


async def stand_by(launcher: Launcher, script: str, grace_s: float) -> None:
    """Run it until cancelled, and return when its whole tree is dead: COMMAND must not begin before."""
    tree = await launcher.beside("standby", script)
    try:
        tree.hold(FOREVER_NS)  # it needs no leadership
        tree.start(0)
        end = await asyncio.shield(tree.dead)
        logger.warning(
            "the standby command ended with exit code %d; it is restarted the next time that this host waits for leadership",
            end.code,
        )
        await asyncio.Event().wait()
    finally:
        tree.stop(grace_s)
        await tree.wait_dead()
        tree.close()


class HealthCommand:
    """Healthy: its exit code is 0. Its process tree is killed as a whole after the time limit, and the next one starts only when that is
    dead."""

    def __init__(
        self,
        launcher: Launcher,
        script: str,
        *,
        limit_s: float,
        start_s: float,
        watched: Callable[[], CommandTree | None],
    ) -> None:
        """`watched` returns COMMAND's tree while it is in service, and otherwise None.

        For `start_s` after its start, failures do not count before a first success.
        """
        self._launcher = launcher
        self._script = script
        self._limit_s = limit_s
        self._start_s = start_s
        self._watched = watched
        self._tree: CommandTree | None = None
        self._healthy_once: CommandTree | None = None

    async def prepare(self) -> None:
        """Before the first question, which has a time limit."""
        self._tree = await self._launcher.beside("health", self._script, repeated=True)

    async def is_healthy(self) -> bool:
        watched = self._watched()
        if watched is None:
            return True
        if self._tree is not None:
            if self._tree.runs:
                await asyncio.shield(self._tree.dead)
            if self._tree.watchdog_gone:
                logger.warning("the watchdog of the health command is gone; starting another")
                self.close()
        if self._tree is None:
            await self.prepare()
        assert self._tree is not None
        began_ns = time.clock_gettime_ns(time.CLOCK_BOOTTIME)
        self._tree.hold(began_ns + round(self._limit_s * 1e9))
        self._tree.start(0)
        # Unlike `wait_dead`, this can be cancelled, so a check that hangs doesn't delay the exit.
        code = (await asyncio.shield(self._tree.dead)).code
        if self._watched() is not watched:
            return True  # it began to stop during the check
        if code == 0:
            self._healthy_once = watched
            return True
        is_starting = self._healthy_once is not watched and watched.lives_s < self._start_s
        logger.warning(
            "the health command ended with exit code %d%s", code, ", during the start" if is_starting else ""
        )
        return is_starting

    def close(self) -> None:
        if self._tree is not None:
            self._tree.close()
            self._tree = None
