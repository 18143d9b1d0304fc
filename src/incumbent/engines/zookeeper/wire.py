"""Encode requests of a session in ZooKeeper's wire format, and decode the answers. PURE.

Every frame is a length of four bytes and that many bytes; numbers are big-endian; a text or a buffer is its length and its
bytes (the project's `zookeeper.jute`). kazoo has this format too. But it renews its session from its own thread and replaces it
when it has ended, so it cannot be used for sessions that mean leadership.
"""

import struct
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

from incumbent.errors import ProtocolViolation

FRAME_BYTES_MAX: Final = 1 << 24
"""Room for the list of a group with a hundred thousand members."""
PASSWORD_BYTES: Final = 16
NOBODY: Final = bytes(PASSWORD_BYTES)
AUTH_XID: Final = -4
XID_FIRST_MAX: Final = 1 << 29
XID_OF_CLOSE: Final = (1 << 31) - 1
"""First number of a session's requests, at most: see `SessionConnection`."""

DELETE, EXISTS, GET_DATA, SET_DATA, GET_CHILDREN2, CHECK, MULTI, CREATE2 = 2, 3, 4, 5, 12, 13, 14, 15
CREATE, CREATE_CONTAINER, AUTH, CLOSE = 1, 19, 100, -11
EPHEMERAL, SEQUENTIAL, CONTAINER = 1, 2, 4
ALL_PERMISSIONS: Final = 31

OK, NO_NODE, NO_AUTH, BAD_VERSION, NODE_EXISTS, NOT_EMPTY = 0, -101, -102, -103, -110, -111
SESSION_EXPIRED, INVALID_ACL, AUTH_FAILED, SESSION_MOVED = -112, -114, -115, -118
UNIMPLEMENTED, NOT_READ_ONLY, EPHEMERAL_ON_LOCAL_SESSION = -6, -119, -120
LOGIN_REQUIRED, QUOTA_EXCEEDED, THROTTLED = -124, -125, -127

_LENGTH: Final = struct.Struct(">i")
_HEADER: Final = struct.Struct(">ii")
_REPLY: Final = struct.Struct(">iqi")
_CONNECT: Final = struct.Struct(">iqiq")
_CONNECTED: Final = struct.Struct(">iiq")
_STAT: Final = struct.Struct(">qqqqiiiqiiq")
_STEP: Final = struct.Struct(">i?i")
_UNWATCHED: Final = b"\0"


@dataclass(frozen=True, slots=True)
class Request:
    kind: int
    body: bytes = b""


@dataclass(frozen=True, slots=True)
class SessionGrant:
    timeout_ms: int  # 0 or less: there is no such session
    session: int
    password: bytes

    def __repr__(self) -> str:  # without the session's password
        return f"Attached(timeout_ms={self.timeout_ms}, session={self.session:#x})"


class Stat(NamedTuple):
    """A node's metadata, with ZooKeeper's own names."""

    czxid: int  # created it
    mzxid: int  # wrote it last
    ctime: int
    mtime: int
    version: int
    cversion: int
    aversion: int
    owner: int  # signed
    size: int
    children: int
    pzxid: int  # last created or deleted a child


@dataclass(frozen=True, slots=True)
class WireAnswer:
    zxid: int  # the server's latest zxid
    error: int
    held: Any = None  # the path that was created, the node's data, or the names of its children
    stat: Stat | None = None


def framed(payload: bytes) -> bytes:
    return _LENGTH.pack(len(payload)) + payload


def frame_length(head: bytes) -> int:
    """Raises ProtocolViolation."""
    (length,) = _LENGTH.unpack(head)
    if not 0 <= length <= FRAME_BYTES_MAX:
        raise ProtocolViolation(f"invalid frame length: {length} bytes")
    return int(length)


def connect(timeout_ms: int, session: int = 0, password: bytes = NOBODY) -> bytes:
    """Open a session, or attach to one. The highest zxid seen is sent as 0, so that a server that lags behind answers too."""
    return _CONNECT.pack(0, 0, timeout_ms, _signed(session)) + _buffer(password) + b"\0"


def attached(frame: bytes) -> SessionGrant:
    """Raises ProtocolViolation."""
    try:
        _, timeout_ms, session = _CONNECTED.unpack_from(frame)
        password = _Reader(frame, _CONNECTED.size).buffer()
    except (struct.error, IndexError) as error:
        raise ProtocolViolation("the server is not ZooKeeper") from error
    return SessionGrant(timeout_ms, session & ((1 << 64) - 1), password)


def login(user_and_password: str) -> bytes:
    scheme = _buffer(b"digest")
    return _HEADER.pack(AUTH_XID, AUTH) + bytes(4) + scheme + _buffer(user_and_password.encode())


def request(xid: int, asked: Request) -> bytes:
    return _HEADER.pack(xid, asked.kind) + asked.body


