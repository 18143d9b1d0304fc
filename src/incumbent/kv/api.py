"""Commands and queries of the replicated machine, and its answers. PURE.

The data model is etcd's. The machine has one revision. It rises by one with each command that changes a key, and all changes
of that command share it. Each key has the revision that created it, the one that last changed it, and a version. Deleting a
missing key changes nothing. `encode` gives the bytes of a command in the log.

A range of keys is (key, end). With end None it is exactly `key`. Otherwise it is every k with key <= k < end. `prefix_end`
gives the end of a prefix.
"""

from collections.abc import Mapping
from enum import IntEnum, StrEnum
from typing import Final

import msgspec

from incumbent.ids import Index, LeaseId, NodeId, Revision, Term

NO_LEASE = LeaseId(0)
FIRST_LEVEL: Final = 1
LEVEL: Final = 2
"""This release reads commands up to this level. A new command that older releases cannot read gets a new, higher level. So does a
rule that all voters must keep: level 2 means `TAKEOVER_NS` in node/leases.py."""
LEVELS: Final[Mapping[type, int]] = {}
"""The levels of commands above the first. A command with a new field counts as a new command."""
GROUP_PREFIX = b"group\0"
"""Such a key belongs to the group whose name follows, up to the next NUL byte. The machine ignores that; access rules use it."""


# gc=False: there are many, and they hold no cycles. (The garbage collector always visits named tuples.)
class KeyValue(msgspec.Struct, frozen=True, array_like=True, gc=False):
    key: bytes
    value: bytes
    create_revision: Revision
    mod_revision: Revision
    version: int  # 1 when created, one more with each change
    lease: LeaseId  # NO_LEASE: none


