"""Ends a body by force, inside the lease, if it ignores its cancellation or blocks the event loop. Runs on the alarm's thread.

`kill` is done by another process (`guardian`), which is told every deadline in advance: while C code holds the interpreter's
lock, this process could not ask for it.
"""

from incumbent.leadership.core.term_state import TermState
from incumbent.leadership.hosts.body import Body
from incumbent.leadership.hosts.options import OnStuck, WorkEnder
from incumbent.leadership.support.environment import Alarm
from incumbent.system import callbacks, native


class ForcedEnd:
    """For one term. Made when the term begins."""

    def __init__(
        self,
        how: OnStuck | None,
        *,
        election: str,
        term_state: TermState,
        body: Body,
        deadlines: Alarm,
        watchdog: WorkEnder | None,
    ) -> None:
        self._how = how
        self._election = election
        self._term_state = term_state
        self._body = body
        self._deadlines = deadlines
        self._watchdog = watchdog
        self._loop_thread = native.ThreadOrGreenlet()
        # Reentrant: asking for the term's state may end the term, and that calls `moved` again.
        self._lock = native.new_rlock()
        self._forcing = native.new_lock()
        self._over = False  # the body has ended: no deadline is set any more
        self.moved()

    def moved(self) -> None:
        """The term begins, its deadline has moved, or it is over. From any thread."""
        with self._lock:
            if self._over:
                return
            force_ns = self._term_state.force_ns()
            if self._watchdog is not None:
                callbacks.call("on_stuck", self._watchdog.hold, id(self), force_ns)
            # While the term holds, the alarm is set to the term's deadline, which is a grace earlier than the force.
            at_ns = force_ns if self._term_state.over else self._term_state.deadline_ns
            self._deadlines.set(self, at_ns, self._on_deadline)

    def body_ended(self) -> None:
        """On the event loop. When this returns, the process is not killed any more."""
        with self._forcing, self._lock:
            if self._over:
                return
            self._over = True
            self._deadlines.clear(self)
            if self._watchdog is not None:
                self._watchdog.release(id(self))

    def _on_deadline(self) -> None:
        if self._term_state.remaining_ns() or self._term_state.now_ns() < self._term_state.force_ns():
            self.moved()
            return
        if self._how is None:
            return  # the watchdog alone ends the work
        with self._forcing:
            self._body.force(self._how, self._election, self._term_state.ended_for, self._loop_thread)
        with self._lock:
            if not self._over:  # the body may catch what is raised: repeat it while the body runs
                again_ns = self._term_state.now_ns() + self._term_state.act_ns
                self._deadlines.set(self, again_ns, self._on_deadline)
