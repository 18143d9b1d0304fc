"""Encode transactions for etcd's JSON gateway, and decode the answers. PURE.

Bytes are base64, 64-bit numbers are text, and zeros are left out (Protocol Buffers' JSON mapping).
"""

from base64 import b64decode
from binascii import b2a_base64
from collections.abc import Sequence
from typing import Final, NamedTuple

import msgspec

from incumbent.engines.etcd.history import AnswerHeader
from incumbent.engines.etcd.layout import KEY_LAST
from incumbent.engines.etcd.refusals import Json
from incumbent.engines.transactions.members import KeyRange
from incumbent.errors import ProtocolViolation
from incumbent.ids import LeaseId, Revision
from incumbent.kv.api import (
    Compare,
    Condition,
    DeleteRange,
    Is,
    KeyValue,
    KvResultCode,
    Operation,
    OperationResult,
    PutKey,
    Range,
    Result,
    Txn,
)

_TARGETS: Final = {
    Compare.CREATE: ("CREATE", "create_revision"),
    Compare.MOD: ("MOD", "mod_revision"),
    Compare.VERSION: ("VERSION", "version"),
    Compare.VALUE: ("VALUE", "value"),
    Compare.LEASE: ("LEASE", "lease"),
}
_RESULTS: Final = {Is.EQUAL: "EQUAL", Is.NOT_EQUAL: "NOT_EQUAL", Is.GREATER: "GREATER", Is.LESS: "LESS"}
SAME_LEASE: Final = LeaseId(-1)
"""As the lease of a `PutKey`: the key must exist, and keeps its lease."""
ANY_KEY: Final = b""
"""As the key of a `KeyEvent`: any key may have changed, up to the event's revision."""
OF_SECOND: Final = "100"
"""The id of the second member's watch from the present. The first member may have left before that began."""


class NewestKeys(Range, frozen=True):
    """Reads the keys with the highest create revisions first, and no values."""


class KeyEvent(NamedTuple):
    key: bytes
    revision: int
    deleted: bool


def text(data: bytes) -> str:
    return b2a_base64(data, newline=False).decode()


def header_of(told: Json) -> AnswerHeader:
    """Raises ProtocolViolation."""
    with _ResponseDecoding():
        header = told["header"]
        return AnswerHeader(
            int(header["cluster_id"]),
            int(header["member_id"]),
            int(header.get("raft_term", 0)),
            int(header.get("revision", 0)),
        )


def seconds_of(told: Json) -> int:
    """The TTL of a lease in seconds; 0 when there is no lease. Raises ProtocolViolation."""
    with _ResponseDecoding():
        return int(told.get("TTL", 0))


def granted_of(told: Json) -> int:
    """The TTL that a lease was granted, whatever is left of it. As `seconds_of`."""
    with _ResponseDecoding():
        return int(told.get("grantedTTL", 0))


def transaction(txn: Txn) -> Json:
    return {
        "compare": [_condition(condition) for condition in txn.conditions],
        "success": [_operation(operation) for operation in txn.then],
        "failure": [_operation(operation) for operation in txn.orelse],
    }


def move_request(keys: Sequence[bytes], source: LeaseId, target: LeaseId) -> Json:
    """A transaction that attaches to `target` each of the keys that is still attached to `source`."""
    moves = (
        {
            "compare": [_condition(Condition(key, Compare.LEASE, Is.EQUAL, source))],
            "success": [{"request_put": {"key": text(key), "ignore_value": True, "lease": str(target)}}],
        }
        for key in keys
    )
    return {"success": [{"request_txn": move} for move in moves]}


def attached_of(told: Json) -> list[bytes] | None:
    """The keys of a lease; None when there is no lease. Raises ProtocolViolation."""
    with _ResponseDecoding():
        return [b64decode(key) for key in told.get("keys", ())] if granted_of(told) else None


def result_of(told: Json) -> Result:
    """The answer to a transaction. Raises ProtocolViolation."""
    with _ResponseDecoding():
        return Result(
            KvResultCode.OK,
            Revision(header_of(told).revision),
            bool(told.get("succeeded", False)),
            tuple(OperationResult(_kvs(response)) for response in told.get("responses", ())),
        )


