"""PURE. The groups of a share, and what its workers report about themselves.

    share/NAME        one member for each worker, whose value is a `WorkerReport` as JSON. Its control cell has drains and a pause
    share/NAME/KEY    the key's lock. Its checkpoint is the `LeaderValue` called ``checkpoint``

Releases before 0.9.0 show these groups as elections.
"""

from typing import Final

import msgspec

SHARE_PREFIX: Final = "share/"
KEYS_NAMED_MAX: Final = 5
"""A report counts all keys, but only names this many of each kind. That always fits into a member's value."""


class WorkerReport(msgspec.Struct, frozen=True, omit_defaults=True, kw_only=True):
    """What one worker of a share does. It is at most about a second old while the worker renews its lease."""

    listed: int = 0
    """The number of keys in this worker's list."""
    digest: str = ""
    """A hash of that list."""
    list_error: str = ""
    """The type of the exception with which the last call of `keys` failed, or an empty string."""
    lag_s: int = 0
    """How long a change can take to reach its list."""
    adopted: int = 0
    """The number of keys that it only has because the workers' lists differ."""
    is_stopping: bool = False
    """Whether it takes no more keys, because it is shutting down or has seen its drain."""
    owned: int = 0
    """The number of keys that it owns."""
    failing: int = 0
    """The number of its keys whose work keeps raising exceptions. They don't count as owned."""
    waiting: int = 0
    """The number of keys that it should own, but hasn't got yet."""
    excess: int = 0
    """The number of keys that it should own, but has no thread for."""
    stuck: int = 0
    """The number of keys whose work is still running after its term. Nobody else can own them."""
    failing_keys: dict[str, str] = {}
    """Some failing keys, each with the type of its exception."""
    waiting_keys: tuple[str, ...] = ()
    """Some keys that it waits for."""
    stuck_keys: tuple[str, ...] = ()
    """Some stuck keys."""


_decoder: Final = msgspec.json.Decoder(WorkerReport)


def share_group(name: str) -> str:
    return f"{SHARE_PREFIX}{name}"


def key_group(share: str, key: str) -> str:
    """`share` is the result of `share_group`."""
    return f"{share}/{key}"


def share_of(group: str) -> str | None:
    """Return the group of the share that this group is or belongs to, and otherwise None."""
    if not group.startswith(SHARE_PREFIX):
        return None
    return share_group(group.removeprefix(SHARE_PREFIX).partition("/")[0])


def is_share(group: str, *, has_history: bool) -> bool:
    """An election with such a name has a history, which tells it apart."""
    return share_of(group) == group and not has_history


def is_key(group: str, *, has_history: bool) -> bool:
    return share_of(group) not in (None, group) and not has_history


def encode_report(report: WorkerReport) -> bytes:
    return msgspec.json.encode(report)


def read_report(value: bytes) -> WorkerReport | None:
    """Return None if this member is not a worker."""
    try:
        return _decoder.decode(value)
    except msgspec.DecodeError:
        return None
