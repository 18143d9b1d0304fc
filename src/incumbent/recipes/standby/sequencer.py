"""What turns committed records into orders done once and outputs numbered alike. PURE.

Every replica runs it over the same records, so all of them have the same sessions, answers and output numbers. A client's order is
applied once, however often it was sent: its session remembers the last answers.
"""

import struct
import zlib
from collections import OrderedDict, deque
from collections.abc import Sequence
from enum import IntEnum
from typing import Final, NamedTuple, Protocol

import msgspec

from incumbent.errors import InvalidInput, StorageCorrupt, Unsupported
from incumbent.system import callbacks

SESSIONS_MAX: Final = 1024
"""Of clients. One more ends the session that was silent for longest."""
ANSWERS_KEPT_MAX: Final = 1024
"""Of one session; a client has at most this many orders under way."""
ANSWERS_BYTES_MAX: Final = 64 << 20
"""Of all sessions together. Beyond it, those that were silent for longest lose their oldest answers."""
ANSWER_BYTES: Final = 128
"""What an answer takes beside its outputs."""
ORDER_OUTPUTS_BYTES_MAX: Final = 8 << 20
"""Of one order: they leave as one message."""
OUTPUTS_KEPT_MAX: Final = 100_000
"""The replay window of subscribers. Snapshots include it."""
OUTPUTS_BYTES_MAX: Final = 256 << 20
SESSION_BYTES: Final = 16
_HEAD: Final = struct.Struct(f"<BQ{SESSION_BYTES}sQ")  # kind, time, session, number
_BYTES_LIKE: Final = bytes, bytearray, memoryview


class StateMachine(Protocol):
    """The interface of the program that `Standby` replicates.

    It must be deterministic: the same sequence of commands must produce the same outputs in every process.
    Don't use the clock, random numbers, files or the iteration order of a set. You can test this with
    `check_state_machine`.

    To change what commands do in a rolling upgrade, give the new code ``rules_version = 2`` (the default is
    1) and a ``use_rules(version)`` method, and keep the behaviour of version 1 until that is called. Once all
    replicas run the new code, each calls it before the same command. It is also called before `load`. A
    replica with older code stops at that point with `Unsupported`. Without a new version, a replica whose
    code changes acknowledged outputs does not serve.
    """

    def apply(self, order: bytes, at_ms: int) -> Sequence[bytes]:
        """Apply a command and return its outputs, at most 8 MiB in total.

        Report invalid input with an output. An exception also rejects the command, but undoing it is slow.

        Args:
            order: The command.
            at_ms: The command's time in milliseconds since 1970, which never decreases. It comes from the
                active replica's clock, so keep all replicas' clocks synchronized.
        """
        ...

    def dump(self) -> bytes:
        """Serialize the whole state. Equal states must produce equal bytes.

        This runs in a thread, but never at the same time as `apply`.
        """
        ...

    def load(self, saved: bytes) -> None:
        """Replace the state completely with one from `dump`. Runs in a thread, never during `apply`."""
        ...


class RecordKind(IntEnum):
    # Releases before 0.6.0 ignore the number of LEADER_BEGAN.
    LEADER_BEGAN = 0  # the number is 1 if earlier checksums of outputs no longer apply
    SESSION_OPENED = 1
    SESSION_CLOSED = 2
    ORDER = 3
    RULES_CHANGED = 4  # the number is their version
    # Release 0.2.0 ignores the following kinds.
    SET_CHANGED = 5  # see LogLeader.announce
    ORDER_REJECTED = 6  # the number is the order's offset, and the data is the error message
    APPLIED = 7  # the leader has applied or rejected all orders below the number; the data is a CHECKSUM


class StandbyOutput(NamedTuple):
    """One output of the state machine, as yielded by `StandbyClient.outputs`."""

    number: int
    """The position in the output stream, from 0, and the same on every replica.

    Store the last number that you processed to handle each output exactly once.
    """
    token: int
    """The fencing token of the replica that sent the output."""
    data: bytes
    """The bytes that the state machine returned."""


class OrderStatus(IntEnum):
    DONE = 0
    ANSWER_GONE = 1  # done; its answer is not kept any more
    UNKNOWN_SESSION = 2  # not done by this record: the session ended, or never began
    GAP = 3  # not done: an order before it is missing


