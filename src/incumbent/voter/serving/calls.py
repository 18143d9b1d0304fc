"""Answers the calls and watches of clients. `client` and `voter_connection` are the side that asks.

A client can send many calls at once, and gets the answers in any order. The number of open calls is limited, per connection and in all:
beyond the limit a call is answered OVERLOADED. If the result of a command is not known, the answer is Unknown.

Responses with data wait until the client has read the earlier ones. While too many wait, new calls wait too, and a read's result is
discarded and read again later. Renewals never wait.
"""

from collections.abc import Mapping
from functools import partial
from typing import Final, assert_never

from msgspec.structs import replace

from incumbent.errors import ProtocolViolation
from incumbent.ids import name_of
from incumbent.kv.api import KvResultCode, OperationResult, Range, ReportDigest
from incumbent.net.address import Address
from incumbent.net.framing import LENGTH_BYTES
from incumbent.net.tls import voter_name
from incumbent.node.api import RefusedReason, RequestDone, RequestRefused, RequestResult, RequestUnknown
from incumbent.voter.loop.driver import Driver, Tell
from incumbent.voter.serving.relay import Relay
from incumbent.voter.serving.remote_watches import RemoteWatches
from incumbent.voter.serving.waiting_calls import WaitingCalls
from incumbent.voter.transport.access import AccessRules, ClientIdentity
from incumbent.voter.transport.connection import LIMITS, FrameConnection, NetworkLimits
from incumbent.voter.transport.frames import (
    AnswerDone,
    AnswerRefused,
    AnswerUnknown,
    Call,
    CallAnswer,
    Follow,
    Frame,
    LeaderAnnounced,
    Ping,
    Pong,
    Read,
    Renew,
    Request,
    Submit,
    Unwatch,
    Watch,
    WatchOver,
    encode_frame,
)

KEYS_READ_MAX: Final = 1000
"""Keys that one step of a listing checks against the access rules."""
RENEWALS_FACTOR: Final = 2
"""Renewals may exceed the limits of open calls by this factor, so that a burst of other calls ends no session."""


