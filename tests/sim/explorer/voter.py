"""One voter of the explorer: the real replica, its disk, its last Ready, and all steps that it can take by itself.

A numbered voter never changes. A step makes a copy, runs the real core on it, checks the predicates that need only one voter,
and stores the result as another numbered voter. Each step of each voter is run once, however many worlds contain it.
"""

import pickle
from collections.abc import Sequence
from dataclasses import dataclass, field
from itertools import permutations
from random import Random
from typing import Any, Final, NamedTuple

import msgspec

from incumbent.consensus.api import (
    DeadlinePassed,
    DurableRecord,
    Envelope,
    LogEntry,
    Membership,
    Message,
    Proposed,
    Ready,
    Received,
    Role,
    Saved,
)
from incumbent.consensus.leader_log.replica import LogReplica
from incumbent.errors import invariant
from incumbent.ids import Index, NodeId, RequestId
from tests.sim.explorer.frozen import NOW_NS, digest, forget_time, timeless
from tests.sim.explorer.protocols import ExploredProtocol

NAMES: Final = tuple(NodeId(name) for name in "abc")
PERMUTATIONS: Final = tuple(permutations(range(len(NAMES))))
MEMBERSHIP: Final = Membership(frozenset(NAMES))

# What a voter can do, and what can happen to it. These words are printed.
CAMPAIGN: Final = "campaigns"
BEAT: Final = "beats"
RESIGN: Final = "hears no quorum"
ASK: Final = "is asked"
WRITE: Final = "has its record on disk, and what rests on it leaves"
ADVANCE: Final = "advances"
CRASH: Final = "crashes"
CRASH_WRITTEN: Final = "crashes once its record is on disk"
RECEIVE: Final = "receives"
RECEIVE_LATE: Final = "receives late"

Step = tuple[str, int, int]
"""One of the words above. For `RECEIVE`: the sender's position and the message's number. For `ASK`: the number of the proposal."""
Fact = tuple[int, bytes | None] | None
"""Term and data of an entry. None: a slot of Multi-Paxos without a value."""


class _NoChance(Random):
    """Always gives the shortest timeout, and these bits."""

    def __init__(self, bits: int = 0) -> None:
        super().__init__()
        self._bits = bits

    def random(self) -> float:
        return 0.0

    def getrandbits(self, _count: int) -> int:
        return self._bits

    def __reduce__(self) -> tuple[type, tuple[int]]:
        return _NoChance, (self._bits,)