def keys_request(wanted: KeyRange, limit: int) -> Json:
    return {**_range(Range(*wanted, limit=limit)), "keys_only": True}


def keys_of(told: Json) -> tuple[list[bytes], bool]:
    """The keys of a range, and whether it has more. Raises ProtocolViolation."""
    with _ResponseDecoding():
        return [b64decode(kv["key"]) for kv in told.get("kvs", ())], bool(told.get("more"))


def readable_of(role: Json) -> list[KeyRange]:
    """The ranges that a role may read. Raises ProtocolViolation."""
    ranges = list[KeyRange]()
    with _ResponseDecoding():
        for grant in role.get("perm", ()):
            if grant.get("permType") != "WRITE":
                key, end = b64decode(grant.get("key", "")), b64decode(grant.get("range_end", ""))
                ranges.append(KeyRange(key, KEY_LAST * 2 if end == b"\0" else end or key + b"\0"))
    return ranges


def watch(ranges: list[Range], after: Revision, *, is_queue: bool) -> bytes:
    """The requests of one stream. A gateway reads them one after the other. `is_queue`: the keys of a `WaitCursor`.

    etcd serves a watch that begins in the past only every 100 ms, until it has caught up. So the member in front is also
    watched from the present.
    """
    common = {"fragment": True, "filters": ["NOPUT"] if is_queue else []}
    watches = [{**_range(wanted), "start_revision": str(after + 1)} for wanted in ranges]
    if is_queue:
        watches.append({**_range(ranges[-2]), "watch_id": "0" if ranges[:-2] else OF_SECOND})
    return b"".join(msgspec.json.encode({"create_request": each | common}) for each in watches)


def events_of(result: Json) -> list[KeyEvent]:
    """The changes in one message of a watch. Raises ProtocolViolation."""
    with _ResponseDecoding():
        return [
            KeyEvent(
                b64decode(each["kv"]["key"]), int(each["kv"]["mod_revision"]), each.get("type") == "DELETE"
            )
            for each in result.get("events", ())
        ]


class _ResponseDecoding:
    """A class, because every response enters several, and `contextmanager` is slower."""

    def __enter__(self) -> None: ...

    def __exit__(self, _: object, error: BaseException | None, __: object) -> None:
        if isinstance(error, (KeyError, ValueError, TypeError, AttributeError)):
            raise ProtocolViolation(f"not a valid etcd response: {error!r}") from error


def _condition(condition: Condition) -> Json:
    target, operand = _TARGETS[condition.target]
    told: Json = {
        "key": text(condition.key),
        "target": target,
        "result": _RESULTS[condition.op],
        operand: text(condition.operand) if isinstance(condition.operand, bytes) else str(condition.operand),
    }
    if condition.end is not None:
        told["range_end"] = text(condition.end)
    return told


def _operation(operation: Operation | Txn) -> Json:
    match operation:
        case NewestKeys():
            order = {"sort_order": "DESCEND", "sort_target": "CREATE", "keys_only": True}
            return {"request_range": {**_range(operation), **order}}
        case Range():
            return {"request_range": _range(operation)}
        case PutKey(key, value, lease) if lease == SAME_LEASE:
            return {"request_put": {"key": text(key), "value": text(value), "ignore_lease": True}}
        case PutKey(key, value, lease):
            return {"request_put": {"key": text(key), "value": text(value), "lease": str(lease)}}
        case DeleteRange(key, end):
            return {"request_delete_range": _range(Range(key, end))}
        case Txn():
            return {"request_txn": transaction(operation)}


def _range(wanted: Range) -> Json:
    told: Json = {"key": text(wanted.key)}
    if wanted.end is not None:
        told["range_end"] = text(wanted.end)
    if wanted.limit:
        told["limit"] = str(wanted.limit)
    return told


def _kvs(response: Json) -> tuple[KeyValue, ...]:
    found = response.get("response_range", {}).get("kvs", ())
    return tuple(
        KeyValue(
            b64decode(kv["key"]),
            b64decode(kv.get("value", "")),
            Revision(int(kv["create_revision"])),
            Revision(int(kv["mod_revision"])),
            int(kv["version"]),
            LeaseId(int(kv.get("lease", 0))),
        )
        for kv in found
    )
