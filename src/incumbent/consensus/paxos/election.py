"""When a voter wants to lead: it asks first, and only then draws a ballot. PURE.

A new ballot deposes the leader, so nobody draws one in vain. The ask round changes nothing; a voter answers no while it hears a
leader. Timeouts, hints of the leader's death and the order of campaigns are as in Raft. One thing differs: a voter may lead
whatever it lacks, because it learns that from the promises. So a voter that alone reaches all others can lead them.
"""

from incumbent.consensus.api import Membership, ReceivedBytes, Role
from incumbent.consensus.leader_log import campaigns, slow_disks, snapshots
from incumbent.consensus.leader_log.messages import decode_membership, encode_membership
from incumbent.consensus.leader_log.notes import NoteCode
from incumbent.consensus.leader_log.progress import Mode, Progress
from incumbent.consensus.leader_log.state import MembershipAt
from incumbent.consensus.paxos.messages import Ask, AskReply, Prepare
from incumbent.consensus.paxos.notes import PaxosNote
from incumbent.consensus.paxos.state import PaxosState
from incumbent.consensus.paxos.values import read_tag
from incumbent.consensus.quorum import VoteResult, vote_result
from incumbent.ids import Index, NodeId


def on_election_timeout(state: PaxosState) -> None:
    """No leader was heard for an election timeout: ask whether a quorum would promise a ballot."""
    if not campaigns.begin(state):
        return
    state.asked_ns, state.asked, state.newest = state.now_ns, {state.me}, state.configured[-1]
    _ask_all(state)
    _tally_answers(state)


def _ask_all(state: PaxosState) -> None:
    """Ask every voter that was not asked yet."""
    for membership in _memberships(state):
        for peer in sorted(membership.voting - state.asked):
            state.asked.add(peer)
            state.out.send_now(peer, Ask(state.asked_ns, Index(state.commit + 1)))


def _memberships(state: PaxosState) -> list[Membership]:
    """Those of which a quorum must agree, as far as this voter can tell before anybody has promised anything."""
    # `newest` covers everything that is chosen, so only what was accepted behind it can hold others.
    undecided = state.log.from_slot(Index(max(state.newest.index, state.commit) + 1))
    tags = [read_tag(value.tag).membership for value in undecided]
    return [state.newest.membership, *(decode_membership(tag) for tag in tags if tag)]


def on_ask(state: PaxosState, sender: NodeId, message: Ask) -> None:
    """Say whether this voter would promise a ballot. Non-members get a response too: the sender may be a voter without this one knowing."""
    if slow_disks.ignores_pre_vote(state, sender):
        return
    if message.first < state.log.first_index:
        state.note(PaxosNote.ASK_REFUSED_BEHIND, to=sender, first=message.first)
        _help_to_catch_up(state, sender)
        answer = False
    elif not state.hears_leader():
        state.note(PaxosNote.ASK_GRANTED, to=sender)
        answer = True
    elif state.role is Role.FOLLOWER and sender in state.membership.everyone:
        state.note(PaxosNote.ASK_PARKED, of=sender)
        campaigns.park(state, sender, message)
        return
    else:
        state.note(PaxosNote.ASK_REFUSED_STICKY, to=sender)
        answer = False
    _answer(state, sender, message, granted=answer)


def _answer(state: PaxosState, sender: NodeId, message: Ask, *, granted: bool) -> None:
    at, membership = next(c for c in reversed(state.configured) if c.index <= state.commit)
    reply = AskReply(message.round, granted, state.term, at, encode_membership(membership))
    state.out.send_after(sender, reply)


def answer_parked(state: PaxosState) -> None:
    """Answer the pre-votes that waited long enough."""
    for sender, request in campaigns.take_overdue(state):
        if state.hears_leader():
            state.note(PaxosNote.ASK_REFUSED_STICKY, to=sender)
            _answer(state, sender, request, granted=False)
        else:
            on_ask(state, sender, request)


def on_leader_lost(state: PaxosState, peer: NodeId) -> None:
    """The connection from the leader's process closed. Nobody's promise changes, so a false hint costs only messages."""
    for sender, parked in campaigns.on_leader_lost(state, peer).items():
        on_ask(state, sender, parked.request)


def _help_to_catch_up(state: PaxosState, asker: NodeId) -> None:
    """Send the snapshot, because it has replaced values that the asker lacks. Any voter does that, since no leader may exist."""
    if state.hears_leader() or state.snapshot is None or isinstance(state.snapshot.state, ReceivedBytes):
        return  # the leader sends it; or this voter's own snapshot is not stored yet
    progress = state.progress.setdefault(asker, Progress(Index(1), state.now_ns))
    if progress.mode is Mode.SNAPSHOT and progress.waiting:
        progress.questions = 1
        snapshots.ask_for_offset(state, asker, progress)
    else:
        snapshots.send_piece(state, asker, progress)


def on_ask_reply(state: PaxosState, sender: NodeId, message: AskReply) -> None:
    state.highest = max(state.highest, message.promised)
    if state.role is not Role.PRE_CANDIDATE or message.round != state.asked_ns:
        return
    state.votes[sender] = message.granted
    if message.at > state.newest.index:
        # This voter missed a change. If the change left it out, it must not try: the old voters may still grant everything.
        state.newest = MembershipAt(message.at, decode_membership(message.membership))
        if state.me not in state.newest.membership.voting:
            state.note(PaxosNote.LEFT_OUT, at=message.at)
            state.end_campaign()
            return
        _ask_all(state)
    _tally_answers(state)


def _tally_answers(state: PaxosState) -> None:
    if all(vote_result(each, state.votes) is VoteResult.WON for each in _memberships(state)):
        state.note(PaxosNote.ASK_WON, votes=len(state.votes))
        campaign(state, handed_over=False)


def campaign(state: PaxosState, *, handed_over: bool) -> None:
    """Draw a ballot, promise it to itself, and ask the others for their promises."""
    memberships = _memberships(state) if state.role is Role.PRE_CANDIDATE else [state.membership]
    state.become_candidate()
    state.handed_over = handed_over
    campaigns.set_timer(state, max(campaigns.HINT_VOTE_WAIT_MIN_NS, 10 * state.round_trip_ns))
    for membership in memberships:
        prepare(state, membership)


def prepare(state: PaxosState, membership: Membership) -> None:
    """Ask the voters of `membership` that were not asked yet."""
    for peer in sorted(membership.voting - state.asked - {state.me}):
        state.asked.add(peer)
        # Leaves once the own promise is durable. Otherwise this node could restart, draw the same ballot again, and propose
        # other values with it.
        state.out.send_after(peer, Prepare(state.term, state.first_asked, state.handed_over))


def on_timeout_now(state: PaxosState) -> None:
    """The leader asks this voter to take over. The others will promise although they hear the leader."""
    if state.role is not Role.LEADER and state.electable:
        state.note(NoteCode.CAMPAIGN_HANDED_OVER, last=state.log.last_index)
        campaign(state, handed_over=True)
