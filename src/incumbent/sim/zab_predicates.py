"""What must always be true of ZAB, beside `common_predicates.py` and Raft's predicates of logs. They share no code with the core."""

import msgspec

from incumbent.consensus.api import DurableRecord, Envelope
from incumbent.consensus.zab.messages import Ack, AckEpoch, NewEpoch
from incumbent.errors import invariant
from incumbent.ids import NodeId
from incumbent.sim.predicates import Predicate
from incumbent.sim.voter import SimVoter


class EpochsStored(Predicate):
    """No voter requests an epoch, accepts one or acknowledges history before that is durable. Its epochs never decrease."""

    def __init__(self) -> None:
        self._stored: dict[
            NodeId, tuple[int, str | None, int]
        ] = {}  # accepted epoch, its leader, current epoch
        self._joined: set[tuple[NodeId, int, int]] = set()  # voter, epoch, session
        self._led: set[int] = set()  # epochs that a quorum accepted from one leader

    def durable(self, voter: SimVoter, record: DurableRecord) -> None:
        if record.hard_state is None:
            return
        before = self._stored.get(voter.me, (0, None, 0))
        now = self._stored[voter.me] = tuple(msgspec.msgpack.decode(record.hard_state))
        if not (before[0] <= now[0] and before[2] <= now[2] <= now[0]):
            invariant(False, "epochs: a durable epoch falls", voter=voter.me, before=before, now=now)

    def sending(self, voter: SimVoter, envelope: Envelope) -> None:
        message, kind = envelope.message, type(envelope.message)
        if kind is NewEpoch:
            self._has_accepted(voter, message.epoch, voter.me)
            if message.established:
                self._led.add(message.epoch)
        elif kind is AckEpoch:
            self._has_accepted(voter, message.epoch, envelope.to)
            joins = (voter.me, message.epoch, message.session)
            # A further copy may name entries that the leader has replaced since. It ignores the copy.
            if joins not in self._joined:
                self._joined.add(joins)
                self._has_history(voter, message.last_index, message.last_epoch, message.current_epoch)
        elif kind is Ack:
            self._has_accepted(voter, message.epoch, envelope.to)
            current = message.epoch if message.entry_epoch == message.epoch else 0
            self._has_history(voter, message.index, message.entry_epoch, current)

    def _has_accepted(self, voter: SimVoter, epoch: int, leader: NodeId) -> None:
        accepted, its_leader, _ = self._stored.get(voter.me, (0, None, 0))
        # A voter may accept an epoch from a, and join its leader c before a has the answer. That answer cannot make a lead.
        if not (epoch < accepted or (epoch == accepted and (its_leader == leader or epoch in self._led))):
            invariant(
                False,
                "durable_before_send: an epoch before it is durable",
                voter=voter.me,
                epoch=epoch,
                leader=leader,
            )

    def _has_history(self, voter: SimVoter, index: int, epoch: int, current: int) -> None:
        if not (voter.disk.holds(index, epoch) and current <= self._stored.get(voter.me, (0, None, 0))[2]):
            invariant(
                False,
                "durable_before_send: a history before it is durable",
                voter=voter.me,
                last=(index, epoch),
                current=current,
            )
