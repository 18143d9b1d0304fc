"""From promises to leadership: find what may be chosen, and propose it again. PURE. (Phase 1 of Paxos.)

    slot          5          6          7          8          9
    promise of b  chosen x   y (of 4)              w (of 2)
    promise of c  x (of 4)   z (of 2)              v (of 4)
    leader of 6   learns x   y again    filler     v again    own no-op

A value of the highest ballot may be chosen, so it is proposed again. If nobody in a quorum accepted anything for a slot, nothing can
be chosen there. When the no-op is applied, everything that earlier leaders had chosen is applied, too, and the leader serves.
"""

from dataclasses import dataclass

from incumbent.consensus.api import LogEntry, Role
from incumbent.consensus.leader_log import slow_disks
from incumbent.consensus.leader_log.messages import decode_membership
from incumbent.consensus.leader_log.state import MembershipAt
from incumbent.consensus.paxos import election
from incumbent.consensus.paxos.messages import BallotRefused, Prepare, Promise
from incumbent.consensus.paxos.notes import PaxosNote
from incumbent.consensus.paxos.state import PaxosState, PromisedValues
from incumbent.consensus.paxos.values import ballot_of, read_tag
from incumbent.consensus.quorum import VoteResult, vote_result
from incumbent.errors import invariant
from incumbent.ids import Index, NodeId


@dataclass(frozen=True, slots=True)
class FoundValues:
    """What the promises of some acceptors say together."""

    chosen: Index  # the highest slot that one of them knows to be chosen
    learned: list[LogEntry]  # the chosen values up to there that this voter lacks
    proposed: dict[Index, LogEntry]  # for each later slot the value of the highest ballot
    memberships: list[MembershipAt]  # in force from `chosen` on; the last ones may not be chosen yet


def on_promise(state: PaxosState, sender: NodeId, message: Promise) -> None:
    """Collect a promise. A long one comes in pieces, and counts once it is whole.

    The first piece says what is chosen. Between two pieces the voter may install a snapshot. Then the next piece calls slots chosen whose
    values came before, and those may be others.
    """
    if message.ballot == state.term:
        slow_disks.on_vote_received(state)
    if state.role is not Role.CANDIDATE or message.ballot != state.term:
        return  # of a campaign that is over
    promise = state.promises.setdefault(sender, PromisedValues(message.chosen, state.first_asked, {}))
    if message.first != promise.next:
        return  # this piece came twice
    promise.values.update((value.index, value) for value in message.values)
    promise.next = message.next
    if message.next:
        state.reset_election_timer()
        state.out.send_now(sender, Prepare(state.term, message.next, state.handed_over))
        return
    state.votes[sender] = True
    tally(state)


def on_refusal(state: PaxosState, sender: NodeId, message: BallotRefused) -> None:
    """This voter's ballot is too low for `sender`, or it lacks what only the snapshot of `sender` holds."""
    state.highest = max(state.highest, message.promised)
    if message.ballot != state.term:
        return
    if state.role is Role.CANDIDATE:
        state.votes[sender] = False
        tally(state)
    elif state.role is Role.LEADER and sender in state.progress and message.promised > state.term:
        # That voter can never accept anything from this leader. A new ballot includes it again.
        state.become_follower(state.term, PaxosNote.HIGHER_BALLOT)


def tally(state: PaxosState) -> None:
    """Lead as soon as every slot that this voter would propose has the promises of a quorum.

    Which voters count for a slot depends on the memberships before it, and this voter may have missed them. So each membership
    that the promises show needs its own quorum. Example: {a b c} became {c d e}, and a did not notice. b, which was to stop,
    still runs and promises. By its own membership a would win with b, and lead beside the leader of {c d e}.
    """
    if state.me not in state.votes:
        return  # the own promise is not durable yet
    found = _look_through(state)
    # Only the last membership may still be open, because a change begins after the one before is chosen. A voter that the open one leaves
    # out may lead until it is chosen, as its proposer did: the voters that stay may not know yet that they are voters.
    if state.me not in found.memberships[-2:][0].membership.voting:
        state.become_follower(state.term, PaxosNote.LEFT_OUT)
        return
    results = []
    for _, membership in found.memberships:
        election.prepare(state, membership)
        results.append(vote_result(membership, state.votes))
    if VoteResult.LOST in results:
        state.become_follower(state.term, PaxosNote.PROMISES_LOST)
    elif VoteResult.OPEN not in results:
        _take_over(state, found)


def _look_through(state: PaxosState) -> FoundValues:
    own = {value.index: value for value in state.log.from_slot(state.first_asked)}
    promises = [PromisedValues(state.commit, Index(0), own)]
    promises += [promise for promise in state.promises.values() if not promise.next]
    best = max(promises, key=lambda promise: promise.chosen)
    learned = [best.values[Index(at)] for at in range(state.commit + 1, best.chosen + 1)]
    proposed: dict[Index, LogEntry] = {}
    for promise in promises:
        for at, value in promise.values.items():
            if at > best.chosen and (at not in proposed or ballot_of(value) > ballot_of(proposed[at])):
                proposed[at] = value
    chosen = [state.configured[-1], *_memberships(learned)]
    return FoundValues(
        best.chosen, learned, proposed, [chosen[-1], *_memberships([proposed[at] for at in sorted(proposed)])]
    )


def _memberships(values: list[LogEntry]) -> list[MembershipAt]:
    tagged = [(value.index, read_tag(value.tag).membership) for value in values]
    return [MembershipAt(at, decode_membership(membership)) for at, membership in tagged if membership]


def _take_over(state: PaxosState, found: FoundValues) -> None:
    invariant(
        (state.durable.promised, state.durable.to) == (state.term, state.me), "a leader's ballot is durable"
    )
    chosen = {voter: promise.chosen for voter, promise in state.promises.items()}
    last = max(found.proposed, default=found.chosen)
    state.note(
        PaxosNote.VALUES_FOUND,
        learned=len(found.learned),
        again=len(found.proposed),
        fillers=last - found.chosen - len(found.proposed),
    )
    state.log.lead(state.term, found.learned)
    state.learn(found.chosen)
    state.log.propose_again(last, found.proposed)
    state.configured += found.memberships[1:]
    state.use_last_membership()
    state.chosen_on_disk, state.promises = {}, {}
    state.lead()
    for peer, progress in state.progress.items():
        # Begin with the first slot that the follower may not know. If it lacks more, its answer says so.
        progress.next = Index(max(chosen.get(peer, state.commit), state.log.forgotten) + 1)
