"""What must always be true of a Raft cluster, one class for each predicate. They share no code with the core.

They look at disks, messages, applied entries and a summary of each voter. The cost of a check depends on what changed, not on
the size of the world. `Predicate` lists the hooks that a predicate may use.
"""

from collections.abc import Mapping, Sequence
from typing import Final

import msgspec

from incumbent.consensus.api import (
    CommittedEntry,
    DurableRecord,
    Envelope,
    LogEntry,
    Membership,
    Message,
    ReplicaSummary,
    Role,
)
from incumbent.consensus.raft.messages import (
    AppendReply,
    PreVote,
    PreVoteReply,
    Vote,
    VoteReply,
    decode_membership,
)
from incumbent.errors import invariant
from incumbent.ids import Index, NodeId, Term
from incumbent.sim.voter import SimVoter

Voters = Mapping[NodeId, SimVoter]


class Predicate:
    """Override the hooks that the predicate needs."""

    def started(self, voter: SimVoter, now: ReplicaSummary) -> None: ...
    def changed(
        self, voter: SimVoter, before: ReplicaSummary, now: ReplicaSummary, cause: Message | None
    ) -> None:
        """The summary of a voter changed, in a step or in advance(). `cause`: the message that was handled, if any."""

    def sending(self, voter: SimVoter, envelope: Envelope) -> None: ...
    def durable(self, voter: SimVoter, record: DurableRecord) -> None: ...
    def applied(self, voter: SimVoter, first: int, last: int) -> None:
        """The machine of a voter got the entries first..last, or a snapshot that includes them."""

    def delivered(self, voter: SimVoter, entries: Sequence[CommittedEntry]) -> None:
        """The machine of a voter got these entries, at least one."""

    def serves(self, voter: SimVoter, term: Term) -> None:
        """The voter announces that it leads and serves this term."""


def saved_vote(hard_state: bytes | None) -> tuple[int, str | None]:
    """Term and vote on a disk, decoded without the code of the core."""
    if hard_state is None:
        return 0, None
    term, vote = msgspec.msgpack.decode(hard_state)
    return term, vote


class ElectionSafety(Predicate):
    """Each term has at most one leader, also if the two never lead at the same time."""

    def __init__(self) -> None:
        self.leaders: dict[Term, NodeId] = {}

    def changed(
        self, voter: SimVoter, before: ReplicaSummary, now: ReplicaSummary, cause: Message | None
    ) -> None:
        if now.role is Role.LEADER and (before.role is not Role.LEADER or before.term != now.term):
            first = self.leaders.setdefault(now.term, voter.me)
            invariant(
                first == voter.me,
                "election_safety: two leaders of one term",
                term=now.term,
                both=(first, voter.me),
            )


class LeaderAppendOnly(Predicate):
    """A leader never deletes or replaces entries of its own log."""

    def changed(
        self, voter: SimVoter, before: ReplicaSummary, now: ReplicaSummary, cause: Message | None
    ) -> None:
        if before.role is Role.LEADER is now.role and before.term == now.term:
            invariant(
                now.last_index >= before.last_index, "leader_append_only: a leader truncates", leader=voter.me
            )