class OrderAnswer(msgspec.Struct, frozen=True, array_like=True, gc=False):
    order: int
    status: OrderStatus = OrderStatus.DONE
    first: int = 0  # the number of its first output
    outputs: tuple[bytes, ...] = ()

    @property
    def rejection(self) -> str:
        """The error message of a rejected order. Release 0.2.0 could not decode a new status, so it is stored
        as the output of ANSWER_GONE, for which older clients raise OutcomeUnknown."""
        is_rejected = self.status is OrderStatus.ANSWER_GONE and self.outputs
        return self.outputs[0].decode(errors="replace") if is_rejected else ""


class SequencedSession(msgspec.Struct, array_like=True):
    last: int = 0  # the number of its last order
    answers: list[OrderAnswer] = []


class _Saved(msgspec.Struct, array_like=True):
    now_ms: int
    outputs: int
    sessions: list[tuple[bytes, SequencedSession]]
    machine: bytes


class _SavedByRules(_Saved, array_like=True):
    """Written under later rules than the first, so that replicas of releases without them have equal bytes."""

    rules_version: int = 1


class _SavedWithOutputs(_SavedByRules, array_like=True):
    window: list[bytes] = []  # release 0.2.0 ignores it


class _SavedAsViews(_SavedWithOutputs, array_like=True):
    """Refers to the large fields of an encoded state instead of copying them."""

    sessions: msgspec.Raw  # type: ignore[assignment]
    machine: msgspec.Raw


def number_and_data(record: bytes) -> tuple[int, bytes]:
    return _HEAD.unpack_from(record)[3], record[_HEAD.size :]


def encode_record(
    kind: RecordKind, at_ms: int, session: bytes = b"", number: int = 0, data: bytes = b""
) -> bytes:
    return _HEAD.pack(kind, at_ms, session, number) + data


class Sequencer:
    """Applies committed records to a state machine."""

    def __init__(self, machine: StateMachine) -> None:
        self._machine = machine
        self.rules_known = rules_known_to(machine)
        self._begin(1)

    def _begin(self, rules_version: int) -> None:
        self.now_ms = 0
        self.outputs_end = 0
        self.outputs: deque[bytes] = deque()
        self._outputs_bytes = 0
        self._sessions: OrderedDict[bytes, SequencedSession] = OrderedDict()
        self._answers_bytes = 0
        self._use_rules(rules_version)

    def _use_rules(self, version: int) -> None:
        if version > self.rules_known:
            raise Unsupported(
                f"the other replicas use version {version} of the state machine's rules, but this code has "
                f"version {self.rules_known}: start this replica with the new code"
            )
        self.rules_version = version
        use_rules(self._machine, version)

    @property
    def outputs_start(self) -> int:
        """The number of the oldest output that is kept."""
        return self.outputs_end - len(self.outputs)

    def apply(self, record: bytes, rejection: bytes | None = None) -> tuple[bytes, OrderAnswer] | None:
        """What to tell which session, if anything. With `rejection` an order gets that error, and is not applied.

        Raises Unsupported, InvalidInput, and what the state machine raises.
        """
        kind, at_ms, session, number = _HEAD.unpack_from(record)
        if at_ms > self.now_ms:  # noqa: PLR1730  - faster than max(); a new leader's clock may be behind
            self.now_ms = at_ms
        if kind == RecordKind.ORDER:
            return session, self._order(session, number, record[_HEAD.size :], rejection)
        if kind == RecordKind.SESSION_OPENED:
            if session not in self._sessions:
                if len(self._sessions) >= SESSIONS_MAX:
                    self._end_session(self._sessions.popitem(last=False)[1])
                self._sessions[session] = SequencedSession()
            return session, OrderAnswer(0)
        if kind == RecordKind.SESSION_CLOSED:
            self._end_session(self._sessions.pop(session, None))
        elif kind == RecordKind.RULES_CHANGED and number > self.rules_version:
            self._use_rules(number)
        return None

    def _end_session(self, session: SequencedSession | None) -> None:
        if session is not None:
            self._answers_bytes -= sum(map(_answer_size, session.answers))

    def _order(self, name: bytes, number: int, order: bytes, rejection: bytes | None) -> OrderAnswer:
        session = self._sessions.get(name)
        if session is None:
            return OrderAnswer(number, OrderStatus.UNKNOWN_SESSION)
        self._sessions.move_to_end(name)
        if number <= session.last:  # sent again after a change of leaders: its answer may have been lost
            place = number - session.last - 1
            gone = -place > len(session.answers)
            return OrderAnswer(number, OrderStatus.ANSWER_GONE) if gone else session.answers[place]
        if number != session.last + 1:
            return OrderAnswer(number, OrderStatus.GAP)
        if rejection is None:
            outputs = outputs_of(self._machine, order, self.now_ms)
            answer = OrderAnswer(number, OrderStatus.DONE, self.outputs_end, outputs)
        else:
            outputs = ()
            answer = OrderAnswer(number, OrderStatus.ANSWER_GONE, self.outputs_end, (rejection,))
        session.last = number
        session.answers.append(answer)
        self._answers_bytes += _answer_size(answer)
        if len(session.answers) > ANSWERS_KEPT_MAX:
            self._answers_bytes -= _answer_size(session.answers.pop(0))
        if self._answers_bytes > ANSWERS_BYTES_MAX:
            self._forget_answers()
        self._publish(outputs)
        return answer

    def _forget_answers(self) -> None:
        """Which ones depends on the state alone, so all replicas forget the same. The newest answer stays."""
        for session in self._sessions.values():
            while session.answers:
                if self._answers_bytes <= ANSWERS_BYTES_MAX:
                    return
                self._answers_bytes -= _answer_size(session.answers.pop(0))

    def _publish(self, outputs: Sequence[bytes]) -> None:
        window, size = self.outputs, self._outputs_bytes
        for output in outputs:
            window.append(output)
            size += len(output)
        while len(window) > OUTPUTS_KEPT_MAX or size > OUTPUTS_BYTES_MAX:
            size -= len(window.popleft())
        self.outputs_end += len(outputs)
        self._outputs_bytes = size

    def dump(self) -> bytes:
        machine = callbacks.call("dump", self._machine.dump)
        saved = self.now_ms, self.outputs_end, list(self._sessions.items()), machine
        later = self.rules_version > 1
        return msgspec.msgpack.encode(_SavedByRules(*saved, self.rules_version) if later else _Saved(*saved))

    def snapshot(self) -> tuple[bytes, int]:
        """The state with the replay window, and the CRC-32 of the state alone: windows may differ."""
        state = self.dump()
        saved = msgspec.msgpack.decode(state, type=_SavedAsViews)
        saved.window = list(self.outputs)
        return msgspec.msgpack.encode(saved), zlib.crc32(state)

    def load(self, saved: bytes) -> None:
        """Raises StorageCorrupt for what `dump` did not give, and Unsupported."""
        try:
            found = msgspec.msgpack.decode(saved, type=_SavedWithOutputs)
        except msgspec.MsgspecError as error:
            raise StorageCorrupt(f"the snapshot of the state machine cannot be read: {error}") from error
        self._begin(found.rules_version)
        self.now_ms, self.outputs_end, self._sessions = (
            found.now_ms,
            found.outputs - len(found.window),
            OrderedDict(found.sessions),
        )
        self._answers_bytes = sum(
            _answer_size(answer) for session in self._sessions.values() for answer in session.answers
        )
        self._publish(found.window)
        callbacks.call("load", self._machine.load, found.machine)


