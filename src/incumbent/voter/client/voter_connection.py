"""A client's connection to one voter. Every call on it ends exactly once."""

import asyncio
from collections.abc import AsyncGenerator, Callable, Sequence
from contextvars import Context
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from incumbent.errors import (
    EngineError,
    NotAllowed,
    Overloaded,
    ProtocolViolation,
    WatchLost,
)
from incumbent.ids import Revision
from incumbent.net.address import Address
from incumbent.net.tls import Tls
from incumbent.node.api import RefusedReason
from incumbent.system.response_timeout import ResponseTimer
from incumbent.voter.transport.changed_keys import ChangedKeys
from incumbent.voter.transport.connection import FrameConnection, NetworkLimits
from incumbent.voter.transport.frames import (
    AnswerDone,
    AnswerRefused,
    AnswerUnknown,
    Bye,
    Call,
    CallAnswer,
    Follow,
    Frame,
    Hello,
    LeaderAnnounced,
    OriginalClient,
    Ping,
    Pong,
    Refuse,
    Request,
    Unwatch,
    Watch,
    WatchOver,
    WatchWoken,
)
from incumbent.voter.transport.greeting import VoterGreeting

AnswerOutcome = AnswerDone | AnswerRefused | AnswerUnknown

PING_INTERVAL_S: Final = 1.0
"""While there are watches or probed calls, a voter that was silent for this long is asked whether it is alive. After the same time without an answer the
connection is closed: the host may have vanished, and they would never end."""
UNRESPONSIVE_S: Final = 0.25
"""A connection that has owed an answer for this long, with nothing arriving, may have been forgotten by a balancer."""


@dataclass(slots=True, eq=False)
class _Watching:
    changed: ChangedKeys | None
    woken: asyncio.Event = field(default_factory=asyncio.Event)
    over: EngineError | None = None


