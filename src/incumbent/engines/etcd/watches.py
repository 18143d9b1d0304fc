"""Watch an etcd: a stream for each of the first watches, one that further watches share, and for each endpoint a regular read that shows whether it still serves.

A stream is silent while nothing changes, so silence does not tell whether the member behind it is stopped or cut off. As long as an
endpoint has streams, it is asked for a linearizable read every PULSE_S. When that fails, its streams end.

Silence doesn't show either whether a balancer has forgotten the stream's own connection, and the gateway has no heartbeat. So a
stream that has been silent for long, while etcd's revision rose, is replaced.
"""

import asyncio
from collections import defaultdict
from collections.abc import AsyncGenerator, AsyncIterator, Sequence
from contextlib import aclosing
from contextvars import Context
from typing import Final

import msgspec

from incumbent.engines.etcd import wire
from incumbent.engines.etcd.gateway import Gateway
from incumbent.engines.etcd.login import LOGIN_S_MAX
from incumbent.engines.etcd.refusals import EtcdRefusal, Json, RefusalReason, reason_of, refusal_of
from incumbent.engines.etcd.settings import Address, show_address
from incumbent.engines.etcd.shared_watch import SharedWatch
from incumbent.engines.etcd.store import TXN
from incumbent.engines.etcd.wire import ANY_KEY, KeyEvent, events_of, header_of
from incumbent.errors import EngineError, OutcomeUnknown, WatchLost
from incumbent.ids import Revision
from incumbent.kv.api import Range, Txn
from incumbent.net.http import LOST, HttpConnection, ResponseHead
from incumbent.system.tasks import start_task
from incumbent.system.unmocked import sleep

OWN_STREAMS_MAX: Final = 64
"""Watches with a connection of their own. Further ones share a stream, if the user may read everything below the root."""
STREAMS_MAX: Final = 1000
"""The limit for other users. A further watch ends at once with WatchLost, and its caller looks at intervals instead."""
PULSE_S: Final = 1.0
PULSE_TIMEOUT_S: Final = 2.0
"""A watch at a member that has stopped serving ends after at most PULSE_S + PULSE_TIMEOUT_S."""
SILENT_PULSES_MAX: Final = 10
"""After this many pulses without a response, a stream is replaced."""
SILENT_PULSES_WIDE_MAX: Final = 60
"""The same for a stream of everything below the root, whose replacement makes many callers read again."""
REPLACEMENTS_MAX: Final = 8
"""Streams that one pulse replaces."""
LINE_BYTES_MAX: Final = 16 << 20
"""etcd cuts answers into pieces of about 2 MB when it is asked to; in base64 they are longer."""


class _Stream:
    def __init__(self, revision: int, silent_pulses_max: int) -> None:
        self.connection: HttpConnection | None = None
        self.revision = revision  # it has delivered the changes up to this one
        self.silent_pulses = 0
        self.silent_pulses_max = silent_pulses_max
        self.replaced = False
        self.why = "etcd cancelled the watch"
        self.lost = False

    def lose(self, why: str) -> None:
        self.why, self.lost = why, True
        if self.connection is not None:
            self.connection.close()