class Change(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A key after one revision. The value is None when the key was deleted."""

    revision: Revision
    key: bytes
    value: bytes | None
    create_revision: Revision  # 0 when deleted


class Compare(StrEnum):
    CREATE = "create"
    MOD = "mod"
    VERSION = "version"
    VALUE = "value"
    LEASE = "lease"


class Is(StrEnum):
    EQUAL = "="
    NOT_EQUAL = "!="
    GREATER = ">"
    LESS = "<"


class _Logged(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """The base of all that is written to the log. An unknown field is an error: a replica that ignored it would differ from the
    others without notice. Missing fields at the end take their defaults, so old logs stay readable."""


class Condition(_Logged, frozen=True):
    """True when EVERY key in the range compares so, and for an empty range. A single missing key counts as create, mod, version
    and lease 0, and fails each comparison of VALUE."""

    key: bytes
    target: Compare
    op: Is
    operand: int | bytes  # bytes only for VALUE
    end: bytes | None = None


class PutKey(_Logged, frozen=True, tag="put"):
    """Set a key. If `lease` names a lease that does not exist, the result is LEASE_NOT_FOUND and nothing changes."""

    key: bytes
    value: bytes
    lease: LeaseId = NO_LEASE


class DeleteRange(_Logged, frozen=True, tag="del"):
    key: bytes
    end: bytes | None = None


class Range(_Logged, frozen=True, tag="get"):
    """Read keys in ascending order, with their values. `limit` 0: all."""

    key: bytes
    end: bytes | None = None
    limit: int = 0


Operation = PutKey | DeleteRange | Range


class Txn(_Logged, frozen=True, tag="txn"):
    """If all `conditions` hold, do `then`, otherwise `orelse`, in one revision. Either all operations are done or none, for
    example when a lease is gone. Each operation sees the effect of those before it."""

    conditions: tuple[Condition, ...] = ()
    then: tuple[Operation, ...] = ()
    orelse: tuple[Operation, ...] = ()


class LeaseGrant(_Logged, frozen=True, tag="grant"):
    """Create a lease. The client chooses the id, so that it finds its own lease when it repeats the request after a lost answer.

    A repetition with the same TTL answers OK and changes nothing, so some of the lease's time may have passed: renew it
    before relying on it. With another TTL the result is LEASE_EXISTS. INVALID without an id or with a TTL that is not
    positive. Never use an id again after its lease has ended, because an expiry of the old lease may still be in the log.
    """

    id: LeaseId
    ttl_ns: int


class LeaseRevoke(_Logged, frozen=True, tag="revoke"):
    """End a lease and delete its keys, in one revision. LEASE_NOT_FOUND if it has ended already."""

    id: LeaseId


class LeaseExpire(_Logged, frozen=True, tag="expire"):
    """End a lease that ran out, as decided by the leader of `term`. Under another leader it does nothing and returns
    EXPIRE_STALE, because that leader may have renewed the lease."""

    id: LeaseId
    term: Term


class LeaseCheckpoint(_Logged, frozen=True, tag="checkpoint"):
    """The remaining time of leases in nanoseconds, as the leader of `term` saw it. The next leader gives them this time instead
    of a full TTL; otherwise frequent changes of leaders would keep the lease of a dead holder alive.

    The full TTL cancels a checkpoint: that is the first renewal after one. Leases that have ended are skipped. Under another
    leader the result is EXPIRE_STALE.
    """

    left_ns: tuple[tuple[LeaseId, int], ...]
    term: Term


class Once(_Logged, frozen=True, tag="once"):
    """Apply `command` once, however often it arrives. A repetition gets the first answer again.

    `sequence` numbers the commands of a session: positive, and higher than all before. The client has received the answers up
    to `settled`, so they are deleted. A later repetition of such a command answers SETTLED and does nothing. The answers end
    with the session's lease; after that the result is LEASE_NOT_FOUND, and nothing is done.
    """

    session: LeaseId
    sequence: int
    settled: int
    command: PutKey | DeleteRange | Txn


class ReportDigest(_Logged, frozen=True, tag="digest"):
    """`voter` applied the entry at `index`, and its state then had this digest. Changes nothing; nodes compare the digests."""

    voter: NodeId
    index: Index
    digest: bytes


class RaiseLevel(_Logged, frozen=True, tag="level"):
    """All members can read commands up to this level, so the log may hold them from now on. A lower level than the present one
    changes nothing."""

    level: int


Command = (
    PutKey
    | DeleteRange
    | Txn
    | LeaseGrant
    | LeaseRevoke
    | LeaseExpire
    | LeaseCheckpoint
    | Once
    | ReportDigest
    | RaiseLevel
)
Query = Range | Txn  # in a query, a Txn may only hold Range; otherwise INVALID


class KvResultCode(IntEnum):
    OK = 0
    LEASE_NOT_FOUND = 1
    LEASE_EXISTS = 2
    EXPIRE_STALE = 3
    INVALID = 4  # the command can never be applied; nothing was done
    SETTLED = 5  # the answer to this Once was deleted; nothing was done now


class OperationResult(msgspec.Struct, frozen=True, array_like=True):
    """The result of one operation."""

    kvs: tuple[KeyValue, ...] = ()  # Range: the keys found; DeleteRange: the deleted keys; PutKey: empty


class Result(msgspec.Struct, frozen=True, array_like=True):
    """The machine's answer to a command or a query. `revision` is the machine's revision after it."""

    code: KvResultCode
    revision: Revision
    # of a Txn: whether the conditions held, so whether `results` belong to `then` or `orelse`
    succeeded: bool = True
    results: tuple[OperationResult, ...] = ()


def level_of(command: Command) -> int:
    """The lowest level at which a release can read this command."""
    return LEVELS.get(type(command.command if isinstance(command, Once) else command), FIRST_LEVEL)


def prefix_end(prefix: bytes) -> bytes | None:
    """The `end` of the range of all keys with this prefix. Raises ValueError if the prefix is empty or all 0xff."""
    stem = prefix.rstrip(b"\xff")
    if not stem:
        raise ValueError("a prefix of nothing but 0xff bytes has no end")
    return stem[:-1] + bytes([stem[-1] + 1])


_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(Command)


def encode(command: Command) -> bytes:
    """The bytes of a command in the log."""
    return _encoder.encode(command)


def decode(data: bytes) -> Command:
    """The command that `encode` wrote. Raises msgspec.DecodeError on anything else."""
    # msgspec does not translate these
    try:
        command: Command = _decoder.decode(data)
    except (UnicodeDecodeError, RecursionError) as error:
        raise msgspec.DecodeError(str(error)) from error
    return command