class VoterConnection:
    """Made by `dial`. Once `is_open` is False, it cannot be used again."""

    def __init__(
        self,
        cluster: str,
        address: Address,
        limits: NetworkLimits,
        on_hello: Callable[[Hello], None] = lambda _: None,
        on_led: Callable[[LeaderAnnounced], None] | None = None,
        secrets: Sequence[str] = (),
    ) -> None:
        self.hello: Hello | None = None
        """The newest hello of the voter. It has the addresses of the other voters."""
        self._on_hello = on_hello
        self._on_led = on_led
        self._watches: dict[int, _Watching] = {}
        self._pinger: asyncio.TimerHandle | ResponseTimer | None = None  # the latter awaits a Pong
        self._probed_s: float | None = None  # when `probe` sent a Ping; None: something has arrived since
        self._owed_s: float | None = None  # when the first call or probe was sent since anything arrived
        self._heard_s = 0.0
        self._retired = False
        self._greeting = VoterGreeting(cluster, address, secrets)
        self._waiting: dict[int, asyncio.Future[AnswerOutcome]] = {}
        self._last_id = 0
        self._connection = FrameConnection(
            limits,
            on_connected=self._greeting.begin,
            on_frame=self._on_frame,
            on_closed=self._on_closed,
        )

    @classmethod
    async def dial(
        cls,
        cluster: str,
        address: Address,
        limits: NetworkLimits,
        on_hello: Callable[[Hello], None] = lambda _: None,
        on_led: Callable[[LeaderAnnounced], None] | None = None,
        tls: Tls | None = None,
        secrets: Sequence[str] = (),
        *,
        insecure: bool = False,
    ) -> VoterConnection:
        """Connect and exchange hellos. `on_hello` is called with each hello of the voter, `on_led` with each new leader.

        Raises EngineUnavailable if the voter does not answer in time, or the error that the voter's refusal stands for.
        """
        caller = cls(cluster, address, limits, on_hello, on_led, secrets)
        try:
            await caller._greeting.reach(caller._connection, tls, limits.connect_timeout_s, insecure=insecure)
        except BaseException:
            caller.abort()
            raise
        return caller

    @property
    def is_open(self) -> bool:
        return self._connection.is_open

    @property
    def buffered_bytes(self) -> int:
        return self._connection.buffered_bytes

    def ask(
        self, request: Request, *, relay: bool = False, origin: OriginalClient | None = None
    ) -> asyncio.Future[AnswerOutcome]:
        """Send `request`. The result is the voter's answer; AnswerRefused if the request was not sent, or the voter stopped without
        starting it; AnswerUnknown if the connection closed first. Cancel the future to stop waiting."""
        future: asyncio.Future[AnswerOutcome] = asyncio.get_running_loop().create_future()
        self._last_id += 1
        if not self._connection.is_open:
            future.set_result(AnswerRefused(RefusedReason.NOT_LEADER))
        elif not self._connection.send(Call(self._last_id, request, relay, origin)):
            future.set_result(AnswerRefused(RefusedReason.OVERLOADED))
        else:
            self._expect_answer()
            self._waiting[self._last_id] = future
            future.add_done_callback(partial(self._forget, self._last_id))
        return future

    async def watch(
        self, key: bytes, end: bytes | None, after: Revision, changed: ChangedKeys | None = None
    ) -> AsyncGenerator[None]:
        """Yield after changes in a key range that are newer than `after`, as this voter applies them. Raises WatchLost if the voter has no
        such old history, or the connection is lost; Overloaded; NotAllowed."""
        self._last_id += 1
        number, watching = self._last_id, _Watching(changed)
        if not self._connection.send(Watch(number, key, end, after, with_keys=changed is not None)):
            raise WatchLost("the connection to the voter is closed, or its send buffer is full")
        self._watches[number] = watching
        self._keep_asking()
        try:
            while True:
                await watching.woken.wait()
                watching.woken.clear()
                if watching.over is not None:
                    raise watching.over
                yield None
        finally:
            del self._watches[number]
            if watching.over is None:
                self._connection.send(Unwatch(number))

    def _keep_asking(self) -> None:
        if self._pinger is None:
            loop = asyncio.get_running_loop()
            self._pinger = loop.call_later(PING_INTERVAL_S, self._ask_for_life, context=Context())

    def _ask_for_life(self, *, asked: bool = False) -> None:
        self._pinger = None
        heard, self._connection.heard = self._connection.heard, False
        if self._retired and not (self._watches or self._waiting):
            self._connection.bye()
        if not (self._watches or self._waiting or self._retired) or not self._connection.is_open:
            return
        if heard:
            self._keep_asking()
        elif asked:
            self.abort()
        else:
            self._pinger = ResponseTimer(PING_INTERVAL_S, partial(self._ask_for_life, asked=True))
            self._connection.send(Ping())

    def probe(self) -> None:
        """Ask the voter whether it is alive. A slow commit does not delay that response, so lasting silence closes the connection."""
        self._keep_asking()
        if self._probed_s is None and self._connection.send(Ping()):
            self._probed_s = asyncio.get_running_loop().time()
            self._expect_answer()

    def _expect_answer(self) -> None:
        if self._owed_s is None:
            self._owed_s = asyncio.get_running_loop().time()

    @property
    def is_unresponsive(self) -> bool:
        return self._owed_s is not None and asyncio.get_running_loop().time() - self._owed_s >= UNRESPONSIVE_S

    @property
    def is_retired(self) -> bool:
        return self._retired

    @property
    def is_quiet(self) -> bool:
        """Whether nothing has arrived lately, even if nothing was owed."""
        return asyncio.get_running_loop().time() - self._heard_s >= UNRESPONSIVE_S

    def retire(self) -> None:
        """Close the connection once its calls and watches have ended, or when it stays silent. The voter may only be slow, so their
        answers are still awaited."""
        self._retired = True
        self._keep_asking()

    def silent_for(self, seconds: float) -> bool:
        """Whether nothing has arrived since a probe that was sent so long ago."""
        return self._probed_s is not None and asyncio.get_running_loop().time() - self._probed_s >= seconds

    async def close(self) -> None:
        """Say Bye, then close. Takes at most `linger_max_s`."""
        self._connection.bye()
        if not self._connection.closed.is_set():
            await self._connection.closed.wait()

    def abort(self) -> None:
        self._connection.abort()

    def _forget(self, call: int, _answered: asyncio.Future[AnswerOutcome]) -> None:
        del self._waiting[call]

    def _on_frame(self, connection: FrameConnection, frame: Frame) -> None:
        self._owed_s, self._heard_s = None, asyncio.get_running_loop().time()
        self._probed_s = None
        if isinstance(self._pinger, ResponseTimer):  # its ticks would keep waking an idle process
            self._pinger.cancel()
            self._pinger = None
            self._keep_asking()
        match frame:
            case Hello():
                # a voter sends a new hello when its cluster is formed or its members change
                is_first = not self._greeting.done.done()
                if self._greeting.accepts(connection, frame):
                    self.hello = frame
                    self._on_hello(frame)
                    if is_first and self._on_led is not None:
                        connection.send(Follow())
            case LeaderAnnounced():
                if self._on_led is not None:
                    self._on_led(frame)
            case CallAnswer():
                future = self._waiting.get(frame.id)
                if future is not None and not future.done():
                    future.set_result(frame.outcome)
            case Refuse():
                self._greeting.refused(frame)
            case WatchWoken():
                if (watching := self._watches.get(frame.id)) is not None:
                    if watching.changed is not None:
                        watching.changed.add(frame.keys)
                    watching.woken.set()
            case WatchOver():
                self._end_watch(frame.id, _why_over(frame))
            case Bye(answered_all=True):
                self._end_calls(AnswerRefused(RefusedReason.NOT_LEADER))
            case Bye() | Pong():
                pass
            case _:
                raise ProtocolViolation("the voter sent an unexpected frame on a client's connection")

    def _end_watch(self, number: int, why: EngineError) -> None:
        watching = self._watches.get(number)
        if watching is not None:
            watching.over = why
            watching.woken.set()

    def _on_closed(self, connection: FrameConnection) -> None:
        self._greeting.closed(connection)
        if self._pinger is not None:
            self._pinger.cancel()
        for number in list(self._watches):
            self._end_watch(number, WatchLost("the connection to the voter ended"))
        self._end_calls(AnswerUnknown())

    def _end_calls(self, outcome: AnswerOutcome) -> None:
        for future in list(self._waiting.values()):
            if not future.done():
                future.set_result(outcome)


def _why_over(over: WatchOver) -> EngineError:
    if over.not_allowed:
        return NotAllowed(over.why)
    return Overloaded(over.why) if over.overloaded else WatchLost(over.why)