class CommittedLog(Predicate):
    """All committed entries, in one list for all voters. Other predicates use it.

    `sm_safety`: all machines get the same entries, each once and in order, and then have the same state. `commit_rule`: a
    leader commits only an entry of its own term that a quorum has on disk, in both halves of a joint membership.
    """

    def __init__(self, voters: Voters) -> None:
        self.entries: list[LogEntry] = []  # from index 1 on
        # for each entry, the term in which a voter first applied it; it was committed by then
        self.known_in: list[Term] = []
        self._voters = voters
        self._revisions: dict[int, int] = {}  # the machine's revision after each index
        # indexes of entries that only a witness has applied so far, so without their data
        self._bare: set[int] = set()

    def changed(
        self, voter: SimVoter, before: ReplicaSummary, now: ReplicaSummary, cause: Message | None
    ) -> None:
        if now.role is not Role.LEADER or now.commit <= before.commit:
            return
        for half in (now.membership.voters, now.membership.outgoing):
            holders = sum(self._voters[name].disk.holds(now.commit, now.term) for name in half)
            invariant(
                not half or holders > len(half) // 2,
                "commit_rule: no quorum holds it, or it is of another term",
                leader=voter.me,
                now=now,
                holders=holders,
            )

    def applied(self, voter: SimVoter, first: int, last: int) -> None:
        disk, known = voter.disk, self.entries
        for index in range(max(first, disk.first_index), last + 1):
            entry = disk.entries.get(Index(index))
            if entry is None or index > len(known) + 1:
                invariant(False, "sm_safety: applied an entry that is on no disk", voter=voter.me, at=index)
                return
            bare = voter.me in self._witnesses(voter)
            if index > len(known):
                known.append(entry)
                self.known_in.append(voter.summary.term if voter.summary is not None else entry.term)
                if bare:
                    self._bare.add(index)
                continue
            other = known[index - 1]
            if index in self._bare and not bare:
                self._bare.discard(index)
                known[index - 1] = entry
            elif other.data != entry.data and not bare:
                invariant(False, "sm_safety: two machines differ", voter=voter.me, known=other, found=entry)
            invariant(other.term == entry.term, "sm_safety: two machines differ", known=other, found=entry)
        self._same_machine(voter, last)

    def _witnesses(self, voter: SimVoter) -> frozenset[NodeId]:
        return voter.summary.membership.witnesses if voter.summary is not None else frozenset()

    def _same_machine(self, voter: SimVoter, last: int) -> None:
        node = voter.node
        if node is None or voter.me in self._witnesses(voter):
            return
        revision = node.machine.revision
        known = self._revisions.setdefault(last, revision)
        invariant(known == revision, "sm_safety: the same entries, another state", voter=voter.me, at=last)


class LogMatching(Predicate):
    """Entries with the same index and term have the same value and the same entry before them, on all disks. So logs with a
    common entry are equal up to there."""

    def __init__(self) -> None:
        self._known: dict[tuple[int, int], tuple[bytes | None, bytes, Term | None]] = {}

    def durable(self, voter: SimVoter, record: DurableRecord) -> None:
        disk, known = voter.disk, self._known
        witness = voter.summary is not None and voter.me in voter.summary.membership.witnesses
        for entry in record.entries:
            previous = disk.term_at(entry.index - 1)
            found = (entry.data, entry.tag, previous)
            first = known.setdefault((entry.index, entry.term), found) if not witness else found
            if first != found and previous is not None and first[2] is not None:
                invariant(
                    False,
                    "log_matching: two different entries with the same index and term",
                    at=(entry.index, entry.term),
                    first=first,
                    found=found,
                )


class LeaderCompleteness(Predicate):
    """Each leader has all entries that were committed in earlier terms. An entry may be much older than the term that committed
    it, and a leader may learn late that it leads. So that term counts, not the entry's."""

    def __init__(self, committed: CommittedLog) -> None:
        self._committed = committed

    def changed(
        self, voter: SimVoter, before: ReplicaSummary, now: ReplicaSummary, cause: Message | None
    ) -> None:
        if now.role is not Role.LEADER or (before.role is Role.LEADER and before.term == now.term):
            return
        # If the log has the last committed entry, it has all before it (log matching). A leader's vote is durable, and so is
        # the log that it had before.
        known_in = self._committed.known_in
        index = next((n for n in range(len(known_in), 0, -1) if known_in[n - 1] < now.term), 0)
        last = self._committed.entries[index - 1] if index else None
        invariant(
            last is None or voter.disk.holds(last.index, last.term),
            "leader_completeness: a leader lacks what is committed",
            leader=voter.me,
            entry=last,
        )


class CommittedStays(Predicate):
    """`quorum_log`: a voter never deletes a committed entry, if it knew the committing term when it had the entry.

    The quorum that committed the entry knew that term. Another voter may have missed that term and have the entry from an
    earlier one. A late append may delete it there, which does no harm: this copy never counted (Raft section 5.4.2).
    """

    def __init__(self, committed: CommittedLog) -> None:
        self._committed = committed
        self._terms: dict[NodeId, int] = {}  # the durable terms before the record in question

    def durable(self, voter: SimVoter, record: DurableRecord) -> None:
        term = self._terms.get(voter.me, 0)
        if record.hard_state is not None:
            self._terms[voter.me] = saved_vote(record.hard_state)[0]
        if record.truncate_from is None:
            return
        known, known_in = self._committed.entries, self._committed.known_in
        for entry in voter.disk.cut:
            at = entry.index - 1
            if at < len(known) and known[at].term == entry.term and known_in[at] <= term:
                invariant(
                    voter.disk.holds(entry.index, entry.term),
                    "quorum_log: a committed entry is cut",
                    voter=voter.me,
                    at=entry.index,
                )


