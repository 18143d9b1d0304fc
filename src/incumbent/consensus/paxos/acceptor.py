"""What an acceptor promises, accepts and learns. PURE.

It keeps two rules. After it promised ballot 6, it accepts nothing below 6. And it tells whoever gets the promise what it accepted
before. So a proposer with promises of a quorum knows every value that may be chosen below its ballot.
"""

from incumbent.consensus.api import LogEntry
from incumbent.consensus.leader_log import campaigns, leading
from incumbent.consensus.paxos.messages import (
    Accept,
    Accepted,
    Alive,
    AliveReply,
    BallotRefused,
    Prepare,
    Promise,
)
from incumbent.consensus.paxos.notes import PaxosNote
from incumbent.consensus.paxos.state import PaxosState
from incumbent.ids import Index, NodeId


def on_prepare(state: PaxosState, sender: NodeId, message: Prepare) -> None:
    """Promise the ballot, or say why not. The answer leaves once the promise is durable.

    Example: b promised ballot 6 to a, and restarts. If it had forgotten that, it could accept a value of ballot 4 that a never
    hears of, and a could choose another one for the same slot.
    """
    ballot = message.ballot
    if ballot < state.term or (ballot == state.term and state.promised_to != sender):
        # two nodes may draw the same ballot: the first one to ask gets it
        state.note(PaxosNote.PROMISE_REFUSED_TAKEN, to=sender, asked=ballot, promised_to=state.promised_to)
        state.out.send_after(sender, BallotRefused(ballot, state.term))
        return
    if ballot > state.term and state.hears_leader() and not message.handed_over:
        state.note(PaxosNote.PROMISE_REFUSED_STICKY, to=sender, asked=ballot)
        return
    if message.first < state.log.first_index:
        # The sender lacks chosen values that only this voter's snapshot holds. It must learn them first (see election.py).
        state.note(PaxosNote.PROMISE_REFUSED_BEHIND, to=sender, first=message.first)
        state.out.send_after(sender, BallotRefused(ballot, state.term))
        return
    if ballot > state.term:
        state.promise(ballot, sender, PaxosNote.PROMISED)
        state.reset_election_timer()
    state.out.send_after(sender, _promised_values(state, message))


def _promised_values(state: PaxosState, message: Prepare) -> Promise:
    """The first piece of what this voter accepted from the asked slot on."""
    limits, size = state.limits, 0
    values: list[LogEntry] = []
    for value in state.log.from_slot(message.first):
        size += len(value.data or b"") + len(value.tag)
        if values and (size > limits.append_bytes_max or len(values) == limits.append_entries_max):
            return Promise(message.ballot, message.first, tuple(values), state.commit, value.index)
        values.append(value)
    return Promise(message.ballot, message.first, tuple(values), state.commit, Index(0))


def on_accept(state: PaxosState, sender: NodeId, message: Accept) -> None:
    """Accept values. replica.py has raised the promise to their ballot, so it becomes durable together with them: otherwise a late
    value of a lower ballot could replace them.

    The answer leaves after the write. It names the slots without a gap, since the leader needs them all.
    """
    state.log.follow(message.ballot)
    state.log.accept(message.values)
    learn_from_leader(state, message.chosen)
    accepted = state.log.accepted
    complete = accepted >= message.previous + len(message.values)
    state.out.send_after(sender, Accepted(message.ballot, accepted, complete, message.sequence))


def learn_from_leader(state: PaxosState, chosen: Index) -> None:
    """The leader knows that its values up to `chosen` are chosen. Apply that to what came from this leader, and to nothing else.

    Example: slot 8 holds a value that the leader before proposed, and the leader says that 8 is chosen. It may mean another
    value, which has not arrived yet.
    """
    state.learn(min(chosen, state.log.accepted))


def on_alive(state: PaxosState, sender: NodeId, message: Alive) -> None:
    state.log.follow(message.ballot)
    learn_from_leader(state, message.chosen)
    campaigns.take_rank(state, message.rank)
    state.confirmed = max(state.confirmed, message.confirmed)
    if message.round_trip_ns != state.round_trip_ns:
        state.round_trip_ns = message.round_trip_ns
        leading.follow_round_trips(state)
    if not message.sent_ns:
        return
    reply = AliveReply(message.ballot, message.round, message.sent_ns, state.priority, state.durable.chosen)
    if state.durable.promised == state.term:
        # The answer says that this voter promised nothing above the ballot, so it need not wait for a slow write.
        state.out.send_now(sender, reply)
    else:
        state.out.send_after(sender, reply)