class CallServer:
    """Passes the calls of all client connections to the driver, which exists once the cluster is formed."""

    def __init__(
        self,
        addresses: Mapping[str, Address],
        limits: NetworkLimits = LIMITS,
        access: AccessRules | None = None,
    ) -> None:
        self.driver: Driver | None = None
        self.relay: Relay | None = None
        self._addresses = addresses
        self._limits = limits
        self._access = access or AccessRules("", ())
        self._in_flight = 0
        self._watches = RemoteWatches(limits.watches_max, self._access)
        self._followers: dict[FrameConnection, None] = {}  # ordered, so that simulations are repeatable
        self._waiting: dict[FrameConnection, WaitingCalls] = {}  # of open connections that have had a backlog

    def on_frame(self, connection: FrameConnection, frame: Frame) -> None:
        """Handle one frame of a client. Raises ProtocolViolation on a frame that clients must not send."""
        match frame:
            case Call() if self._must_wait(connection, frame):
                self._postpone(connection, frame)
            case Call():
                self._on_call(connection, frame)
            case Watch(with_keys=False) if not self._access.may_look(connection.who, frame.key, frame.end):
                why = "no [[allow]] rule lets this client use that election"
                connection.send_or_abort(WatchOver(frame.id, why, not_allowed=True))
            case Watch():
                self._watches.begin(connection, frame, self.driver)
            case Unwatch():
                self._watches.stop(connection, frame.id)
            case Follow():
                self._followers[connection] = None
                if (led := self._led()) is not None:
                    connection.send_or_abort(led)
            case Ping():
                connection.send_or_abort(Pong())
            case _:
                raise ProtocolViolation("the client sent a frame that is neither a request nor a watch")

    def close(self) -> None:
        """End every watch. The network closes the connections."""
        self._watches.close()

    async def tell_followers(self, driver: Driver) -> None:
        """Tell clients of each new leader. A client that waits for a dead leader then stops waiting."""
        while not driver.ended:
            await driver.leadership_changed()
            self.announce()

    def announce(self, *, transferring: bool = False) -> None:
        self._followers = {connection: None for connection in self._followers if connection.is_open}
        if (led := self._led()) is not None:
            for connection in self._followers:
                connection.send_or_abort(replace(led, transferring=transferring))

    def _led(self) -> LeaderAnnounced | None:
        if self.driver is None or self.driver.leadership.leader is None:
            return None
        leadership = self.driver.leadership
        assert leadership.leader is not None
        return LeaderAnnounced(
            leadership.term, leadership.leader, self._addresses.get(name_of(leadership.leader))
        )

    def _must_wait(self, connection: FrameConnection, call: Call) -> bool:
        if isinstance(call.request, Renew):
            return False
        return connection.is_backlogged or bool(self._waiting.get(connection))

    def _postpone(self, connection: FrameConnection, call: Call, *, is_repeat: bool = False) -> None:
        if connection not in self._waiting:
            start = partial(self._on_call, connection)
            self._waiting[connection] = WaitingCalls(connection, self._limits, start)
            connection.on_room = partial(self._on_room, connection)
        if not self._waiting[connection].add(call, is_repeat=is_repeat):
            detail = "this client is not reading its responses fast enough; retry later"
            _answer(connection, call.id, AnswerRefused(RefusedReason.OVERLOADED, detail=detail))

    def _on_room(self, connection: FrameConnection) -> None:
        if connection.is_open:
            self._waiting[connection].resume()
        else:
            self._waiting.pop(connection, None)

    def _on_call(self, connection: FrameConnection, frame: Call) -> bool:
        """Returns False if the call was answered without being started."""
        if self.driver is None or self.driver.ended:
            _answer(connection, frame.id, AnswerRefused(RefusedReason.NOT_LEADER))
            return False
        if (
            isinstance(frame.request, Renew)
            and (result := self.driver.renew_alone(frame.request.lease)) is not None
        ):
            _hold_session(connection)
            _answer(connection, frame.id, AnswerDone(result))
            return False
        # Half of the calls are reserved for clients with a session: other clients must not delay their renewals.
        total_max = self._limits.calls_total_max // (1 if connection.holds_session else 2)
        factor = RENEWALS_FACTOR if isinstance(frame.request, Renew) else 1
        own_max = self._limits.calls_in_flight_max
        if connection.calls_in_flight >= factor * own_max or self._in_flight >= factor * total_max:
            _answer(connection, frame.id, AnswerRefused(RefusedReason.OVERLOADED))
            return False
        who = self._access.identify(connection.who, frame.origin)
        if not self._may(connection, who, frame.request):
            _answer(connection, frame.id, AnswerRefused(RefusedReason.NOT_ALLOWED))
            return False
        connection.calls_in_flight += 1
        self._in_flight += 1
        match frame.request:
            case Read(Range() as query, keys_only=True):
                limit = query.limit if 0 < query.limit < KEYS_READ_MAX else KEYS_READ_MAX
                self._read_keys(connection, frame, replace(query, limit=limit))
            case _:
                self._start(connection, frame, frame.request, partial(self._on_outcome, connection, frame))
        return True

    def _start(self, connection: FrameConnection, call: Call, request: Request, tell: Tell) -> None:
        assert self.driver is not None
        if self.relay is not None and (leader := self.relay.leader_for(call)) is not None:
            self.relay.send(connection, leader, request, tell)
        else:
            self.driver.call(request, tell)

    def _read_keys(self, connection: FrameConnection, call: Call, query: Range) -> None:
        if self.driver is None or self.driver.ended or not connection.is_open:
            self._on_outcome(connection, call, RequestUnknown())
        else:
            on_keys = partial(self._on_keys, connection, call, query)
            self._start(connection, call, Read(query, keys_only=True), on_keys)

    def _on_keys(self, connection: FrameConnection, call: Call, query: Range, outcome: RequestResult) -> None:
        if isinstance(outcome, RequestDone) and outcome.result.results:
            who = self._access.identify(connection.who, call.origin)
            found = outcome.result.results[0].kvs
            visible = [kv for kv in found if self._access.may_look(who, kv.key, None)]
            # The leader filters a relayed page, so only an empty one is certainly the last.
            if found and not visible and query.end is not None:
                # Continue here, because a position for the client to continue from would reveal a hidden name.
                self._read_keys(connection, call, replace(query, key=found[-1].key + b"\0"))
                return
            keys = OperationResult(tuple(replace(kv, value=b"") for kv in visible))
            outcome = RequestDone(replace(outcome.result, results=(keys,)))
        self._on_outcome(connection, call, outcome)

    def _may(self, connection: FrameConnection, who: ClientIdentity, request: Request) -> bool:
        match request:
            case Submit(ReportDigest(voter)):
                # Two different digests can stop a node. So a node can report only its own digest.
                names, hello = connection.names, connection.hello
                return names is None or (
                    hello is not None and voter_name(name_of(voter), hello.cluster).lower() in names
                )
            case Submit(command):
                return self._access.may_ask(who, command)
            case Read(Range(), keys_only=True):
                return True  # the answer is filtered
            case Read(query):
                return self._access.may_ask(who, query)
            case Renew():
                return True
            case _:
                assert_never(request)

    def _on_outcome(self, connection: FrameConnection, call: Call, outcome: RequestResult) -> None:
        connection.calls_in_flight -= 1
        self._in_flight -= 1
        match outcome:
            case RequestDone(result):
                if isinstance(call.request, Renew) and result.code is KvResultCode.OK:
                    _hold_session(connection)
                if result.results:
                    self._send_data(connection, call, AnswerDone(result))
                else:
                    _answer(connection, call.id, AnswerDone(result))
            case RequestRefused(reason, leader, detail):
                address = None if leader is None else self._addresses.get(name_of(leader))
                _answer(connection, call.id, AnswerRefused(reason, leader, address, detail))
            case RequestUnknown():
                _answer(connection, call.id, AnswerUnknown())
            case _:
                assert_never(outcome)
        if (waiting := self._waiting.get(connection)) is not None:
            waiting.ended(call)

    def _send_data(self, connection: FrameConnection, call: Call, answer: AnswerDone) -> None:
        """A read changed nothing, so it can be repeated or rejected. A command was applied, so without its response the outcome is unknown."""
        if not connection.is_open:
            return
        is_read = isinstance(call.request, Read)
        if is_read and connection.is_backlogged:
            self._postpone(connection, call, is_repeat=True)
            return
        data = encode_frame(CallAnswer(call.id, answer))
        fits_frame = len(data) - LENGTH_BYTES <= self._limits.frame_bytes_max
        if is_read and not fits_frame:
            _answer(connection, call.id, AnswerRefused(RefusedReason.TOO_LARGE))
        elif not (fits_frame and connection.send_in_turn(data)):
            _answer(connection, call.id, AnswerUnknown())


def _hold_session(connection: FrameConnection) -> None:
    connection.holds_session = True
    if connection.on_session is not None:
        connection.on_session()


def _answer(
    connection: FrameConnection, call: int, outcome: AnswerDone | AnswerRefused | AnswerUnknown
) -> None:
    connection.send_or_abort(CallAnswer(call, outcome))
