"""One node of a story: a replica, its disk, and the steps of the driver, which the trace shows."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from random import Random
from typing import Any, Final, NamedTuple, cast

import msgspec

from incumbent.consensus.api import (
    CommittedEntry,
    DurableRecord,
    Envelope,
    Event,
    Membership,
    Ready,
    ReplicaLimits,
    Timing,
)
from incumbent.consensus.leader_log.replica import LogReplica
from incumbent.consensus.protocols import protocol_named
from incumbent.errors import invariant
from incumbent.ids import NodeId
from incumbent.sim.disk import SimDisk
from tests.sim.stories import words

READIES_MAX: Final = 100
"""After one event. A replica that needs more is going in circles."""

Send = Callable[[NodeId, Sequence[Envelope]], list["TracePart"]]


class TracePart(NamedTuple):
    """A part of what a step did. `routine`: a healthy cluster does it all the time, for example a heartbeat."""

    text: str
    routine: bool = False


class FixedRandom(Random):
    """Always gives the same number, so that readers can compute a node's election timeout. Other draws differ after a restart."""

    def __init__(self, draw: float, starts: int) -> None:
        super().__init__(starts)
        self._draw = draw

    def random(self) -> float:
        return self._draw


@dataclass(frozen=True, slots=True)
class StorySetup:
    """What all nodes of a story share."""

    membership: Membership
    timing: Timing
    limits: ReplicaLimits
    protocol: str


class StoryNode:
    def __init__(self, me: NodeId, terms: StorySetup, *, draw: float, priority: int) -> None:
        self.me = me
        self.terms = terms
        self.disk = SimDisk()
        self.stalled = False  # writes do not become durable
        self.replica: LogReplica[Any] | None = None  # None: not running
        self.outstanding: Ready | None = None
        self.applied: list[CommittedEntry] = []  # in the last step
        self._draw = draw
        self._starts = 0
        self._priority = priority

    def start(self, now_ns: int) -> None:
        """Start with the state on the disk."""
        self.outstanding = None
        terms = self.terms
        self._starts += 1
        self.replica = self._make(
            self.me, terms.membership, self.disk.saved(), random=FixedRandom(self._draw, self._starts), now_ns=now_ns,
            timing=terms.timing, limits=terms.limits, priority=self._priority,
        )  # fmt: skip

    @property
    def _make(self) -> type[LogReplica[Any]]:
        """Stories look into the state of a replica, which has the same base in every protocol."""
        return cast("type[LogReplica[Any]]", protocol_named(self.terms.protocol).replica)

    def hard_state(self, data: bytes | None) -> msgspec.Struct:
        found: msgspec.Struct = self._make.state_type.decode_hard_state(data)
        return found

    def told_record(self, record: DurableRecord) -> str:
        return words.of_record(record, self.hard_state(record.hard_state))

    def stop(self) -> None:
        """Everything that is not durable is lost."""
        self.replica, self.outstanding = None, None

    def step(self, event: Event, now_ns: int, send: Send) -> list[TracePart]:
        """Handle an event, and do what follows from it, as far as the disk allows."""
        assert self.replica is not None
        self.replica.step(event, now_ns)
        if self.outstanding is not None:
            return [TracePart("waits for the disk", routine=True), *self._urgent(send)]
        return self.duties(send)

    def _urgent(self, send: Send) -> list[TracePart]:
        """What the driver sends during a write."""
        assert self.replica is not None
        urgent = self.replica.urgent()
        reads = [TracePart(f"#{request} may read at {index}") for request, index in urgent.reads]
        return send(self.me, urgent.now) + reads

    def duties(self, send: Send) -> list[TracePart]:
        """The steps of the driver, in their order, until nothing is left to do or the disk stalls."""
        assert self.replica is not None
        parts: list[TracePart] = []
        for _ in range(READIES_MAX):
            ready = self.outstanding = self.replica.ready()
            if ready is None:
                return parts
            parts += [TracePart(words.of_note(note)) for note in ready.notes]
            parts += send(self.me, ready.now)
            if self.stalled and ready.record is not None:
                return [*parts, TracePart(f"writing {self.told_record(ready.record)}")]
            parts += self.finish(send)
        invariant(False, "a replica comes to rest", node=self.me)
        return parts

    def finish(self, send: Send) -> list[TracePart]:
        """The record is durable: send its messages, apply entries, and tell the replica."""
        parts = self.write() + self.send_rest(send)
        assert self.replica is not None
        assert self.outstanding is not None
        ready, self.outstanding = self.outstanding, None
        parts += [TracePart(text) for text in self._outputs(ready)]
        self.applied += ready.committed
        self.replica.advance(self.disk.snapshot if ready.record and ready.record.snapshot else None)
        return parts

    def write(self) -> list[TracePart]:
        """The present record becomes durable."""
        assert self.outstanding is not None
        record = self.outstanding.record
        if record is None:
            return []
        # an idle leader tests its disk
        nothing_new = replace(record, entries=tuple(record.entries)) == DurableRecord(self.disk.hard_state)
        self.disk.apply(record)
        return [TracePart(f"durable {self.told_record(record)}", nothing_new)]

    def send_rest(self, send: Send) -> list[TracePart]:
        """Send the messages that waited for the write."""
        assert self.outstanding is not None
        return send(self.me, self.outstanding.messages)

    def _outputs(self, ready: Ready) -> list[str]:
        parts: list[str] = []
        if ready.install is not None and self.disk.snapshot is not None:
            parts.append(
                f"machine reset to {ready.install.index} {words.of_data(self.disk.snapshot.state[:])}"
            )
        if ready.committed:
            parts.append(f"applies {words.of_committed(ready.committed)}")
        parts += [f"#{request} placed at {index}/{term}" for request, index, term in ready.placed]
        parts += [f"#{request} refused: {why.value}" for request, why in ready.refused]
        parts += [f"#{request} may read at {index}" for request, index in ready.reads]
        parts += [f"#{request} transferred" for request in ready.transferred]
        if ready.leadership is not None:
            parts.append(f"now {words.of_leadership(ready.leadership)}")
        return parts