def create(path: str, data: bytes, *, sequential: bool, owned: bool) -> Request:
    """Create an ephemeral node. With `owned`, only the user that created it may read or change it."""
    return Request(CREATE2, _creation(path, data, EPHEMERAL | (SEQUENTIAL if sequential else 0), owned=owned))


def create_container(path: str, *, owned: bool) -> Request:
    """Create a node that the server removes some time after its last child."""
    return Request(CREATE_CONTAINER, _creation(path, b"", CONTAINER, owned=owned))


def _creation(path: str, data: bytes, flags: int, *, owned: bool) -> bytes:
    scheme, who = (b"auth", b"") if owned else (b"world", b"anyone")
    acl = struct.pack(">ii", 1, ALL_PERMISSIONS) + _buffer(scheme) + _buffer(who)
    return _buffer(path.encode()) + _buffer(data) + acl + struct.pack(">i", flags)


def set_data(path: str, data: bytes) -> Request:
    return Request(SET_DATA, _buffer(path.encode()) + _buffer(data) + struct.pack(">i", -1))


def delete(path: str) -> Request:
    return Request(DELETE, _buffer(path.encode()) + struct.pack(">i", -1))


def exists(path: str) -> Request:
    return Request(EXISTS, _buffer(path.encode()) + _UNWATCHED)


def get(path: str) -> Request:
    return Request(GET_DATA, _buffer(path.encode()) + _UNWATCHED)


def children(path: str) -> Request:
    return Request(GET_CHILDREN2, _buffer(path.encode()) + _UNWATCHED)


def check(path: str) -> Request:
    """A transaction that only checks whether a node exists. As a transaction it needs a commit by a quorum."""
    return Request(MULTI, _checking(path) + _STEP.pack(-1, True, -1))


def create_beside(path: str, others: Iterable[str], *, owned: bool) -> Request:
    """Create an empty ephemeral node if the others exist. The answer doesn't tell whether they did."""
    step = _STEP.pack(CREATE, False, -1) + _creation(path, b"", EPHEMERAL, owned=owned)
    return Request(MULTI, b"".join(map(_checking, others)) + step + _STEP.pack(-1, True, -1))


def _checking(path: str) -> bytes:
    return _STEP.pack(CHECK, False, -1) + _buffer(path.encode()) + struct.pack(">i", -1)


def is_of_login(frame: bytes) -> bool:
    return frame[:4] == _LENGTH.pack(AUTH_XID)


def is_plain_answer(frame: bytes) -> bool:
    """Whether this is an answer without content. The answer to an attachment is longer."""
    return len(frame) == _REPLY.size


def answer(frame: bytes, kind: int) -> tuple[int, WireAnswer]:
    """The xid and the answer to a request of that kind. Raises ProtocolViolation."""
    try:
        xid, zxid, error = _REPLY.unpack_from(frame)
        reader = _Reader(frame, _REPLY.size)
        if error != OK:
            return xid, WireAnswer(zxid, error)
        if kind == MULTI:
            return xid, WireAnswer(zxid, reader.failure())
        if kind not in _HELD:
            return xid, WireAnswer(zxid, OK)
        return xid, WireAnswer(zxid, OK, _HELD[kind](reader), reader.stat())
    except (struct.error, IndexError, UnicodeDecodeError) as problem:
        raise ProtocolViolation(f"a response of {len(frame)} bytes cannot be parsed") from problem


class _Reader:
    __slots__ = ("_at", "_frame")

    def __init__(self, frame: bytes, at: int) -> None:
        self._frame = frame
        self._at = at

    def unpack(self, form: struct.Struct) -> tuple[int, ...]:
        values = form.unpack_from(self._frame, self._at)
        self._at += form.size
        return values

    def buffer(self) -> bytes:
        (length,) = self.unpack(_LENGTH)
        if length < 0:
            return b""
        if self._at + length > len(self._frame):
            raise IndexError(length)
        self._at += length
        return self._frame[self._at - length : self._at]

    def text(self) -> str:
        return self.buffer().decode()

    def texts(self) -> tuple[str, ...]:
        (count,) = self.unpack(_LENGTH)
        return tuple(self.text() for _ in range(count))

    def failure(self) -> int:
        """Read the answer to a transaction of one step."""
        kind, over, _ = self.unpack(_STEP)
        if kind >= 0 and not over:
            return OK
        (error,) = self.unpack(_LENGTH)
        return error

    def nothing(self) -> None:
        pass

    def stat(self) -> Stat:
        return Stat(*self.unpack(_STAT))


_HELD: Final[dict[int, Callable[[_Reader], Any]]] = {
    CREATE2: _Reader.text,
    EXISTS: _Reader.nothing,
    GET_DATA: _Reader.buffer,
    GET_CHILDREN2: _Reader.texts,
}
"""For each kind of request, how to read what its answer holds in front of the metadata. Other answers hold nothing of use."""


def _buffer(data: bytes) -> bytes:
    return _LENGTH.pack(len(data)) + data


def _signed(session: int) -> int:
    return session - (1 << 64) if session >= 1 << 63 else session
