"""Who is notified of a session's events: each member, which passes them on to its campaign."""

from typing import Protocol

from incumbent.leadership.core.workers import Worker
from incumbent.leadership.reasons import Reason


class SessionObserver(Protocol):
    """A member of the session. All methods but `on_deadline` are called on the event loop."""

    def on_renewed(self) -> None: ...

    def on_overdue(self) -> None:
        """Called once each time that a renewal becomes overdue."""
        ...

    def on_session_over(self, reason: Reason) -> None: ...

    def on_deadline(self) -> None:
        """On the alarm's thread: the deadline may have passed. The observer checks the clock itself."""
        ...


class MemberOwner(Worker, Protocol):
    """The campaign, which is the term's first worker. Only `on_term_over` can be called on another thread."""

    def on_renewed(self, *, extended: bool) -> None: ...

    def on_overdue(self) -> None: ...

    def on_session_over(self, reason: Reason) -> None: ...

    def on_term_over(self) -> None: ...