class EtcdWatches:
    def __init__(self, gateway: Gateway, probe: Range, everything: Range) -> None:
        self._gateway = gateway
        self._everything = everything
        self._may_share = True
        self._shared: SharedWatch | None = None
        self._sharing = set[asyncio.Task[None]]()
        self._probe = wire.transaction(Txn(then=(probe,)))
        self._streams: defaultdict[Address, set[_Stream]] = defaultdict(set)
        self._pulses: dict[Address, asyncio.Task[None]] = {}

    async def watch(self, ranges: Sequence[Range], after: Revision) -> AsyncIterator[None]:
        """Wake-ups for changes in any of `ranges` after a revision. Raises WatchLost."""
        async with aclosing(self.changes(ranges, after)) as changes:
            async for _ in changes:
                yield

    async def changes(
        self, ranges: Sequence[Range], after: Revision, *, is_queue: bool = False
    ) -> AsyncGenerator[list[bytes]]:
        """Like `watch`, with the keys that have changed. The shared stream doesn't report them."""
        wakes: AsyncGenerator[list[KeyEvent] | None]
        if self._may_share and self._stream_count >= OWN_STREAMS_MAX and not self._gateway.closed:
            wakes = self._shared_watch(after).watch([wanted.key for wanted in ranges], after)
        else:
            wakes = self.events(ranges, after, is_queue=is_queue)
        async with aclosing(wakes):
            async for events in wakes:
                yield [event.key for event in events or ()]

    @property
    def _stream_count(self) -> int:
        return sum(map(len, self._streams.values()))

    def _shared_watch(self, after: Revision) -> SharedWatch:
        if self._shared is None or self._shared.lost is not None:
            self._shared = SharedWatch(self._all_events(after), after)
            self._sharing.add(self._shared.task)
            self._shared.task.add_done_callback(self._sharing.discard)
        return self._shared

    async def _all_events(self, after: Revision) -> AsyncGenerator[list[KeyEvent]]:
        try:
            async with aclosing(self.events([self._everything], after)) as batches:
                async for batch in batches:
                    yield batch
        except WatchLost as error:
            if reason_of(EtcdRefusal(0, str(error))) is RefusalReason.DENIED:
                self._may_share = False
            raise

    async def events(
        self, ranges: Sequence[Range], after: Revision, *, is_queue: bool = False
    ) -> AsyncGenerator[list[KeyEvent]]:
        """The changes after a revision, over a stream of their own. They can include ANY_KEY. Raises WatchLost."""
        pulses_max = SILENT_PULSES_WIDE_MAX if self._everything in ranges else SILENT_PULSES_MAX
        while True:
            stream = _Stream(after, pulses_max)
            body = wire.watch(list(ranges), after, is_queue=is_queue)
            try:
                async with aclosing(self._read_stream(stream, body)) as batches:
                    async for batch in batches:
                        yield batch
            except WatchLost:
                if not stream.replaced:
                    raise
            # Resuming from the old revision would make etcd read every change since then, to any key.
            after = Revision(self._gateway.history.revision)
            yield [KeyEvent(ANY_KEY, after, deleted=False)]

    async def _read_stream(self, stream: _Stream, body: bytes) -> AsyncGenerator[list[KeyEvent]]:
        if self._gateway.closed:
            raise WatchLost("this engine is closed")
        if self._stream_count >= STREAMS_MAX:
            raise WatchLost(f"the limit of {STREAMS_MAX} open watches has been reached")
        endpoint = self._gateway.endpoint
        self._streams[endpoint].add(stream)
        self._keep_pulse(endpoint)
        try:
            async with self._gateway.stream(endpoint, "/v3/watch", body) as (stream.connection, head):
                if stream.lost:  # while it was being opened
                    stream.connection.close()
                async for answers in _lines(stream.connection, head):
                    stream.silent_pulses = 0
                    if news := [
                        event
                        for told in answers
                        for event in self._events_in(told, stream.revision, endpoint)
                    ]:
                        stream.revision = news[-1].revision
                        yield news
        except (*LOST, OutcomeUnknown, EngineError) as error:
            if isinstance(error, WatchLost):
                raise
            raise WatchLost(f"{show_address(endpoint)}: {stream.why} ({error})") from error
        finally:
            self._streams[endpoint].discard(stream)
        raise WatchLost(f"{show_address(endpoint)}: {stream.why}")

    async def close(self) -> None:
        for endpoint in self._streams:
            self._lose(endpoint, "this engine is closed")
        if self._shared is not None:
            self._shared.close("this engine is closed")
        for pulse in self._pulses.values():
            pulse.cancel()
        await asyncio.gather(*self._pulses.values(), *self._sharing, return_exceptions=True)

    def _events_in(self, told: Json, after: int, endpoint: Address) -> list[KeyEvent]:
        """Raises WatchLost when etcd says that this watch has ended."""
        if "error" in told:
            self._over(refusal_of(told))
        result = told.get("result")
        if not isinstance(result, dict):
            raise WatchLost("the server did not send a valid etcd response")
        # A member that lags behind may answer with lower revisions. That does not mean that the etcd was restored.
        header = header_of(result)
        history = self._gateway.history
        history.see(history.mark(), header, linearizable=False, endpoint=show_address(endpoint))
        if result.get("canceled"):
            compacted = result.get("compact_revision")
            if compacted is not None:
                raise WatchLost(f"changes up to revision {compacted} have been compacted")
            self._over(EtcdRefusal(0, str(result.get("cancel_reason", "cancelled"))))
        if result.get("created") and result.get("watch_id") == wire.OF_SECOND and header.revision > after:
            return [KeyEvent(ANY_KEY, header.revision, deleted=False)]
        return events_of(result)

    def _over(self, refusal: EtcdRefusal) -> None:
        if reason_of(refusal) is RefusalReason.TOKEN_BAD:
            self._gateway.login.forget()
        raise WatchLost(refusal.words or f"etcd cancelled the watch with code {refusal.code}")

    # --- the pulse ------------------------------------------------------------------------------------------------

    def _keep_pulse(self, endpoint: Address) -> None:
        pulse = self._pulses.get(endpoint)
        if pulse is None or pulse.done():
            self._pulses[endpoint] = start_task(
                self._pulse(endpoint), name="incumbent-etcd-pulse", context=Context()
            )

    async def _pulse(self, endpoint: Address) -> None:
        while True:
            await sleep(PULSE_S)
            if not self._streams[endpoint] or self._gateway.closed:
                return
            try:
                await self._gateway.ask_at(
                    endpoint, TXN, self._probe, timeout_s=LOGIN_S_MAX, attempt_s=PULSE_TIMEOUT_S
                )
            except (EngineError, OutcomeUnknown, EtcdRefusal) as error:
                self._lose(endpoint, f"the etcd member is unavailable: {error}")
            else:
                self._replace_silent(endpoint)

    def _replace_silent(self, endpoint: Address) -> None:
        due = list[_Stream]()
        for stream in self._streams[endpoint]:
            stream.silent_pulses += 1
            may_lag = not stream.lost and stream.revision < self._gateway.history.revision
            if may_lag and stream.silent_pulses >= stream.silent_pulses_max:
                due.append(stream)
        for stream in sorted(due, key=lambda each: -each.silent_pulses)[:REPLACEMENTS_MAX]:
            stream.replaced = True
            stream.lose("etcd sent nothing on the watch for too long")

    def _lose(self, endpoint: Address, why: str) -> None:
        for stream in self._streams[endpoint]:
            stream.lose(why)


async def _lines(connection: HttpConnection, head: ResponseHead) -> AsyncIterator[list[Json]]:
    """The answers of a stream, in the groups in which they arrive. Raises WatchLost when they cannot be read."""
    rest = bytearray()
    async for data in connection.parts(head):
        rest += data
        *lines, last = rest.split(b"\n")
        rest = bytearray(last)
        if len(rest) > LINE_BYTES_MAX:
            raise WatchLost(f"a response is larger than {LINE_BYTES_MAX} bytes")
        if answers := _read(lines):
            yield answers
    if rest:  # up to 3.5 the last answer, with the reason of the end, has no line break
        yield _read([rest])


def _read(lines: Sequence[bytes | bytearray]) -> list[Json]:
    try:
        return [msgspec.json.decode(line, type=dict) for line in lines if line]
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise WatchLost(f"a response cannot be parsed: {error}") from error