@dataclass(slots=True)
class ExplorerVoter:
    """A copy of a voter that takes one step."""

    protocol: ExploredProtocol
    replica: LogReplica[Any]
    hard_state: bytes | None  # on the disk
    entries: tuple[LogEntry, ...]  # on the disk, in order
    ready: Ready | None = None  # not advanced yet
    written: bool = False  # its record is on the disk, and its messages are sent
    sent: list[Envelope] = field(default_factory=list)  # in this step

    @classmethod
    def start(
        cls,
        protocol: ExploredProtocol,
        me: NodeId,
        hard_state: bytes | None = None,
        entries: tuple[LogEntry, ...] = (),
        session: int = 0,
    ) -> ExplorerVoter:
        """`session`: of the process before, in ZAB. Each process has another one."""
        saved = Saved(hard_state, {e.index: e for e in entries})
        replica = protocol.replica(me, MEMBERSHIP, saved, random=_NoChance(session), now_ns=NOW_NS)
        return cls(protocol, replica, hard_state, entries)

    def restarted(self) -> ExplorerVoter:
        """The next process, with what is on the disk."""
        state = self.replica.state
        session = getattr(state, "session", 0)
        return self.start(self.protocol, state.me, self.hard_state, self.entries, session)

    def write(self, record: DurableRecord) -> None:
        if record.hard_state is not None:
            self._check_saved(record.hard_state)
            self.hard_state = record.hard_state
        kept = {e.index: e for e in self.entries if e.index < (record.truncate_from or e.index + 1)}
        for entry in record.entries:
            gap = self.protocol.one_log and entry.index > len(kept) + 1
            invariant(not gap, "a disk has no gaps", entry=entry)
            kept[entry.index] = entry
        self.entries = tuple([kept[index] for index in sorted(kept)])

    def _check_saved(self, new: bytes) -> None:
        (term, vote), (new_term, new_vote) = promise_in(self.hard_state), promise_in(new)
        invariant(new_term >= term, "monotone: the durable term falls", was=term, term=new_term)
        if new_term == term and vote is not None and not self.protocol.promise_moves:
            invariant(new_vote == vote, "vote_once: two votes in a term", term=term, both=(vote, new_vote))

    def go_on(self) -> None:
        """Take output until the disk has to write, or nothing is left."""
        while self.ready is None:
            forget_time(self.replica)
            self.ready = self.replica.ready()
            if self.ready is None:
                return
            self.send(self.ready.now)
            if self.ready.record is None:
                self.send(self.ready.messages)
                self.advance()

    def release(self) -> None:
        """The record is on the disk. If it has no messages, the voter also advances, because no other voter could see the
        difference."""
        assert self.ready is not None
        assert self.ready.record is not None
        self.write(self.ready.record)
        self.send(self.ready.messages)
        if self.ready.messages:
            self.written = True
        else:
            self.advance()

    def advance(self) -> None:
        assert self.ready is not None
        self._check_machine(self.ready)
        self.ready, self.written = None, False
        self.replica.advance()

    def _check_machine(self, ready: Ready) -> None:
        state = self.replica.state
        for index, entry in enumerate(ready.committed, start=state.applied + 1):
            invariant(entry.index == index, "sm_safety: the machine is fed out of order", entry=entry)
            stored = [(e.index, e.term, e.data) for e in self.entries if e.index == index]
            # The machine gets nothing of a value of Multi-Paxos that does not act.
            held = stored == [tuple(entry)] or (stored and entry.data is None and not self.protocol.one_log)
            invariant(held, "sm_safety: the machine is fed what is not on disk", entry=entry)

    def send(self, envelopes: object) -> None:
        for envelope in envelopes:  # type: ignore[attr-defined]
            self._check_promise(envelope.to, envelope.message)
            self.sent.append(envelope)

    def _check_promise(self, to: NodeId, message: Message) -> None:
        """A voter sends a message only after the state that it depends on is durable."""
        kinds = self.protocol
        if isinstance(message, (kinds.question, kinds.answer)):
            return
        (term, promised_to), of_message = promise_in(self.hard_state), term_of(message)
        invariant(
            of_message <= term,
            "durable_before_send: a message of a term that is not durable",
            message=message,
        )
        if of_message < term:
            return
        held = sum(entry.index == place for place, entry in enumerate(self.entries, start=1))  # without a gap
        if isinstance(message, kinds.request):
            mine = promised_to == self.replica.state.me
            invariant(mine, "durable_before_send: a vote request before the own vote", message=message)
            in_memory = getattr(message, "last_index", 0) > held
            invariant(
                not in_memory, "durable_before_send: a vote request for a log in memory", message=message
            )
        elif isinstance(message, kinds.grant) and getattr(message, "granted", True):
            invariant(promised_to == to, "durable_before_send: a vote before it is durable", message=message)
        elif isinstance(message, kinds.acknowledgement) and getattr(message, "accepted", True):
            invariant(
                message.index <= held,
                "durable_before_send: an acknowledgement before the entry is durable",
                message=message,
            )


def promise_in(hard_state: bytes | None) -> tuple[int, str | None]:
    """The promised term and who has the promise, decoded without the code of the core. Every protocol stores these two first."""
    if hard_state is None:
        return 0, None
    term, to, *_ = msgspec.msgpack.decode(hard_state)
    return term, to


def term_of(message: Message) -> int:
    """The sender's term, or that of the request that it refuses. In all messages but the question, it comes first."""
    term: int = getattr(message, message.__struct_fields__[0])
    return term


class StepResult(NamedTuple):
    """The result of a step."""

    after: FrozenVoter
    sent: tuple[tuple[int, tuple[int, ...]], ...]  # the receiver's position, and the numbers of the messages
    leads: bool  # it leads now, and did not lead this term before
    commits: bool  # its commit index rose


