"""The guarded process's interface: start the helper, tell it which sessions to end, and replace it when it dies.

If the helper fails, a session still ends after its TTL. So an error here costs time, but not safety.
"""

import asyncio
import math
import os
import time
from contextvars import Context
from typing import Final

from msgspec.structs import replace

from incumbent.engines.api import Ref
from incumbent.engines.inputs import check_ref, check_release_delay
from incumbent.errors import (
    IncumbentError,
    InvalidInput,
    OutcomeUnknown,
    Overloaded,
    ProtocolViolation,
    Unsupported,
)
from incumbent.guardian.helper import HelperProcess
from incumbent.guardian.tree_proofs import TreeProofs
from incumbent.guardian.wire import (
    Command,
    ForgetSession,
    GuardianHello,
    GuardianLogLine,
    Quit,
    Reply,
    SessionRefused,
    SessionWatched,
    WatchSession,
)
from incumbent.system.backoff import Backoff
from incumbent.system.capabilities import why_no_guardian
from incumbent.system.process import read_own_start_ticks
from incumbent.system.shortage import is_shortage
from incumbent.system.tasks import start_task
from incumbent.text import get_logger

logger = get_logger(__name__)

SESSIONS_MAX: Final = 64
END_TIMEOUT_S: Final = 60.0
"""How long the helper tries to end the sessions of a dead process. After their TTLs they have ended anyway."""
ANSWER_TIMEOUT_S: Final = 5.0
RESTARTS_MAX: Final = 5
"""After this many short-lived helpers in a row, no more are started until a session is opened `LIVED_S` later.

Attempts that fail for a shortage of descriptors don't count, because a session may outlast the shortage by days.
"""
LIVED_S: Final = 60.0
"""A helper that lived this long was not short-lived."""
RESTART_PAUSE_MIN_S: Final = 0.1
RESTART_PAUSE_MAX_S: Final = 5.0
STARTED: Final = 0
"""The id of the answer that the first helper is ready. Commands have higher ids."""


def _with_trees(hello: GuardianHello, trees: TreeProofs | None) -> GuardianHello:
    if trees is None:
        return hello
    return replace(hello, proofs_fd=trees.reading, cgroups=trees.cgroups, living=tuple(trees.living))