class UpToDateCorrect(Predicate):
    """`uptodate_correct`: if the log of one voter is at least as new as that of another, it has all entries that the other knows
    to be committed."""

    def __init__(self, voters: Voters, committed: CommittedLog) -> None:
        self._voters = voters
        self._committed = committed

    def durable(self, voter: SimVoter, record: DurableRecord) -> None:
        if record.truncate_from is None and record.snapshot is None:
            return  # a log that only grows is checked when its voter leads: leader_completeness
        mine, known = voter.disk, self._committed.entries
        for other in self._voters.values():
            summary, theirs = other.summary, other.disk
            if summary is None or other is voter:
                continue
            commit = min(summary.commit, len(known))
            term = known[commit - 1].term if commit else 0
            if not commit or not theirs.holds(commit, term):
                continue  # the other voter knows the entry, but has not written it yet
            if (mine.last_term, mine.last_index) >= (theirs.last_term, theirs.last_index):
                invariant(
                    mine.holds(commit, term),
                    "uptodate_correct: a newer log lacks what an older one knows to be committed",
                    newer=voter.me,
                    older=other.me,
                    at=(commit, term),
                )


class VoteOnce(Predicate):
    """Each disk has at most one vote per term, and its term never falls, over all restarts."""

    def __init__(self) -> None:
        self._votes: dict[tuple[NodeId, int], str] = {}
        self._terms: dict[NodeId, int] = {}

    def durable(self, voter: SimVoter, record: DurableRecord) -> None:
        if record.hard_state is None:
            return
        term, vote = saved_vote(record.hard_state)
        me = voter.me
        invariant(term >= self._terms.get(me, 0), "monotone: the durable term falls", voter=me, term=term)
        self._terms[me] = term
        if vote is not None:
            first = self._votes.setdefault((me, term), vote)
            invariant(
                first == vote, "vote_once: two votes in a term", voter=me, term=term, both=(first, vote)
            )

    def started(self, voter: SimVoter, now: ReplicaSummary) -> None:
        invariant(
            now.term >= self._terms.get(voter.me, 0), "monotone: the term falls at a restart", voter=voter.me
        )


class Monotone(Predicate):
    """Between two restarts, term, commit and applied never fall, and applied <= commit <= last. Snapshots never go back, not
    even over restarts."""

    def __init__(self) -> None:
        self._snapshots: dict[NodeId, int] = {}

    def changed(
        self, voter: SimVoter, before: ReplicaSummary, now: ReplicaSummary, cause: Message | None
    ) -> None:
        rises = before.term <= now.term and before.commit <= now.commit and before.applied <= now.applied
        if not (rises and now.applied <= now.commit <= now.last_index):
            invariant(False, "monotone: something falls or is out of order", before=before, now=now)

    def durable(self, voter: SimVoter, record: DurableRecord) -> None:
        if record.snapshot is not None:
            before = self._snapshots.get(voter.me, 0)
            invariant(record.snapshot.index > before, "monotone: the snapshot goes back", voter=voter.me)
            self._snapshots[voter.me] = record.snapshot.index


class NoPreVoteBump(Predicate):
    """A pre-vote changes no voter's term."""

    def changed(
        self, voter: SimVoter, before: ReplicaSummary, now: ReplicaSummary, cause: Message | None
    ) -> None:
        if isinstance(cause, PreVote):
            invariant(before.term == now.term, "no_prevote_bump: a pre-vote changed the term", voter=voter.me)


class MessageTerms(Predicate):
    """No message has a higher term than its sender, except a pre-vote, which asks for the next term, and its grant."""

    def sending(self, voter: SimVoter, envelope: Envelope) -> None:
        message, summary = envelope.message, voter.summary
        assert summary is not None
        if message.term <= summary.term:
            return
        kind = type(message)
        invariant(
            (kind is PreVote and message.term == summary.term + 1)
            or (kind is PreVoteReply and message.granted),
            "msg_term: a message of a later term",
            voter=voter.me,
            message=message,
        )


