"""Ballots, and when a chosen value acts. PURE.

A **ballot** is a number that one proposer owns. Acceptors accept a value at a ballot, and a value that a quorum accepted at one
ballot is chosen for ever. The `term` of a value is the ballot at which it was first proposed. It stays when a later leader
proposes the value again.

So Paxos may choose, behind an entry of a new leader, a value of the leader before it. Raft never does, and the machine must not
notice the difference. Therefore each value says after which term it was proposed, and acts only if that is still true:

    slot          9        10               11               12
    chosen        x        (filler)         y                no-op
    term/after    4/4      6/-              4/4              6/5
    machine gets  x of 4   nothing of 5     nothing of 5     no-op of 6

Leader 4 proposed x, something else, and y. Only x and y reached leader 6. Without its predecessor y must not act. Ballots are
even, and a slot in which nothing acts has the odd term above the last one that acted. No proposal has an odd term, so no
proposer takes such a slot for its own.
"""

from functools import lru_cache

import msgspec

from incumbent.consensus.api import LogEntry
from incumbent.consensus.leader_log.messages import WireTerm, decode_with, encode_struct
from incumbent.ids import Index, Term


class ValueTag(msgspec.Struct, frozen=True, array_like=True):
    """What is stored with each accepted value."""

    ballot: WireTerm  # at which this voter accepted the value; a voter that learned it later, the ballot of its teacher
    after: WireTerm  # the term of the slot before, as the first proposer knew it
    membership: bytes = b""


_tags = msgspec.msgpack.Decoder(ValueTag)


@lru_cache(maxsize=256)  # consecutive values have the same tag
def read_tag(tag: bytes) -> ValueTag:
    """Raises msgspec.DecodeError on anything that is not a tag."""
    return decode_with(_tags, tag)


def write_tag(ballot: Term, after: Term, membership: bytes = b"") -> bytes:
    return encode_struct(ValueTag(ballot, after, membership))


def ballot_of(value: LogEntry) -> Term:
    return read_tag(value.tag).ballot


def next_ballot(highest: Term) -> Term:
    """The lowest even number above `highest`."""
    return Term((highest | 1) + 1)


def filler(index: Index, ballot: Term) -> LogEntry:
    """What a leader proposes for a slot in which it found no value. It never acts: nothing before it has the term of `ballot`."""
    return LogEntry(index, ballot, None, write_tag(ballot, ballot))


def at_ballot(value: LogEntry, ballot: Term) -> LogEntry:
    """The same value, proposed again at a higher ballot."""
    tag = read_tag(value.tag)
    if tag.ballot == ballot:
        return value
    return LogEntry(value.index, value.term, value.data, write_tag(ballot, tag.after, tag.membership))


def term_after(before: Term, value: LogEntry) -> Term:
    """The term of a slot with this chosen value, as the machine sees it. `before`: that of the slot before.

    Example: after a slot of term 4, a value of 6 that was proposed after 4 acts: 6. One that was proposed after 2 does not: 5.
    """
    return value.term if read_tag(value.tag).after == before else Term(before | 1)
