"""What must always be true of Multi-Paxos, beside `common_predicates.py`, one class for each predicate. They share no code with the core.

They look at disks and messages. So a wrong step is found when it happens, and not only when it makes two machines differ.
"""

from collections.abc import Sequence
from functools import lru_cache
from typing import NamedTuple

import msgspec

from incumbent.consensus.api import CommittedEntry, DurableRecord, Envelope, LogEntry
from incumbent.consensus.paxos.messages import Accepted, Prepare, Promise
from incumbent.errors import invariant
from incumbent.ids import Index, NodeId
from incumbent.sim.predicates import Predicate
from incumbent.sim.voter import SimVoter


@lru_cache(maxsize=256)
def _decoded_tag(tag: bytes) -> tuple[int, tuple[object, ...]]:
    """The ballot at which a value was accepted, and what belongs to the value itself."""
    ballot, *rest = msgspec.msgpack.decode(tag)
    return ballot, tuple(rest)


def _ballot_and_value(entry: LogEntry) -> tuple[int, tuple[object, ...]]:
    ballot, rest = _decoded_tag(entry.tag)
    return ballot, (entry.term, entry.data, *rest)


class PromisesStored(Predicate):
    """No voter prepares a ballot, promises one or accepts a value before that is durable. It promises a ballot to one proposer, and
    never a lower one later."""

    def __init__(self) -> None:
        self._promised: dict[NodeId, tuple[int, str | None]] = {}

    def durable(self, voter: SimVoter, record: DurableRecord) -> None:
        if record.hard_state is None:
            return
        before, holder = self._promised.get(voter.me, (0, None))
        ballot, to, _ = msgspec.msgpack.decode(record.hard_state)
        if ballot < before or (ballot == before and holder not in (None, to)):
            invariant(
                False, "promises: a promise is broken", voter=voter.me, was=(before, holder), now=(ballot, to)
            )
        self._promised[voter.me] = ballot, to

    def sending(self, voter: SimVoter, envelope: Envelope) -> None:
        message, kind = envelope.message, type(envelope.message)
        if kind is Prepare:
            self._has_promised(voter, message.ballot, voter.me)
        elif kind is Promise:
            self._has_promised(voter, message.ballot, envelope.to)
        elif kind is Accepted:
            self._has_accepted(voter, message)

    def _has_promised(self, voter: SimVoter, ballot: int, to: NodeId) -> None:
        promised, holder = self._promised.get(voter.me, (0, None))
        if not (ballot < promised or (ballot == promised and holder == to)):
            invariant(
                False,
                "durable_before_send: a promise before it is durable",
                voter=voter.me,
                ballot=ballot,
                to=to,
            )

    def _has_accepted(self, voter: SimVoter, message: Accepted) -> None:
        """The promise of this ballot may have another holder: two nodes drew the same one, and the sender's got no quorum."""
        assert voter.summary is not None
        bound = message.ballot <= self._promised.get(voter.me, (0, None))[0]
        for at in range(voter.summary.commit + 1, message.index + 1):
            entry = voter.disk.entries.get(Index(at))
            if not bound or entry is None or _decoded_tag(entry.tag)[0] != message.ballot:
                invariant(
                    False,
                    "durable_before_send: a value is accepted before it is durable",
                    voter=voter.me,
                    slot=at,
                )


class ChosenSlot(NamedTuple):
    ballot: int  # it was chosen at this one or at a lower one
    value: tuple[object, ...]


class ChosenValueStays(Predicate):
    """At each ballot a slot has one value. Once a value is chosen, all higher ballots have the same one ("Paxos Made Simple", P2b)."""

    def __init__(self) -> None:
        self._accepted: dict[int, dict[int, tuple[object, ...]]] = {}  # by slot and ballot
        self._chosen: dict[int, ChosenSlot] = {}

    def durable(self, voter: SimVoter, record: DurableRecord) -> None:  # noqa: ARG002
        for entry in record.entries:
            ballot, value = _ballot_and_value(entry)
            first = self._accepted.setdefault(entry.index, {}).setdefault(ballot, value)
            if first != value:
                invariant(
                    False, "one_value: two at a ballot", slot=entry.index, ballot=ballot, both=(first, value)
                )
            if (chosen := self._chosen.get(entry.index)) is not None:
                self._compare(entry.index, chosen, ballot, value)

    def delivered(self, voter: SimVoter, entries: Sequence[CommittedEntry]) -> None:
        for committed in entries:
            entry = voter.disk.entries.get(committed.index)
            if committed.index not in self._chosen and entry is not None:
                chosen = self._chosen[committed.index] = ChosenSlot(*_ballot_and_value(entry))
                for ballot, value in self._accepted[committed.index].items():
                    self._compare(committed.index, chosen, ballot, value)

    def _compare(self, slot: int, chosen: ChosenSlot, ballot: int, value: tuple[object, ...]) -> None:
        if ballot > chosen.ballot and value != chosen.value:
            invariant(
                False,
                "chosen_stays: a higher ballot has another value",
                slot=slot,
                chosen=chosen,
                found=(ballot, value),
            )
