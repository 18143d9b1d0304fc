"""The rules that keep ZAB safe, one story each. Most were broken once in a real implementation; its report is named there."""

from collections.abc import Sequence

from incumbent.consensus.api import (
    DeadlinePassed,
    LogEntry,
    MembershipChange,
    MembershipProposed,
    Received,
    ReplicaLimits,
    ReplicaRefused,
    ReplicaRefusedReason,
    Role,
)
from incumbent.consensus.leader_log.messages import TimeoutNow
from incumbent.consensus.zab.messages import (
    Ack,
    AckEpoch,
    Commit,
    EpochRefused,
    Mismatch,
    NewEpoch,
    NewLeader,
    Notification,
    Propose,
)
from incumbent.ids import Index, NodeId, RequestId, Term
from tests.consensus.script import Script, Wire, ids

A, B, C = (NodeId(name) for name in "abc")
PIECES = ReplicaLimits(append_entries_max=2, in_flight_appends_max=1)


def zab(names: str = "abc", *, limits: ReplicaLimits = PIECES, **logs: Sequence[int]) -> Script:
    return Script(names, logs=logs, limits=limits, protocol="zab")


def led(**logs: Sequence[int]) -> Script:
    """Three voters at rest; a leads."""
    story = zab(**logs)
    story.elect("a")
    story.beat("a")
    return story


def said(wires: Sequence[Wire]) -> list[object]:
    return [wire.message for wire in wires]


def propose(
    story: Script, name: str, *entries: tuple[int, int], previous: tuple[int, int] = (0, 0)
) -> Propose:
    """What the leader of `name` would send to it: entries by (index, epoch)."""
    state = story[name].state
    added = tuple(LogEntry(Index(index), Term(epoch), b"%d/%d" % (index, epoch)) for index, epoch in entries)
    return Propose(state.term, state.session, Index(previous[0]), Term(previous[1]), Index(0), 1, added)


# --- discovery -------------------------------------------------------------------------------------------------------


def test_a_voter_accepts_an_epoch_from_one_leader_only() -> None:
    """Also after a restart. Otherwise two leaders could have a quorum for the same epoch."""
    story = zab()
    story.do("b", Received(A, NewEpoch(Term(5))))
    assert [type(m) for m in said(story.take(sender="b", to="a"))] == [AckEpoch]
    for _ in range(2):
        story.do("b", Received(C, NewEpoch(Term(5))))
        assert said(story.take(sender="b", to="c")) == [EpochRefused(Term(5), Term(5))]
        story.start("b")
    story.do("b", Received(A, NewEpoch(Term(5))))
    assert [type(m) for m in said(story.take(sender="b", to="a"))] == [AckEpoch]


def test_a_voter_that_chose_the_loser_of_an_epoch_joins_its_leader() -> None:
    story = zab()
    story.do("b", Received(A, NewEpoch(Term(5))))
    story.do("b", Received(C, NewEpoch(Term(5), established=True)))
    assert [type(m) for m in said(story.take(sender="b", to="c"))] == [AckEpoch]
    assert story["b"].state.leader == C


def test_an_epoch_is_durable_before_anybody_hears_of_it() -> None:
    story = zab()
    story.campaign("a")
    story.deliver(story.take(kind=Notification))
    (answer, *_) = story.take(to="a")
    story.step("a", Received(answer.sender, answer.message))
    story.ready("a")
    assert story.take(kind=NewEpoch) == []
    story.persist("a")
    assert len(story.take(kind=NewEpoch)) == 2


def test_below_the_accepted_epoch_nothing_is_acknowledged() -> None:
    """Neither what comes later, nor what was already on its way to the disk: the new leader may delete it."""
    story = led()
    story.propose("a")
    (late,) = story.take(to="b", kind=Propose)
    story.step("b", Received(A, late.message))
    story.step("b", Received(C, NewEpoch(Term(9), handed_over=True)))
    story.flush("b")
    assert [type(m) for m in said(story.take(sender="b"))] == [AckEpoch]
    story.do("b", Received(A, late.message))
    assert said(story.take(sender="b")) == [EpochRefused(Term(1), Term(9))]


def test_a_candidate_does_not_count_a_voter_with_a_newer_history() -> None:
    """Entry 3 is on b and c, so it is committed. a, which lacks it, cannot lead, although both accept its epoch."""
    story = zab(a=(1, 1), b=(1, 1, 1), c=(1, 1, 1))
    story.do("a", Received(B, TimeoutNow(Term(1))))  # a campaign that asks nobody before
    story.deliver(story.take(kind=NewEpoch))
    story.deliver(story.take(kind=AckEpoch))
    assert story.role("a") is Role.FOLLOWER
    assert story["b"].state.term == 2
    story.elect("b")
    assert story["a"].log == story["b"].log == [1, 1, 1, 3]