class FrozenVoter:
    """A numbered voter, with the values that predicates look at."""

    __slots__ = (
        "_blob", "commit", "disk", "disk_steps", "durable_term", "log", "look", "number", "outcomes", "place", "renamed", "role", "steps",
        "term",
    )  # fmt: skip

    def __init__(self, voter: ExplorerVoter, number: int, look: int) -> None:
        state = voter.replica.state
        self._blob: Final = pickle.dumps(voter, pickle.HIGHEST_PROTOCOL)
        self.number: Final = number
        self.look: Final = look  # like `number`, but the same for voters that differ only in names
        self.place: Final = NAMES.index(state.me)
        self.role: Final = state.role
        self.term: Final[int] = state.term
        self.durable_term: Final[int] = promise_in(voter.hard_state)[0]
        self.commit: Final[int] = state.commit
        self.log: Final[tuple[Fact, ...]] = facts(state.log.between(1, state.log.last_index))
        self.disk: Final[tuple[Fact, ...]] = facts(voter.entries)
        self.steps: Final = _steps(voter)
        self.disk_steps: Final = _disk_steps(voter)
        self.outcomes: Final[dict[Step, StepResult]] = {}
        self.renamed: Final[list[int]] = [-1] * len(PERMUTATIONS)  # see `VoterTable.renamed`

    def thaw(self) -> ExplorerVoter:
        voter = pickle.loads(self._blob)  # these bytes never left this process
        assert isinstance(voter, ExplorerVoter)
        return voter


def facts(entries: Sequence[LogEntry]) -> tuple[Fact, ...]:
    """From index 1 on."""
    found = {int(e.index): (int(e.term), e.data) for e in entries}
    return tuple([found.get(index) for index in range(1, max(found, default=0) + 1)])


def _steps(voter: ExplorerVoter) -> tuple[str, ...]:
    """What the voter can do, whatever its disk does."""
    leads = voter.replica.state.role is Role.LEADER
    steps = (ASK, BEAT, RESIGN) if leads else (CAMPAIGN,)
    return steps if voter.ready is not None else (*steps, CRASH)


def _disk_steps(voter: ExplorerVoter) -> tuple[str, ...]:
    """What can happen to the last Ready."""
    if voter.ready is None:
        return ()
    return (ADVANCE, CRASH) if voter.written else (WRITE, CRASH, CRASH_WRITTEN)