class Guardian:
    """Guards this process, not its forked children. Use it only in the event loop that started it."""

    def __init__(self, *, end_timeout: float = END_TIMEOUT_S, trees: TreeProofs | None = None) -> None:
        """Start the helper process in the background. Call `close` in the end.

        `end_timeout`, in seconds, limits how long the helper tries to end sessions. With `trees`, sessions end only when these
        process trees are dead, too. Raises Unsupported if the kernel cannot report a death, and OSError during a
        shortage of descriptors.
        """
        if not (0 < end_timeout < math.inf):
            raise InvalidInput(
                "end_timeout", f"{end_timeout!r} is not a positive number", "pass a number of seconds above 0"
            )
        if reason := why_no_guardian():
            raise Unsupported(f"{reason}; failover after a crash waits for the TTL")
        self._pid = os.getpid()
        self._hello = GuardianHello(self._pid, read_own_start_ticks() or 0, end_timeout)
        self._trees = trees
        self._helper: HelperProcess | None = None
        self._linked: HelperProcess | None = None  # the latest helper, which may be starting or dead
        self._watches: dict[bytes, WatchSession] = {}
        self._answers: dict[int, asyncio.Future[None]] = {}
        self._last_id = 0
        self._given_up_s: float | None = None
        self._closing = False
        self.launched = asyncio.Event()
        """Set once commands reach a helper even if this process dies, or once no helper can be started."""
        self._keeper = self._start_keeper()

    @classmethod
    async def start(cls, *, end_timeout: float = END_TIMEOUT_S, trees: TreeProofs | None = None) -> Guardian:
        """Create a guardian, and wait until its helper watches this process. Raises Unsupported if none can be started."""
        guardian = cls(end_timeout=end_timeout, trees=trees)
        started = guardian._answers[STARTED] = asyncio.get_running_loop().create_future()
        try:
            await started
        except BaseException:
            await guardian.close()
            raise
        return guardian

    @property
    def helper_pid(self) -> int | None:
        """None while no helper runs."""
        return None if self._helper is None else self._helper.pid

    def tell(self, scheme: str, ref: Ref, release_delay: float) -> int:
        """End this session `release_delay` seconds after this process has died. Returns the id of the command.

        It doesn't wait for the helper, whose refusal is logged. Raises InvalidInput, Overloaded, and Unsupported when no helper
        can be started any more.
        """
        check_ref(ref)
        check_release_delay(release_delay)
        is_due = self._given_up_s is not None and time.monotonic() >= self._given_up_s + LIVED_S
        if is_due and not (self._closing or self._is_forked()):
            self._keeper, self._given_up_s = self._start_keeper(), None
        self._check_usable()
        if len(self._watches) >= SESSIONS_MAX and ref not in self._watches:
            raise Overloaded(
                f"{SESSIONS_MAX} sessions of this process are already guarded, which is the limit"
            )
        self._last_id += 1
        self._watches[ref] = WatchSession(self._last_id, scheme, ref, release_delay)
        self._send(self._watches[ref])
        return self._last_id

    async def watch(self, scheme: str, ref: Ref, release_delay: float) -> None:
        """Like `tell`, but wait for the helper.

        Also raises InvalidInput when the scheme has no way to end sessions, and OutcomeUnknown when the helper did not answer
        in time.
        """
        command = self.tell(scheme, ref, release_delay)
        answer = self._answers[command] = asyncio.get_running_loop().create_future()
        try:
            async with asyncio.timeout(ANSWER_TIMEOUT_S):
                await answer
        except TimeoutError as error:
            raise OutcomeUnknown(f"the guardian did not answer within {ANSWER_TIMEOUT_S} s") from error
        except InvalidInput:
            self._watches.pop(ref, None)
            raise
        finally:
            del self._answers[command]

    async def forget(self, ref: Ref) -> None:
        """Do not end this session any more: it has ended, or is left to its TTL."""
        if self._watches.pop(ref, None) is not None and not self._is_forked():
            self._send(ForgetSession(ref))

    async def close(self, linger_s: float = 0.0) -> None:
        """End the helper without ending any session. If some are left, it guards them for another `linger_s`.

        In a forked child this does nothing, because the helper belongs to the parent.
        """
        if self._closing or self._is_forked():
            return
        self._closing = True
        if linger_s and self._watches and self._linked is not None and self._trees is None:
            self._linked.let_go(linger_s)
            self._helper = self._linked = None
        if self._helper is None:
            self._send(Quit())  # a sibling's helper would otherwise keep a place for this process
        self._keeper.cancel()
        try:
            await asyncio.wait({self._keeper})
        finally:
            helper, self._helper = self._helper, None
            if helper is not None:
                await helper.quit()

    # --- keeping one alive ----------------------------------------------------------------------------------------

    def _send(self, command: Command) -> None:
        if self._linked is not None:
            self._linked.send(command)

    def _on_linked(self, helper: HelperProcess) -> None:
        """The commands wait in the pipe, so the helper gets them even if this process dies while it starts."""
        self._linked = helper
        for watch in self._watches.values():
            helper.send(watch)
        self.launched.set()

    async def _start_helper(self) -> HelperProcess:
        try:
            self._helper = await HelperProcess.start(_with_trees(self._hello, self._trees), self._on_linked)
        except OSError as error:
            raise Unsupported(
                f"no guardian process could be started: {error}; failover after a crash waits for the TTL"
            ) from error
        return self._helper

    def _start_keeper(self) -> asyncio.Task[None]:
        keeper = start_task(self._keep(), name="incumbent keeps its guardian", context=Context())
        keeper.add_done_callback(self._on_keeper_done)
        return keeper

    async def _keep(self) -> None:
        """Start a helper, read its replies, and replace it when it dies. Returns when it cannot be replaced."""
        now_s = asyncio.get_running_loop().time
        restarts, backoff = 0, Backoff(min_s=RESTART_PAUSE_MIN_S, max_s=RESTART_PAUSE_MAX_S)
        pid = 0  # of the latest helper that has started
        while True:
            try:
                helper = await self._start_helper()
            except IncumbentError as error:
                why = f"was not replaced: {error}"
                if not (pid or restarts):
                    self._answer(STARTED, error)
                self.launched.set()
                if restarts and is_shortage(error):
                    await backoff.pause()
                    continue
            else:
                self._answer(STARTED, None)
                pid, started_s = helper.pid, now_s()
                why = await self._listen(helper)
                self._helper = None
                helper.kill()
                if now_s() - started_s >= LIVED_S:
                    restarts = 0
                    backoff.reset()
            if (restarts := restarts + 1) > RESTARTS_MAX:
                break
            if pid:
                logger.warning("guardian process %d %s; starting a new one", pid, why)
            await backoff.pause()
        if pid:
            logger.error(
                "guardian process %d %s; from now on, failover after a crash waits for the TTL", pid, why
            )

    def _on_keeper_done(self, keeper: asyncio.Task[None]) -> None:
        """The task that replaces helpers has ended, so the guardian does not work any more."""
        if not keeper.cancelled() and (error := keeper.exception()) is not None:
            logger.error(
                "the guardian could not be replaced; from now on, failover after a crash waits for the TTL",
                exc_info=error,
            )
        self._given_up_s = time.monotonic()
        self.launched.set()
        self._fail_answers("the guardian has stopped")

    async def _listen(self, helper: HelperProcess) -> str:
        """Read replies until the helper ends. Returns the reason."""
        try:
            while (reply := await helper.hear()) is not None:
                self._on_reply(reply)
        except ProtocolViolation as error:
            return str(error)
        return "died"

    def _on_reply(self, reply: Reply) -> None:
        match reply:
            case SessionWatched(id):
                self._answer(id, None)
            case SessionRefused(id, field, problem, fix):
                self._answer(id, InvalidInput(field, problem, fix))
            case GuardianLogLine(level, text):
                logger.log(level, "guardian: %s", text)
            case _:
                raise ProtocolViolation(f"unexpected reply from the guardian: {reply!r}")

    def _answer(self, id: int, error: IncumbentError | None) -> None:  # noqa: A002  - the watch's id
        answer = self._answers.get(id)
        if answer is None or answer.done():  # nobody waits for it
            if error is not None:
                logger.warning("no guardian: %s", error)
        elif error is None:
            answer.set_result(None)
        else:
            answer.set_exception(error)

    def _fail_answers(self, why: str) -> None:
        for answer in self._answers.values():
            if not answer.done():
                answer.set_exception(Unsupported(f"{why}; failover after a crash waits for the TTL"))

    def _check_usable(self) -> None:
        if self._is_forked():
            raise Unsupported(f"this guardian belongs to process {self._pid}; start a new one after a fork")
        if self._closing or self._given_up_s is not None:
            raise Unsupported("the guardian is closed; failover after a crash waits for the TTL")

    def _is_forked(self) -> bool:
        return os.getpid() != self._pid