def test_a_leader_that_hears_of_a_higher_epoch_leads_a_new_one_at_once() -> None:
    """b accepted epoch 7 from a candidate that died. It can follow a again only in a higher one. The others need not notice."""
    story = led()
    story.do("b", Received(C, NewEpoch(Term(7), handed_over=True)))
    story.take(sender="b")
    story.beat("a")
    story.do("a", DeadlinePassed())
    story.settle()
    assert story.leaders() == ["a"]
    assert {story[name].term for name in "abc"} == {8}


# --- synchronisation -------------------------------------------------------------------------------------------------


def test_the_epoch_is_current_only_with_its_whole_history() -> None:
    """c crashes between the pieces of its history: the old epoch stands (github.com/apache/zookeeper/pull/2028)."""
    story = zab(a=(1, 1, 2, 2, 2), b=(1, 1, 2, 2, 2))
    story.elect("a", alive="ab")
    story.beat("a", alive="ab")
    story.wires = []
    for _ in range(2):
        story.wait(50_000_000)
        story.do("a", DeadlinePassed())
        story.deliver(story.take(to="c"))
        story.deliver(story.take(sender="c"))
    story.deliver(story.take(to="c", kind=Propose))
    assert story["c"].log in ([1, 1], [1, 1, 2, 2])
    story.start("c")
    assert (story["c"].state.term, story["c"].state.current_epoch) == (3, 0)
    story.live(5)
    assert story["c"].log == [1, 1, 2, 2, 2, 3]
    assert story["c"].state.current_epoch == 3


def test_a_voter_that_received_half_a_history_tells_the_next_leader_so() -> None:
    """Its process lives on, and what it reports is on its disk (github.com/apache/zookeeper/pull/2154 and 2459)."""
    story = zab(a=(1, 1, 2, 2, 2))
    story.do("c", Received(A, NewEpoch(Term(3), established=True)))
    story.do("c", Received(A, propose(story, "c", (1, 1), (2, 1), (3, 2))))
    story.wires = []
    story.step("c", Received(A, propose(story, "c", (4, 2), previous=(3, 2))))
    story.do("c", Received(B, NewEpoch(Term(4), established=True)))
    (answer,) = said(story.take(sender="c"))
    assert isinstance(answer, AckEpoch)
    assert (answer.current_epoch, answer.last_epoch, answer.last_index) == (0, 2, 4)
    assert story["c"].disk.last_index == 4


def test_newleader_is_acknowledged_once_epoch_and_history_are_durable() -> None:
    """In one record (github.com/apache/zookeeper/pull/1993 and 2111)."""
    story = zab()
    story.campaign("a")
    while not (first := story.take(to="b", kind=NewLeader)):
        story.deliver(story.take())
    story.step("b", Received(A, first[0].message))
    ready = story.ready("b")
    assert ready is not None
    assert ready.record is not None
    assert ready.record.hard_state is not None
    assert [entry.term for entry in ready.record.entries] == [1]
    assert story.take(sender="b", kind=Ack) == []
    story.persist("b")
    assert [wire.message.index for wire in story.take(sender="b", kind=Ack)] == [1]


def test_a_proposal_that_overtakes_newleader_is_not_acknowledged_and_applied_once() -> None:
    """github.com/apache/zookeeper/pull/2152"""
    story = zab(limits=ReplicaLimits())
    story.campaign("a")
    while not (first := story.take(to="b", kind=NewLeader)):
        story.deliver(story.take())
    story.do("b", Received(A, propose(story, "b", (2, 1), previous=(1, 1))))
    assert [type(m) for m in said(story.take(sender="b"))] == [Mismatch]
    story.do("b", Received(A, Commit(Term(1), story["b"].state.session, Index(2))))
    assert story["b"].committed == []
    story.deliver(first)
    story.settle()
    story.propose("a", b"x")
    story.settle()
    story.beat("a")
    assert [entry.data for entry in story["b"].committed] == [None, b"x"]


def test_a_hole_is_neither_acknowledged_nor_passed_on() -> None:
    """github.com/apache/zookeeper/pull/2266 and github.com/oxia-db/oxia/pull/1239"""
    story = led()
    story.do("b", Received(A, propose(story, "b", (9, 1), previous=(8, 1))))
    (answer,) = said(story.take(sender="b"))
    assert isinstance(answer, Mismatch)
    assert answer.index == 1
    assert story["b"].log == [1]


def test_a_former_leader_loses_its_tail_and_nothing_else() -> None:
    """github.com/apache/zookeeper/pull/453"""
    story = led()
    story.propose("a", b"kept")
    story.settle()
    for _ in range(3):
        story.propose("a", b"lost")
    story.wires = []
    story.elect("b", alive="bc")
    story.live(10)
    assert story["a"].log == story["b"].log == [1, 1, 2]
    assert [entry.term for entry in story["a"].disk.cut] == [1, 1, 1]
    assert [entry.data for entry in story["a"].committed] == [None, b"kept", None]


