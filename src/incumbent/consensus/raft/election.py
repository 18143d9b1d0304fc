"""When a voter campaigns, and when it grants its vote. PURE.

From the Raft paper: votes (sections 5.2 and 5.4.1). From Ongaro's dissertation: pre-vote (9.6), no votes while a leader is
heard (4.2.3), a leader without a quorum steps down (6.2).

A campaign has two rounds. In the pre-vote a voter asks whether it would win, and nobody's term changes. Only with a quorum
behind it does it raise its term and ask for real votes. So a voter that was cut off and comes back does not depose a healthy
leader.

`leader_log/campaigns.py` says when a voter begins one.
"""

from incumbent.consensus.api import Role
from incumbent.consensus.leader_log import campaigns, slow_disks
from incumbent.consensus.leader_log.notes import NoteCode
from incumbent.consensus.quorum import VoteResult, vote_result
from incumbent.consensus.raft import replication
from incumbent.consensus.raft.messages import PreVote, PreVoteReply, Vote, VoteReply
from incumbent.consensus.raft.state import RaftState
from incumbent.ids import NodeId, Term


def on_election_timeout(state: RaftState) -> None:
    """No leader was heard for an election timeout: ask the others whether they would vote for this one (pre-vote)."""
    if not campaigns.begin(state):
        return
    request = PreVote(Term(state.term + 1), state.log.last_index, state.log.last_term)
    for peer in state.peers():
        state.out.send_now(peer, request)
    _tally_pre_votes(state)


def on_leader_lost(state: RaftState, peer: NodeId) -> None:
    """The connection from the leader's process closed."""
    for sender, parked in campaigns.on_leader_lost(state, peer).items():
        on_pre_vote(state, sender, parked.request)


def on_pre_vote(state: RaftState, sender: NodeId, message: PreVote) -> None:
    if slow_disks.ignores_pre_vote(state, sender):
        return
    if message.term <= state.term:
        refusal = NoteCode.PRE_VOTE_REFUSED_TERM
    elif not state.up_to_date(message.last_index, message.last_term):
        refusal = NoteCode.PRE_VOTE_REFUSED_LOG
    elif not state.hears_leader():
        state.note(NoteCode.PRE_VOTE_GRANTED, to=sender, asked=message.term)
        state.out.send_after(sender, PreVoteReply(message.term, granted=True))
        return
    elif state.role is Role.FOLLOWER and sender in state.membership.everyone:
        state.note(NoteCode.PRE_VOTE_PARKED, of=sender, asked=message.term)
        campaigns.park(state, sender, message)
        return
    else:
        refusal = NoteCode.PRE_VOTE_REFUSED_STICKY
    _refuse_pre_vote(state, sender, message, refusal)


def _refuse_pre_vote(state: RaftState, sender: NodeId, message: PreVote, refusal: NoteCode) -> None:
    state.note(refusal, to=sender, asked=message.term)
    state.out.send_after(sender, PreVoteReply(state.term, granted=False))


def answer_parked(state: RaftState) -> None:
    """Answer the pre-votes that waited long enough."""
    for sender, request in campaigns.take_overdue(state):
        if state.hears_leader():
            _refuse_pre_vote(state, sender, request, NoteCode.PRE_VOTE_REFUSED_STICKY)
        else:
            on_pre_vote(state, sender, request)


def on_pre_vote_reply(state: RaftState, sender: NodeId, message: PreVoteReply) -> None:
    if state.role is Role.PRE_CANDIDATE and message.granted and message.term == state.term + 1:
        state.votes[sender] = True
        _tally_pre_votes(state)


def _tally_pre_votes(state: RaftState) -> None:
    if vote_result(state.membership, state.votes) is VoteResult.WON:
        state.note(NoteCode.PRE_VOTE_WON, votes=len(state.votes))
        campaign(state, handed_over=False)


def campaign(state: RaftState, *, handed_over: bool) -> None:
    """Raise the term, vote for itself and ask the others for their votes."""
    state.become_candidate()
    campaigns.set_timer(state, max(campaigns.HINT_VOTE_WAIT_MIN_NS, 10 * state.round_trip_ns))
    request = Vote(state.term, state.log.last_index, state.log.last_term, handed_over)
    for peer in state.peers():
        state.out.send_after(peer, request)  # leaves once the new term and this node's own vote are durable


def on_timeout_now(state: RaftState) -> None:
    """The leader of this term asks this voter to take over. The followers will vote although they hear the leader."""
    if state.role is not Role.LEADER and state.electable:
        state.note(NoteCode.CAMPAIGN_HANDED_OVER, last=state.log.last_index)
        campaign(state, handed_over=True)


def on_vote(state: RaftState, sender: NodeId, message: Vote) -> None:
    """Grant the vote or refuse it. `replica.py` has compared the terms already, so the request is of this voter's term.

    A voter votes once in a term, so two candidates cannot both get a majority. And it votes only for a candidate whose log is
    at least as up to date as its own. Example: entry 5 is committed, so b and c of {a b c} have it. If a, which lacks it,
    asks for votes, both refuse. So each leader has all committed entries.

    The answer leaves only when the vote is durable. Otherwise a voter could restart and vote again in the same term. A
    learner votes, too: it may have become a voter without knowing it yet.
    """
    if state.vote not in (None, sender):
        refusal = NoteCode.VOTE_REFUSED_TAKEN
    elif not state.up_to_date(message.last_index, message.last_term):
        refusal = NoteCode.VOTE_REFUSED_LOG
    else:
        state.vote = sender
        state.reset_election_timer()
        state.note(NoteCode.VOTE_GRANTED, to=sender)
        state.out.send_after(sender, VoteReply(state.term, granted=True))
        return
    state.note(refusal, to=sender, voted=state.vote)
    state.out.send_after(sender, VoteReply(state.term, granted=False))


def on_vote_reply(state: RaftState, sender: NodeId, message: VoteReply) -> None:
    if message.granted:
        slow_disks.on_vote_received(state)
    if state.role is Role.CANDIDATE:
        state.votes[sender] = message.granted
        tally_votes(state)


def tally_votes(state: RaftState) -> None:
    match vote_result(state.membership, state.votes):
        # Grants of the others may arrive before this node's own vote is durable. It must not lead before: after a restart it
        # could vote for another candidate in this term.
        case VoteResult.WON if state.me in state.votes:
            state.become_leader()
            replication.on_heartbeat_timeout(state)
        case VoteResult.LOST:
            state.become_follower(state.term, NoteCode.VOTE_LOST)
        case _:
            pass
