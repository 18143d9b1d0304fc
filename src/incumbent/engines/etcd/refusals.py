"""Read the answers of an etcd's JSON gateway, and tell from a refusal whether the request was done. PURE.

The form depends on the version. Up to 3.5 a refusal is ``{"error":"…","code":9,"message":"…"}``, from 3.6 on ``{"code":9,"message":"…"}``, and on a
stream ``{"error":{…}}``. Proxies answer in HTML or plain text, and so does etcd's HTTP server in front of the gateway.
"""

import re
from enum import Enum, auto
from typing import Any, Final

import msgspec

type Json = dict[str, Any]

WORDS_MAX: Final = 200
"""Characters of an answer in plain text that an error shows."""


class EtcdRefusal(Exception):
    """An error that etcd answered. It never leaves this package. `code` is a gRPC status code."""

    def __init__(self, code: int, words: str) -> None:
        super().__init__(words)
        self.code = code
        self.words = words


class RefusalReason(Enum):
    """Why etcd refused, and whether the request was done."""

    LEASE_NOT_FOUND = auto()
    LEASE_EXISTS = auto()
    TOKEN_BAD = auto()  # log in again; nothing was done
    DENIED = auto()
    NO_LOGINS = auto()  # this etcd does not ask for any
    NAMED_CERTIFICATE = auto()
    HOST_UNKNOWN = auto()
    TOO_LARGE = auto()
    TOO_MANY_OPERATIONS = auto()
    BUSY = auto()  # nothing was done
    NO_SPACE = auto()  # done or not: the write that uses up the quota is refused after it was done
    CORRUPT = auto()  # nothing was done
    NOT_DONE = auto()  # nothing was done; another member may take it, or this one later
    INVALID = auto()  # nothing was done, and nothing will be
    UNSERVED = auto()  # nothing was done: what answers is not an etcd's gateway
    UNKNOWN = auto()  # done or not


def reason_of(refusal: EtcdRefusal) -> RefusalReason:
    """Found by etcd's message where possible. The code alone does not tell a request that was dropped from one that may still be done."""
    for words, what in _WORDS:
        if words in refusal.words:
            return what
    return _CODES.get(refusal.code, RefusalReason.UNKNOWN)


_WORDS: Final = (
    ("requested lease not found", RefusalReason.LEASE_NOT_FOUND),
    ("lease already exists", RefusalReason.LEASE_EXISTS),
    ("invalid auth token", RefusalReason.TOKEN_BAD),
    ("revision of auth store is old", RefusalReason.TOKEN_BAD),
    ("revision in header is old", RefusalReason.TOKEN_BAD),  # before 3.4.19 and 3.5.2
    ("user name is empty", RefusalReason.TOKEN_BAD),
    ("authentication failed", RefusalReason.DENIED),
    ("permission denied", RefusalReason.DENIED),
    ("authentication is not enabled", RefusalReason.NO_LOGINS),
    ("CommonName of client", RefusalReason.NAMED_CERTIFICATE),
    ("Host header was unrecognized", RefusalReason.HOST_UNKNOWN),
    ("request is too large", RefusalReason.TOO_LARGE),
    ("message larger than max", RefusalReason.TOO_LARGE),
    ("too many operations", RefusalReason.TOO_MANY_OPERATIONS),
    ("too many requests", RefusalReason.BUSY),
    ("database space exceeded", RefusalReason.NO_SPACE),
    ("corrupt cluster", RefusalReason.CORRUPT),
    ("etcdserver: no leader", RefusalReason.NOT_DONE),
    ("etcdserver: not capable", RefusalReason.NOT_DONE),  # it has yet to learn the version of the others
    ("not supported for learner", RefusalReason.NOT_DONE),
)
_CODES: Final = {
    3: RefusalReason.INVALID,
    5: RefusalReason.UNSERVED,  # no such path
    7: RefusalReason.DENIED,
    12: RefusalReason.UNSERVED,  # unimplemented
    16: RefusalReason.TOKEN_BAD,
}
_GRPC_CODES: Final = range(1, 17)
_STATUSES: Final = {401: 7, 403: 7, 408: 14}
"""gRPC codes for HTTP statuses that come without etcd's JSON. Other statuses below 500 mean that there is no etcd; those above, that it
may answer soon."""
_TAG: Final = re.compile(r"<[^>]*>")


def answer_of(status: int, content: bytes) -> Json:
    """The decoded answer. Raises EtcdRefusal when it is not a success of an etcd."""
    try:
        told = msgspec.json.decode(content)
    except msgspec.DecodeError, UnicodeDecodeError:
        told = None
    if isinstance(told, dict):
        if isinstance(told.get("error"), dict) or (status != 200 and told.get("code") in _GRPC_CODES):
            raise refusal_of(told)
        result = told.get("result", told)  # some answers are streams of one message
        if status == 200 and isinstance(result, dict):
            return result
    raise _foreign(status, content)


def refusal_of(told: Json) -> EtcdRefusal:
    """The refusal in any of the forms above."""
    error = told.get("error")
    if isinstance(error, dict):
        told, error = error, None
    code = told.get("grpc_code") or told.get("code")
    return EtcdRefusal(code if isinstance(code, int) else 2, str(told.get("message") or error or ""))


def _foreign(status: int, content: bytes) -> EtcdRefusal:
    text = _TAG.sub(" ", content.decode(errors="replace"))
    line = next((line for line in map(str.strip, text.splitlines()) if line), "an empty response")[:WORDS_MAX]
    match status:
        case 413:
            return EtcdRefusal(3, f"request is too large: {line}")
        case 429:
            return EtcdRefusal(8, f"too many requests: {line}")
        case _:
            code = _STATUSES.get(status, 12 if 300 <= status < 500 else 14)
            return EtcdRefusal(code, f"status {status}: {line}")
