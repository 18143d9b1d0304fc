"""Short texts for messages, records, notes and members. The same value always gives the same text.

An entry is shown as ``index/term``, followed by its content.
"""

import re
from collections.abc import Iterable, Sequence
from typing import Any, Final, get_args

import msgspec

from incumbent.consensus.api import (
    CommittedEntry,
    DurableRecord,
    Leadership,
    LogEntry,
    Membership,
    Note,
    Role,
)
from incumbent.consensus.leader_log.messages import decode_membership
from incumbent.consensus.paxos.messages import PaxosMessage
from incumbent.consensus.paxos.values import read_tag
from incumbent.consensus.raft.messages import (
    Append,
    AppendReply,
    HardState,
    Heartbeat,
    HeartbeatReply,
    InstallSnapshot,
    InstallSnapshotReply,
    PreVote,
    PreVoteReply,
    RaftMessage,
    TimeoutNow,
    Vote,
    VoteReply,
)
from incumbent.consensus.zab.messages import ZabMessage

MS: Final = 1_000_000
EPOCHS: Final = {"previous": "previous_epoch", "index": "entry_epoch"}
"""In ZAB, the fields with the epoch of the entry at this index."""
UNTOLD: Final = (
    *EPOCHS.values(),
    "membership",
    "priority",
    "rank",
    "round",
    "round_trip_ns",
    "sent_ns",
    "sequence",
    "session",
)
VALUE_TAG: Final = re.compile(
    rb"\x93"
)  # an array of three: the tag of a value of Multi-Paxos; a membership has five
KINDS: Final[dict[str, type[msgspec.Struct]]] = {
    re.sub(r"(?<=[a-z])(?=[A-Z])", "_", kind.__name__).lower(): kind
    for messages in (RaftMessage, PaxosMessage, ZabMessage)
    for kind in get_args(messages)
}
"""The kinds of messages by their names in stories. Snapshots and transfers are the same in every protocol."""
NAMES: Final = {kind: name for name, kind in KINDS.items()}


def of_message(message: Any) -> str:
    """Without sequence numbers, checksums, ranks and times of sending."""
    if not isinstance(message, RaftMessage):
        return f"{NAMES[type(message)]}({of_fields(message)})"
    facts: list[str] = [str(message.term)]
    match message:
        case PreVote() | Vote():
            facts.append(f"last {message.last_index}/{message.last_term}")
            if isinstance(message, Vote) and message.handed_over:
                facts.append("handed over")
        case PreVoteReply() | VoteReply():
            facts.append("yes" if message.granted else "no")
        case Append():
            entries = of_entries(message.entries) or "nothing"
            facts.append(
                f"after {message.prev_index}/{message.prev_term}: {entries}, commit {message.commit}"
            )
        case AppendReply() if message.accepted:
            facts.append(f"has {message.index}")
        case AppendReply():
            facts.append(f"no {message.refused_prev}, try {message.index}")
        case Heartbeat():
            facts.append(f"commit {message.commit}")
            if message.round:
                facts.append(f"round {message.round}")
        case HeartbeatReply():
            if message.round:
                facts.append(f"round {message.round}")
        case InstallSnapshot():
            end = message.offset + len(message.chunk)
            facts.append(
                f"{message.index}/{message.index_term} bytes {message.offset}..{end} of {message.size}"
            )
        case InstallSnapshotReply():
            facts.append(f"{message.index} has {message.offset} bytes")
        case TimeoutNow():
            pass
    return f"{NAMES[type(message)]}({' '.join(facts)})"


def of_fields(struct: msgspec.Struct) -> str:
    """Each field with its name, except for those that say nothing."""
    present = struct.__struct_fields__
    required = len(present) - len(struct.__struct_defaults__)
    facts = []
    for place, name in enumerate(present):
        value, shown = getattr(struct, name), name.replace("_", " ")
        if value is False and place < required:
            facts.append(f"not {shown}")
        elif value is True:
            facts.append(shown)
        elif isinstance(value, tuple) and value:
            facts.append(of_entries(value))
        elif value and name not in UNTOLD:
            epoch = EPOCHS.get(name)
            of = f"/{getattr(struct, epoch)}" if epoch in present else ""
            facts.append(f"{shown} {value}{of}")
    return " ".join(facts)


def of_entries(entries: Iterable[LogEntry]) -> str:
    return " ".join(f"{entry.index}/{entry.term}{_content(entry)}" for entry in entries)


def _content(entry: LogEntry) -> str:
    """A value of Multi-Paxos that was accepted at another ballot than its first one is shown with that, as in ``"x" at 4``."""
    membership, again = entry.tag, ""
    if VALUE_TAG.match(entry.tag):
        tag = read_tag(entry.tag)
        membership, again = tag.membership, "" if tag.ballot == entry.term else f" at {tag.ballot}"
    if membership:
        return f"[{of_membership(decode_membership(membership))}]{again}"
    return ("" if entry.data is None else of_data(entry.data)) + again


def of_data(data: bytes) -> str:
    return '"' + data.decode() + '"'


def of_membership(membership: Membership) -> str:
    groups = {
        "voters": membership.voters,
        "outgoing": membership.outgoing,
        "learners": membership.learners,
        "learners next": membership.learners_next,
        "witnesses": membership.witnesses,
    }
    return ", ".join(f"{name} {of_names(members)}" for name, members in groups.items() if members)


def of_names(names: Iterable[str]) -> str:
    return " ".join(sorted(names))


def of_record(record: DurableRecord, hard_state: msgspec.Struct) -> str:
    """What a record makes durable, in the order in which the storage does it. `hard_state`: that of the record, decoded."""
    parts = [f"piece {p.offset}..{p.offset + len(p.data)} of {p.index}/{p.term}" for p in record.pieces]
    if record.snapshot is not None:
        parts.append(f"snapshot {record.snapshot.index}/{record.snapshot.term}")
    if record.truncate_from is not None:
        parts.append(f"cut from {record.truncate_from}")
    if record.hard_state is not None:
        parts.append(of_hard_state(hard_state))
    if record.entries:
        parts.append(of_entries(record.entries))
    return ", ".join(parts)


def of_hard_state(hard: msgspec.Struct) -> str:
    return f"term {hard.term} vote {hard.vote or '-'}" if isinstance(hard, HardState) else of_fields(hard)


def of_committed(committed: Sequence[CommittedEntry]) -> str:
    return " ".join(f"{c.index}" + ("" if c.data is None else of_data(c.data)) for c in committed)


def of_leadership(leadership: Leadership) -> str:
    text = f"{leadership.role.value} in {leadership.term}"
    if leadership.serving:
        return f"{text}, serving"
    if leadership.role is Role.FOLLOWER and leadership.leader is not None:
        return f"{text} of {leadership.leader}"
    return text


def of_note(note: Note) -> str:
    """Without the term, which the messages around it show."""
    facts = [f"{name}={_fact(value)}" for name, value in note.facts.items() if name != "term"]
    return " ".join([note.code, *facts])


def _fact(value: object) -> str:
    if value is None:
        return "-"
    if isinstance(value, list):
        return ",".join(str(item) for item in value) or "-"
    text = str(value)
    return f'"{text}"' if " " in text else text


def of_moment(since_start_ns: int) -> str:
    return f"{since_start_ns / MS:.3f}".rstrip("0").rstrip(".") + " ms"
