"""What one cluster object knows of its engine: in which elections it was accepted, and which errors last.

Engine calls are repeated until they succeed, so a lasting error would never be seen. It is logged once when it has lasted for a
while, again every TOLD_AGAIN_S, and once when it is over; not once for each call.
"""

import asyncio
import math
import re
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import Token
from dataclasses import dataclass
from typing import Any, Final, Self

from incumbent.engines.known_wait import is_known_wait, known_wait_left_s
from incumbent.errors import EngineUnavailable, IncumbentError, NotAllowed
from incumbent.ports import Clock, retry_listener
from incumbent.system.backoff import BACKOFF_MAX_S
from incumbent.system.recent import Recent
from incumbent.text import get_logger

log = get_logger("incumbent.leadership")
_NUMBERS: Final = re.compile(r"\d+")

LASTING_S: Final = 5.0
"""An error that may pass by itself is logged after this time. For background work, that is the report of an outage."""
TOLD_AGAIN_S: Final = 300.0
"""How often it is logged again while it lasts."""
QUIET_S: Final = 30.0
"""An error that no call has met for this time is over, and starts anew when it returns."""
SILENT_S: Final = 0.5
"""A request without a response for this long explains a timeout."""
AFTER_WAIT_S: Final = BACKOFF_MAX_S + 5.0
"""After the engine last reported a known wait: the time for the pause before the next attempt, and for its requests."""
MANY_ACTIONS: Final = 64
"""With more in progress, waits that end together share one search for an error, to avoid quadratic time."""
ELECTIONS_MAX: Final = 16_384
"""Elections that are remembered as accepted. In a forgotten one a refusal ends the campaign."""
LOCKS_MAX: Final = 4_096
"""The same for locks. They are counted separately, so that generated names do not push elections out."""
ERRORS_MAX: Final = 64
"""Different errors that are remembered. The oldest is forgotten first, and may then be logged once too often."""


@dataclass(slots=True)
class _LastingError:
    """One kind of error, whichever calls meet it."""

    since_s: float
    last_s: float
    told_s: float | None = None  # None: not logged since it began


class EngineStatus:
    """One for each cluster object."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._accepted_in = Recent[str, None](ELECTIONS_MAX)
        self._accepted_locks = Recent[str, None](LOCKS_MAX)
        self._known = Recent[str, _LastingError](ERRORS_MAX)
        self._retrying: dict[RetryReport, None] = {}
        self._abandoned: BaseException | None = None  # of an action that never succeeded
        self._reported = ("", 0.0)  # the last report of a wait, and its time
        self._searched_s = -SILENT_S
        self._doubted_s = -math.inf
        self.disturbed_s = -math.inf  # when a request last failed, or a candidate lost its watch
        self._wait_first_s = self._wait_last_s = -math.inf  # when the engine reported its latest known wait
        self._wait_left_s = 0.0  # at the last report

    @property
    def last_error(self) -> BaseException | None:
        """The error of an action that is being retried, or that was abandoned with no success since."""
        reports = tuple(self._retrying)  # a copy, for callers on other threads
        errors = [error for report in reports if (error := report.error) is not None]
        if errors:
            # A rejection comes first: it needs a person, and readiness checks look for it.
            return next((error for error in reversed(errors) if isinstance(error, NotAllowed)), errors[-1])
        return self._abandoned or next(filter(None, map(self._silence_of, reports)), None)

    @property
    def detail(self) -> str:
        """`last_error` as a suffix for the message of a timeout, or ""."""
        error = self.last_error
        return "" if error is None else f"; last error: {in_words(error)}"

    def saw_known_wait(self, left_s: float) -> None:
        if not self.known_wait_s():
            self._wait_first_s = self.now_s()
        self._wait_last_s, self._wait_left_s = self.now_s(), left_s

    def known_wait_left_s(self, since_s: float) -> float | None:
        """Return the rest of a known wait that the engine has reported since that time, or None if there is none."""
        left_s = self._wait_last_s + self._wait_left_s - self.now_s()
        return left_s if self._wait_last_s >= since_s and left_s > -BACKOFF_MAX_S else None

    def waited_s(self) -> float:
        """Return how long a known wait has lasted, if it has only just ended."""
        return self.now_s() - self._wait_first_s if self.known_wait_s() else 0.0

    def known_wait_s(self) -> float:
        """Return how long to postpone a timeout, because the engine delays terms for a known time."""
        return max(0.0, self._wait_last_s + AFTER_WAIT_S - self.now_s())

    def gave_up(self, about: str) -> None:
        """Log `last_error` for a wait that ended without a result. Repeats are logged every LASTING_S."""
        now_s = self.now_s()
        if len(self._retrying) > MANY_ACTIONS and now_s - self._searched_s < SILENT_S:
            return
        detail, self._searched_s = self.detail, now_s
        kind, reported_s = self._reported
        if detail and (_kind(detail) != kind or now_s - reported_s >= LASTING_S):
            self._reported = (_kind(detail), now_s)
            log.warning("%s: stopped waiting for the engine%s", about, detail)

    def left_in_doubt(self, election: str, error: BaseException) -> None:
        """Log that a member could not be removed. In a burst that happens to many, so repeats are logged every LASTING_S."""
        if self.now_s() - self._doubted_s >= LASTING_S:
            self._doubted_s = self.now_s()
            log.warning("%s: a member may still be in the queue: %s", election, error)

    @contextmanager
    def waiting(self, about: str) -> Iterator[None]:
        """Call `gave_up` if the block is cancelled, which is how a caller's timeout arrives."""
        try:
            yield
        except asyncio.CancelledError:
            self.gave_up(about)
            raise

    def began(self, report: RetryReport) -> None:
        self._retrying[report] = None

    def ended(self, report: RetryReport) -> None:
        self._retrying.pop(report, None)
        if report.error is not None or report.sent_s is not None:
            self._abandoned = report.error or self._abandoned or self._silence_of(report)

    def answered(self) -> None:
        self._abandoned = None

    def _silence_of(self, report: RetryReport) -> EngineUnavailable | None:
        sent_s = report.sent_s
        if sent_s is None or self.now_s() - sent_s < SILENT_S:
            return None
        return EngineUnavailable(f"no response for {self.now_s() - sent_s:.1f} s")

    def accepted(self, election: str, *, comes_in_bursts: bool) -> None:
        """The engine accepted this cluster object as a candidate there: address, login and rights were correct once."""
        names = self._accepted_locks if comes_in_bursts else self._accepted_in
        names[election] = None

    def was_accepted(self, election: str) -> bool:
        return election in self._accepted_in or election in self._accepted_locks

    def failed(self, words: str, lasting_s: float, about: str, trace: BaseException | None) -> None:
        """A call failed with these words. The error is logged once it has lasted `lasting_s`, with the traceback of `trace`.
        `about` says what could not be done."""
        now_s, kind = self.now_s(), _kind(words)
        self.disturbed_s = now_s
        known = self._known.get(kind)
        if known is None or now_s - known.last_s > QUIET_S + lasting_s:
            known = self._known[kind] = _LastingError(now_s, now_s)
        known.last_s = now_s
        if now_s - known.since_s < lasting_s:
            return
        if known.told_s is None or now_s - known.told_s >= TOLD_AGAIN_S:
            known.told_s = now_s
            lasted_s = now_s - known.since_s
            log.error(
                "%s%s (failing for %.0f s; retrying)",
                about,
                words,
                lasted_s,
                exc_info=trace,
            )

    def lost_watch(self) -> None:
        """This can be the only sign of a restart, after which other processes need time to reconnect."""
        self.disturbed_s = self.now_s()

    def passed(self, words: str) -> None:
        """A call that had failed with these words succeeds again."""
        known = self._known.pop(_kind(words), None)
        if known is not None and known.told_s is not None:
            lasted_s = self.now_s() - known.since_s
            log.warning("the engine works again after %.0f s; the last error was: %s", lasted_s, words)

    def now_s(self) -> float:
        return self._clock.now_ns() / 1e9


