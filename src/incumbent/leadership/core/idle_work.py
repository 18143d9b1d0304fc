"""Lets a worker leave its term's record while it only waits for an event loop, which may never run again."""

from collections.abc import Awaitable, Callable

from incumbent.leadership.core.workers import Worker, Workers


class IdleWork:
    """One wait of a worker in our own code: before its block begins, or between a schedule's runs.

    The worker's event loop calls `resume` before any of the application's work, and the client's calls `dismiss`.
    Only the first of those calls succeeds, so either the work begins or its member is released.

    `undo` takes back what was stored for work that now won't begin. It runs before the release.
    """

    def __init__(self, undo: Callable[[], Awaitable[object]] | None = None) -> None:
        self.undo = undo
        self._ticket = [None]

    def resume(self) -> bool:
        """Return False if the worker was dismissed. It must then do no more work in this term."""
        return self._take_ticket()

    def dismiss(self, workers: Workers, worker: Worker) -> bool:
        """Remove the worker from the record. Returns False if it has resumed."""
        if not self._take_ticket():
            return False
        workers.finish(worker)
        return True

    def _take_ticket(self) -> bool:
        try:
            self._ticket.pop()  # this is atomic
        except IndexError:
            return False
        return True