def test_a_late_copy_of_proposals_shortens_nothing() -> None:
    """Not even what is not known to be committed: this voter has acknowledged it."""
    story = led()
    for _ in range(3):
        story.propose("a")
    late = story.take(to="b", kind=Propose)
    for _ in range(2):
        story.deliver(late)
        story.do("b", Received(A, propose(story, "b", (3, 1), (4, 1), previous=(2, 1))))
    story.deliver(late)
    assert story["b"].state.commit == 1
    assert story["b"].log == [1, 1, 1, 1]
    assert story["b"].disk.cut == []


def test_a_follower_commits_only_what_is_known_to_agree_with_the_leader() -> None:
    """b has another entry 2 than the leader of epoch 3, and a commit comes before the entries do."""
    story = zab(a=(1, 2), b=(1, 1), c=(1, 2))
    story.elect("a", alive="ac")
    story.do("b", Received(A, NewEpoch(Term(3), established=True)))
    story.do("b", Received(A, Commit(Term(3), story["b"].state.session, Index(2))))
    assert story["b"].state.commit == 0
    story.live(3)
    assert [entry.term for entry in story["b"].committed] == [1, 2, 3]


def test_entries_of_an_older_epoch_count_only_with_newleader() -> None:
    """The history is committed when a quorum has the first entry of the epoch, not when a quorum has the history."""
    story = zab(a=(1, 1), b=(1, 1), c=(1, 1))
    story.campaign("a")
    while not story.take(kind=NewLeader):
        story.deliver(story.take())
    assert story.role("a") is Role.LEADER
    story.do(
        "a", Received(B, Ack(story["a"].state.term, story["a"].state.progress[B].session, Index(2), Term(1)))
    )
    assert story["a"].state.commit == 0


# --- sessions --------------------------------------------------------------------------------------------------------


def test_after_a_restart_a_follower_counts_with_what_is_durable() -> None:
    """The leader hears of the restart, and answers of the process before it count no more (github.com/apache/zookeeper/pull/2154)."""
    story = led()
    story.propose("a")
    story.deliver(story.take(to="b"))
    old = story.take(sender="b", kind=Ack)
    story.start("b")
    session = story["a"].state.progress[B].session
    story.beat("a")
    assert story["a"].state.progress[B].session == story["b"].state.session != session
    story["a"].state.progress[B].match = Index(0)
    story.deliver(old)
    assert story["a"].state.progress[B].match == 0


def test_a_restarted_follower_ignores_what_was_sent_to_its_former_process() -> None:
    story = led()
    story.propose("a")
    late = story.take(to="b", kind=Propose)
    story.start("b")
    story.deliver(late)
    assert story["b"].log == [1]
    assert story.take(sender="b") == []


# --- membership, transfer, hints -------------------------------------------------------------------------------------


def joint() -> Script:
    """a, b and c are to become c, d and e. The leader a has proposed that, and nobody has received it yet."""
    story = led()
    for name in "de":
        story.join(name)
    story.change("a", "abc", "de")
    story.live(10)
    story.change("a", "cde")
    return story


def test_a_joint_membership_that_a_new_leader_finds_is_committed_by_both_halves_and_left() -> None:
    """github.com/camunda/camunda/issues/60086"""
    story = joint()
    story.deliver(story.take(to="c"))
    assert story["c"].membership.joint
    story.wires = []
    story.do("c", Received(A, TimeoutNow(story["c"].state.term)))
    story.settle("cde")
    assert story.role("c") is not Role.LEADER  # no majority of a, b and c
    story.wait(1_000_000_000)
    story.elect("c", alive="bcde")
    story.live(10, alive="bcde")
    assert story["c"].membership.voters == ids("cde")
    assert not story["c"].membership.joint


def test_the_new_half_alone_commits_nothing() -> None:
    story = joint()
    before = story["a"].state.commit
    story.settle("ade")
    assert story["a"].state.progress[NodeId("d")].match == story["a"].state.log.last_index
    assert story["a"].state.commit == before


def test_leadership_is_handed_to_a_voter_that_has_everything() -> None:
    story = led()
    story.propose("a")
    request = story.transfer("a", "c")
    story.settle()
    story.beat("c")
    assert story.leaders() == ["c"]
    assert story["a"].transferred == [request]


def test_a_closed_connection_brings_the_next_leader_without_a_timeout() -> None:
    story = led()
    story.beat("a")
    before = story.now_ns
    for name in "bc":
        story.hint(name, "a")
    first = min("bc", key=lambda name: story[name].state.rank)
    story.ring(first)
    story.settle("bc")
    assert story.role(first) is Role.LEADER
    assert story.now_ns == before


def test_witnesses_are_refused_by_name() -> None:
    story = led()
    story.join("d")
    story.step("a", MembershipProposed(RequestId(77), MembershipChange(ids("abcd"), witnesses=ids("d"))))
    ready = story.ready("a")
    assert ready is not None
    assert ready.refused == [ReplicaRefused(RequestId(77), ReplicaRefusedReason.UNSUPPORTED)]