class VoterTable:
    """All voters of all worlds, and the result of each of their steps."""

    def __init__(self, protocol: ExploredProtocol) -> None:
        self.protocol: Final = protocol
        self.frozen: dict[int, FrozenVoter] = {}
        self.messages: list[Message] = []
        self._numbers: dict[bytes, int] = {}
        self._message_numbers: dict[Message, int] = {}
        self._looks: dict[bytes, int] = {}

    def first(self, place: int) -> FrozenVoter:
        voter = ExplorerVoter.start(self.protocol, NAMES[place])
        voter.go_on()
        return self.freeze(voter)

    def freeze(self, voter: ExplorerVoter) -> FrozenVoter:
        forget_time(voter.replica)
        voter.sent = []
        number = self._number(voter, {name: name for name in NAMES})
        known = self.frozen.get(number)
        if known is None:
            me = voter.replica.state.me
            look = digest(voter, {name: "me" if name == me else "other" for name in NAMES})
            known = FrozenVoter(voter, number, self._looks.setdefault(look, len(self._looks)))
            self.frozen[number] = known
        return known

    def _number(self, voter: ExplorerVoter, names: dict[NodeId, NodeId]) -> int:
        return self._numbers.setdefault(digest(voter, names), len(self._numbers))  # type: ignore[arg-type]

    def renamed(self, frozen: FrozenVoter, permutation: int) -> int:
        """The number of this voter when the voter at position ``PERMUTATIONS[permutation][n]`` moves to position n."""
        names = {NAMES[old]: NAMES[new] for new, old in enumerate(PERMUTATIONS[permutation])}
        number = frozen.renamed[permutation] = self._number(frozen.thaw(), names)
        return number

    def message_number(self, message: Message) -> int:
        message = timeless(message)
        number = self._message_numbers.setdefault(message, len(self.messages))
        if number == len(self.messages):
            self.messages.append(message)
        return number

    def is_dead(self, voter: FrozenVoter, sender: int, number: int) -> bool:
        """Whether this message can have no effect on this voter any more, not even after a restart: its term is older than the
        durable one, and the voter does not answer such a message."""
        message = self.messages[number]
        if not isinstance(message, self.protocol.silent) or term_of(message) >= voter.durable_term:
            return False
        after, sent, *_ = self.take(voter, (RECEIVE, sender, number))
        invariant(after is voter and not sent, "a message of an old term does nothing", message=message)
        return True

    def take(self, before: FrozenVoter, step: Step) -> StepResult:
        """The result of a step. Raises InvariantViolated, or any error of the core."""
        known = before.outcomes.get(step)
        if known is None:
            known = before.outcomes[step] = self._take(before, step)
        return known

    def _take(self, before: FrozenVoter, step: Step) -> StepResult:
        voter = before.thaw()
        kind = step[0]
        if kind == CRASH_WRITTEN:
            assert voter.ready is not None
            assert voter.ready.record is not None
            voter.write(voter.ready.record)
        if kind in (CRASH, CRASH_WRITTEN):
            voter = voter.restarted()
            term = promise_in(voter.hard_state)[0]
            invariant(voter.replica.state.term >= term, "monotone: the term falls at a restart", term=term)
        elif kind == WRITE:
            voter.release()
        elif kind == ADVANCE:
            voter.advance()
        else:
            self._event(voter, step)
        self._check(voter)
        voter.go_on()
        self._check(voter)
        sent = self._by_receiver(voter.sent)
        after = self.freeze(voter)
        if kind not in (CRASH, CRASH_WRITTEN):
            _check_step(before, after, one_log=self.protocol.one_log)
        leads = after.role is Role.LEADER and (before.role is not Role.LEADER or before.term != after.term)
        return StepResult(after, sent, leads, after.commit > before.commit)

    def _event(self, voter: ExplorerVoter, step: Step) -> None:
        kind, first, second = step
        replica, state = voter.replica, voter.replica.state
        if kind == ASK:
            replica.step(Proposed(RequestId(1), b"%d" % first), NOW_NS)
        elif kind in (RECEIVE, RECEIVE_LATE):
            message = self.messages[second]
            term = state.term
            replica.step(Received(NAMES[first], self._received(message, late=kind == RECEIVE_LATE)), NOW_NS)
            if isinstance(message, self.protocol.question):
                invariant(state.term == term, "no_prevote_bump: a pre-vote changed the term")
        else:
            if kind == CAMPAIGN:
                state.election_ns = NOW_NS
            elif kind == BEAT:
                state.heartbeat_ns = NOW_NS
            elif kind == RESIGN:
                state.quorum_check_ns = NOW_NS
                for progress in state.progress.values():
                    progress.heard_ns = 0
            replica.step(DeadlinePassed(), NOW_NS)

    def _received(self, message: Message, *, late: bool) -> Message:
        """An append may have been sent before or after the heartbeat that is answered here. Both cases are tried."""
        if isinstance(message, self.protocol.heartbeat_answer) and not late:
            return msgspec.structs.replace(message, sent_ns=0)
        return message

    def _check(self, voter: ExplorerVoter) -> None:
        voter.replica.invariants()
        voter.replica.invariants_at_rest()

    def _by_receiver(self, sent: list[Envelope]) -> tuple[tuple[int, tuple[int, ...]], ...]:
        found: dict[int, list[int]] = {}
        for to, message in sent:
            found.setdefault(NAMES.index(to), []).append(self.message_number(message))
        return tuple([(place, tuple(found[place])) for place in sorted(found)])


def _check_step(before: FrozenVoter, after: FrozenVoter, *, one_log: bool) -> None:
    invariant(before.term <= after.term and before.commit <= after.commit, "monotone: something falls")
    if before.role is Role.LEADER is after.role and before.term == after.term:
        kept = after.log[: len(before.log)] == before.log
        invariant(kept, "leader_append_only: a leader changes its log", leader=NAMES[after.place])
        if one_log and after.commit > before.commit:
            last = after.log[after.commit - 1]
            invariant(
                last is not None and last[0] == after.term,
                "commit_rule: an entry of an earlier term is counted",
                index=Index(after.commit),
            )