class PromisesDurable(Predicate):
    """No vote, vote request or acknowledgement is sent before the state that it depends on is durable.

    After a later term is durable, earlier promises cannot be broken any more: the voter does nothing more in their term.
    """

    def __init__(self) -> None:
        self._saved: dict[NodeId, tuple[int, str | None]] = {}

    def durable(self, voter: SimVoter, record: DurableRecord) -> None:
        if record.hard_state is not None:
            self._saved[voter.me] = saved_vote(record.hard_state)

    def sending(self, voter: SimVoter, envelope: Envelope) -> None:
        message, me = envelope.message, voter.me
        kind = type(message)
        if kind is PreVote or kind is PreVoteReply:
            return
        term, vote = self._saved.get(me, (0, None))
        if message.term > term:
            invariant(
                False,
                "durable_before_send: a message of a term that is not durable",
                voter=me,
                message=message,
            )
        if message.term < term:
            return
        if kind is AppendReply:
            if message.accepted:
                self._holds(
                    voter,
                    message.index,
                    "durable_before_send: an acknowledgement before the entry is durable",
                )
        elif kind is Vote:
            invariant(
                vote == me,
                "durable_before_send: a vote request before the own vote",
                voter=me,
                message=message,
            )
            self._holds(
                voter, message.last_index, "durable_before_send: a vote request for a log that is not durable"
            )
        elif kind is VoteReply and message.granted:
            invariant(
                vote == envelope.to,
                "durable_before_send: a vote before it is durable",
                voter=me,
                message=message,
            )

    def _holds(self, voter: SimVoter, index: int, what: str) -> None:
        disk = voter.disk
        if index and index not in disk.entries and index >= disk.first_index:
            invariant(False, what, voter=voter.me, index=index)


class ConfigChain(Predicate):
    """`config_chain`: each committed membership shares its quorums with the next one, and no log has two memberships that are
    not committed."""

    def __init__(self, committed: CommittedLog, first: Membership) -> None:
        self._committed = committed
        self._chain = [first]
        self._seen = 0  # how many committed entries were checked
        self._in_log: dict[NodeId, list[int]] = {}

    def applied(self, voter: SimVoter, first: int, last: int) -> None:
        entries = self._committed.entries
        for entry in entries[self._seen :]:
            if entry.tag:
                self._append(decode_membership(entry.tag))
        self._seen = len(entries)

    def _append(self, new: Membership) -> None:
        old = self._chain[-1]
        follows = (
            (new.voters == old.voters and new.outgoing == old.outgoing)  # only learners changed
            or (new.joint and not old.joint and new.outgoing == old.voters)
            or (old.joint and not new.joint and new.voters == old.voters)
        )  # fmt: skip
        invariant(follows, "config_chain: memberships without a common quorum", old=old, new=new)
        self._chain.append(new)

    def durable(self, voter: SimVoter, record: DurableRecord) -> None:
        places = self._in_log.setdefault(voter.me, [])
        if record.truncate_from is not None:
            places[:] = [index for index in places if index < record.truncate_from]
        for entry in record.entries:
            if entry.tag:
                places.append(entry.index)
        if len(places) > 1 and voter.summary is not None:
            # The leader knows what is committed. Followers may learn it later.
            known = max(len(self._committed.entries), voter.summary.commit)
            open_places = [index for index in places if index > known]
            places[:] = open_places or places[-1:]
            if voter.summary.role is Role.LEADER:
                invariant(len(open_places) <= 1, "config_chain: two open memberships", voter=voter.me)


class PredicateTable:
    """Predicates, sorted by the hooks that they use."""

    def __init__(self, predicates: Sequence[Predicate]) -> None:
        self.all: Final = predicates
        self.started: Final = self._who("started")
        self.changed: Final = self._who("changed")
        self.sending: Final = self._who("sending")
        self.durable: Final = self._who("durable")
        self.applied: Final = self._who("applied")
        self.delivered: Final = self._who("delivered")
        self.serves: Final = self._who("serves")

    def _who(self, hook: str) -> tuple[Predicate, ...]:
        wanted = getattr(Predicate, hook)
        return tuple(one for one in self.all if getattr(type(one), hook) is not wanted)


class Predicates(PredicateTable):
    """The predicates of Raft."""

    def __init__(self, voters: Voters, membership: Membership) -> None:
        committed = CommittedLog(voters)
        super().__init__(
            (
                ElectionSafety(),
                LeaderAppendOnly(),
                committed,
                LogMatching(),
                LeaderCompleteness(committed),
                CommittedStays(committed),
                UpToDateCorrect(voters, committed),
                VoteOnce(),
                Monotone(),
                NoPreVoteBump(),
                MessageTerms(),
                PromisesDurable(),
                ConfigChain(committed, membership),
            )
        )
