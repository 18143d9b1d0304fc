"""A digest of a voter's state. Two voters have the same one if no later event can show a difference between them.

All fields count, so a new field of the core counts without a change here. Time does not count: `forget_time` gives each voter
the same moment.
"""

from collections import deque
from collections.abc import Iterable, Mapping
from dataclasses import fields, is_dataclass
from enum import Enum
from hashlib import blake2b
from random import Random
from typing import Any, Final

import msgspec

from incumbent.consensus.api import Envelope, Message, ReplicaLimits, Timing
from incumbent.consensus.leader_log.replica import LogReplica
from incumbent.consensus.log import Log
from incumbent.consensus.paxos.slots import Slots
from tests.sim.explorer.protocols import ExploredProtocol

NOW_NS: Final = 1_000_000_000_000
LATER_NS: Final = NOW_NS + 1

STATE_FIXED: Final[Mapping[str, object]] = {
    "now_ns": NOW_NS,
    # so that nothing that was heard a moment ago prevents a campaign
    "heard_ns": None,
    # the explorer itself lets deadlines pass
    "election_ns": LATER_NS,
    "heartbeat_ns": LATER_NS,
    "quorum_check_ns": LATER_NS,
    "preemption_ns": LATER_NS,
    # no disk stalls here
    "written_ns": NOW_NS,
    "votes_requested_ns": None,
    # only orders campaigns in time, and depends on names
    "rank": 0,
    "ranked_in": 0,
}
PROGRESS_FIXED: Final[Mapping[str, object]] = {"heard_ns": NOW_NS, "sent_ns": 0, "rank": 0}
MESSAGE_FIXED: Final[Mapping[str, object]] = {"rank": 0}
"""Fields that are about time, and the value that they always have here."""

PLAIN: Final = (type(None), bool, int, bytes)
THE_SAME: Final = (Random, Timing, ReplicaLimits, ExploredProtocol)
"""Values of these types are the same in all worlds."""


def forget_time(replica: LogReplica[Any]) -> None:
    """Give all fields about time their fixed values, and drop the notes, which are for people."""
    state = replica.state
    for name, value in STATE_FIXED.items():
        setattr(state, name, value)
    for progress in state.progress.values():
        for name, value in PROGRESS_FIXED.items():
            setattr(progress, name, value)
    state.out.notes = []


def timeless(message: Message) -> Message:
    fixed = {name: value for name, value in MESSAGE_FIXED.items() if name in message.__struct_fields__}
    return msgspec.structs.replace(message, **fixed) if fixed else message


def digest(value: object, names: Mapping[str, str]) -> bytes:
    """Of everything that `value` holds, with the voters renamed by `names`."""
    return blake2b(repr(_frozen(value, names)).encode(), digest_size=16).digest()


def _frozen(value: Any, names: Mapping[str, str]) -> object:
    """Plain values, in an order that does not depend on the names of the voters."""
    if isinstance(value, PLAIN):
        return value
    if isinstance(value, Enum):
        return value.name
    if isinstance(value, str):
        return names.get(value, value)
    if isinstance(value, Mapping):
        return _unordered(((_frozen(k, names), _frozen(v, names)) for k, v in value.items()))
    if isinstance(value, frozenset | set):
        return _unordered(_frozen(each, names) for each in value)
    if isinstance(value, list | tuple | deque):
        if value and isinstance(value[0], Envelope):
            return _frozen(_by_receiver(value), names)
        return tuple([_frozen(each, names) for each in value])
    if isinstance(value, THE_SAME):
        return None
    return (type(value).__name__, *(_field(name, getattr(value, name), names) for name in field_names(value)))


def _field(name: str, value: object, names: Mapping[str, str]) -> object:
    if name == "notes":
        return None  # notes are for people
    if name == "hard_state" and (value is None or isinstance(value, bytes)):
        return _frozen(
            None if value is None else msgspec.msgpack.decode(value), names
        )  # these bytes contain a name
    return _frozen(value, names)


def field_names(value: object) -> tuple[str, ...]:
    if is_dataclass(value):
        return tuple(field.name for field in fields(value))
    if isinstance(value, msgspec.Struct):
        return value.__struct_fields__
    if isinstance(value, Log | Slots | LogReplica):
        return tuple(vars(value))
    raise TypeError(f"the explorer cannot tell one {type(value).__name__} from another")


def _unordered(values: Iterable[object]) -> tuple[object, ...]:
    return tuple(sorted(values, key=repr))


def _by_receiver(envelopes: Iterable[Envelope]) -> dict[str, list[Message]]:
    """Only the order of messages on each link matters."""
    found: dict[str, list[Message]] = {}
    for to, message in envelopes:
        found.setdefault(to, []).append(message)
    return found