def _answer_size(answer: OrderAnswer) -> int:
    size = ANSWER_BYTES
    for output in answer.outputs:  # faster than sum() for the usual two or three
        size += len(output)
    return size


def rules_known_to(machine: StateMachine) -> int:
    """The newest version of its rules that the machine's code has. Raises InvalidInput."""
    known: int = getattr(machine, "rules_version", 1)
    if known > 1 and not hasattr(machine, "use_rules"):
        raise InvalidInput("machine", f"has rules_version {known} but no use_rules()", "add that method")
    return known


def use_rules(machine: StateMachine, version: int) -> None:
    if rules_known_to(machine) > 1:
        callbacks.call("use_rules", machine.use_rules, version)  # type: ignore[attr-defined]  # machines with one version have no such method


def outputs_of(machine: StateMachine, order: bytes, at_ms: int) -> tuple[bytes, ...]:
    """Apply one order. Raises InvalidInput for outputs that cannot be sent: the state machine is to be corrected."""
    result = machine.apply(order, at_ms)
    outputs = tuple(result if type(result) is list else callbacks.finished("apply", result))  # a hot path
    size = 0
    for output in outputs:
        if not isinstance(output, _BYTES_LIKE):
            raise InvalidInput("apply", f"returned {outputs!r:.100}", "return a list of bytes")
        size += len(output)
    if size > ORDER_OUTPUTS_BYTES_MAX:
        most = f"return at most {ORDER_OUTPUTS_BYTES_MAX}, and split larger results across commands"
        raise InvalidInput("apply", f"returned {size} bytes of outputs for one command", most)
    return outputs