class RetryReport:
    """Reports the errors of one action that is repeated until it succeeds. Without `engine_status` nothing is reported.

    Inside ``with``, its latest error also counts for `EngineStatus.last_error`.
    """

    error: BaseException | None = None  # the latest one since the last success
    sent_s: float | None = None  # when the request in progress began
    _met: tuple[str, ...] = ()  # the errors since the last success
    _entered = _is_listed = False
    _listening: Token[Any] | None = None

    def __init__(self, engine_status: EngineStatus | None) -> None:
        self._engine_status = engine_status

    def __enter__(self) -> Self:
        self._entered = True
        return self

    def __exit__(self, _: object, error: BaseException | None, __: object) -> None:
        self._entered = False
        if (listening := self._listening) is not None:
            self._listening = None
            if isinstance(error, Exception):
                self.error = self.sent_s = None  # the caller gets this error directly
            try:  # noqa: SIM105  - `suppress` is slow
                retry_listener.reset(listening)
            except ValueError:
                pass  # an abandoned coroutine is closed in another context
        if self._is_listed and self._engine_status is not None:
            self._engine_status.ended(self)

    def request(self) -> Self:
        """Use ``with report.request():`` to also notice silence, and the engine's internal retries."""
        self._listening = retry_listener.set(self.note)
        if self._engine_status is not None:
            self.sent_s, self._is_listed = self._engine_status.now_s(), True
            self._engine_status.began(self)
        return self

    def note(self, error: BaseException) -> None:
        """Remember the error without logging it. A bare timeout does not replace a more specific error."""
        if self.error is None or not isinstance(error, TimeoutError):
            self.error = error
        if self._engine_status is not None and is_known_wait(error):
            self._engine_status.saw_known_wait(known_wait_left_s(error))
        # Listed only once it has something to report: thousands of campaigns may be waiting for a turn.
        if self._entered and self._engine_status is not None:
            self._is_listed = True
            self._engine_status.began(self)

    def failed(
        self, error: BaseException, *, lasting_s: float = LASTING_S, about: str = "", fix: str = ""
    ) -> None:
        """Use `lasting_s` = 0 for an error that does not pass by itself. `about` and `fix` are put before and behind its words."""
        if self._engine_status is None:
            return
        self.note(error)
        words = in_words(error) + fix
        if len(self._met) < ERRORS_MAX and words not in self._met:
            self._met += (words,)
        known = isinstance(error, (IncumbentError, TimeoutError))
        self._engine_status.failed(words, lasting_s, about, None if known else error)

    def worked(self) -> None:
        self.error = self.sent_s = None
        if self._engine_status is not None:
            self._engine_status.answered()
            for words in self._met:
                self._engine_status.passed(words)
        self._met = ()


def _kind(words: str) -> str:
    """Return the words without their numbers: the same error may come with another token, port or age each time."""
    return _NUMBERS.sub("#", words)


def in_words(error: BaseException) -> str:
    """Return an error as text for people. An error without a text is named by its class."""
    if isinstance(error, TimeoutError) and not str(error):
        return "the engine did not respond in time"
    return f"{type(error).__name__}: {error}" if str(error) else type(error).__name__
