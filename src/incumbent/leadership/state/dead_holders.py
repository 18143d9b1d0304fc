"""Keeps reading the queues whose holder is probably dead, so that it expires although no caller waits for that."""

from collections.abc import Awaitable, Callable, Iterable
from typing import Final

from incumbent.engines.api import Roster
from incumbent.errors import IncumbentError
from incumbent.leadership.state.dead_members import all_expire_in, before_first_live, poll_interval
from incumbent.leadership.support.environment import Tasks, log
from incumbent.system.unmocked import sleep

WATCHED_MAX: Final = 256
"""With more queues than this, the others' holders are reported as taken, and only advance with each caller's read."""


class DeadHolders:
    def __init__(
        self, tasks: Tasks, read: Callable[[str], Awaitable[Roster]], now_s: Callable[[], float]
    ) -> None:
        self._tasks, self._read, self._now_s = tasks, read, now_s
        self._expiry_s: dict[str, float | None] = {}  # of each group that has a task

    def saw(self, group: str, roster: Roster) -> None:
        # One that has never held it is skipped long before it expires.
        holders = [each for each in before_first_live(roster.members) if not each.is_skippable]
        left_s = all_expire_in(holders)
        is_new = group not in self._expiry_s
        if not is_new or (left_s is not None and len(self._expiry_s) < WATCHED_MAX):
            self._expiry_s[group] = None if left_s is None else self._now_s() + left_s
            if is_new:
                self._tasks.spawn(self._watch(group), "incumbent-dead-holder")

    def expires_in(self, groups: Iterable[str]) -> float | None:
        """Return the time until the first of these groups gets rid of a dead holder, or None if they have none."""
        times = [at_s for group in groups if (at_s := self._expiry_s.get(group)) is not None]
        return min(times) - self._now_s() if times else None

    async def _watch(self, group: str) -> None:
        try:
            while (at_s := self._expiry_s[group]) is not None:
                await sleep(poll_interval(at_s - self._now_s()))
                self.saw(group, await self._read(group))
        except IncumbentError as error:
            log.warning("%s: cannot watch a holder that may be dead: %s", group, error)
        finally:
            del self._expiry_s[group]
