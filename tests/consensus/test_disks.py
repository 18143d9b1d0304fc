"""A leader whose disk does not respond steps down (P56), unless the others' disks are as slow."""

import pytest

from incumbent.consensus.api import DeadlinePassed, Proposed, Received, Role, TransferRequested
from incumbent.consensus.leader_log.messages import TimeoutNow
from incumbent.consensus.leader_log.notes import NoteCode
from incumbent.consensus.leader_log.state import SLOW_WRITES_MAX_NS
from incumbent.consensus.raft.messages import AppendReply, HeartbeatReply
from incumbent.ids import Index, NodeId, RequestId, Term
from tests.consensus.script import TIMING, Script

INTERVALS = TIMING.election_timeout_min_ns // TIMING.heartbeat_ns
"""Heartbeat intervals in one minimum election timeout."""


def led() -> Script:
    story = Script()
    story.elect("a")
    story.beat("a")
    return story


def stalled(story: Script, intervals: int, writing: str = "bc") -> None:
    """Time passes for a leader whose disk doesn't respond. All followers respond, and those in `writing` store its entries."""
    for _ in range(intervals):
        story.wait(TIMING.heartbeat_ns)
        for peer in "bc":
            story.step("a", Received(NodeId(peer), HeartbeatReply(Term(1), 0)))
        story.step("a", DeadlinePassed())
        store_on_followers(story, writing)


def store_on_followers(story: Script, writing: str) -> None:
    last = story["a"].state.log.last_index
    if story.role("a") is Role.LEADER:
        for peer in writing:
            story.step("a", Received(NodeId(peer), AppendReply(Term(1), True, last, 0)))


def test_a_leader_whose_disk_stalls_steps_down_while_heartbeats_flow() -> None:
    """P56: after an election timeout, though a quorum answers all the time."""
    story = led()
    story.step("a", Proposed(RequestId(1), b"x"))
    assert story.ready("a") is not None
    stalled(story, INTERVALS - 1)
    assert story.role("a") is Role.LEADER
    stalled(story, 1)
    assert story.role("a") is Role.FOLLOWER
    story.persist("a")
    story.advance("a")
    story.flush("a")
    assert story["a"].noted(NoteCode.DISK_STALLED) == 1


@pytest.mark.parametrize("writing", ["", "b"])
def test_a_stalled_leader_without_a_faster_majority_stays_until_the_limit(writing: str) -> None:
    """P56: no other leader could commit sooner. In the end it steps down, because it may be wrong about that."""
    story = led()
    story.step("a", Proposed(RequestId(1), b"x"))
    assert story.ready("a") is not None
    stalled(story, SLOW_WRITES_MAX_NS // TIMING.heartbeat_ns - 1, writing)
    assert story.role("a") is Role.LEADER
    assert story["a"].state.log.last_index == 3, "one comparison at a time"
    stalled(story, 1, writing)
    assert story.role("a") is Role.FOLLOWER


def test_a_stalled_leader_steps_down_for_a_fast_voter_and_a_witness() -> None:
    """P56: the witness isn't sent what the leader's disk holds up."""
    story = Script(witnesses="c")
    story.elect("a")
    story.beat("a")
    story.step("a", Proposed(RequestId(1), b"x"))
    assert story.ready("a") is not None
    stalled(story, INTERVALS, "b")
    assert story.role("a") is Role.FOLLOWER


def test_a_stalled_leader_adds_no_entry_during_a_transfer() -> None:
    """The target would lack that entry, and lose the election."""
    story = led()
    story.step("a", Proposed(RequestId(1), b"x"))
    assert story.ready("a") is not None
    story.step("a", TransferRequested(RequestId(2), NodeId("b")))
    stalled(story, INTERVALS - 1)
    assert story["a"].state.log.last_index == 2


def test_a_large_write_takes_longer_and_is_no_stall() -> None:
    """P56: otherwise a client could depose each leader with one large value."""
    story = led()
    story.step("a", Proposed(RequestId(1), bytes(4_000_000)))
    assert story.ready("a") is not None
    stalled(story, INTERVALS + 7)
    assert story.role("a") is Role.LEADER
    stalled(story, 1)
    assert story.role("a") is Role.FOLLOWER, "it is bounded, too"


def test_an_idle_leader_asks_its_disk_whether_it_lives() -> None:
    """P56: nothing is proposed, so nothing else would tell. Once per election timeout, not at every heartbeat."""
    story = led()
    writes = 0
    for _ in range(3 * INTERVALS):
        story.wait(TIMING.heartbeat_ns)
        story.step("a", DeadlinePassed())
        ready = story.ready("a")
        assert ready is not None
        writes += ready.record is not None
        story.persist("a")
        story.advance("a")
        story.settle()
    assert 2 <= writes <= 3


def test_an_idle_leader_whose_disk_stalls_steps_down() -> None:
    """P56: within two election timeouts of the stall."""
    story = led()
    for _ in range(2 * INTERVALS):
        story.wait(TIMING.heartbeat_ns)
        for peer in "bc":
            story.step("a", Received(NodeId(peer), HeartbeatReply(Term(1), 0)))
        story.step("a", DeadlinePassed())
        store_on_followers(story, "bc")
        if story["a"].outstanding is None:
            ready = story.ready("a")
            if ready is not None and ready.record is None:
                story.persist("a")
                story.advance("a")
    assert story.role("a") is Role.FOLLOWER


def test_a_write_that_is_done_in_time_is_no_stall() -> None:
    story = led()
    for _ in range(3):
        story.step("a", Proposed(RequestId(1), b"x"))
        assert story.ready("a") is not None
        stalled(story, INTERVALS - 1)
        story.persist("a")
        story.advance("a")
        story.do("a", Received(NodeId("b"), AppendReply(Term(1), True, Index(1), 1)))
    assert story.role("a") is Role.LEADER


def test_who_waits_for_its_disk_does_not_campaign() -> None:
    """P56: it could not even vote for itself."""
    story = led()
    story.wires.clear()
    story.step("b", Received(NodeId("a"), HeartbeatReply(Term(2), 0)))  # a new term, to be written
    assert story.ready("b") is not None
    story.wait(2 * TIMING.election_timeout_max_ns)
    story.step("b", DeadlinePassed())
    assert story.role("b") is Role.FOLLOWER
    assert story.take(sender="b") == []


@pytest.mark.parametrize("protocol", ["raft", "paxos", "zab"])
def test_a_voter_that_becomes_a_candidate_withdraws_its_unwritten_acknowledgements(protocol: str) -> None:
    """P51: the leader of the new term could replace those entries in the record that the acknowledgement waits for."""
    story = Script(protocol=protocol)
    story.elect("a")
    story.propose("a")
    for wire in story.take(to="b"):
        story.step("b", Received(wire.sender, wire.message))
    story.wires.clear()
    story.step("b", Received(NodeId("a"), TimeoutNow(story["b"].state.term)))
    story.flush("b")
    assert {type(wire.message) for wire in story.take(sender="b")} == {story["b"].state.request_type}


def test_a_leader_on_a_slow_disk_applies_what_it_has_written_before_its_next_write() -> None:
    story = led()
    story.step("a", Proposed(RequestId(1), b"written"))
    assert story.ready("a") is not None
    story.wait(TIMING.election_timeout_min_ns // 2)
    story.step("a", Proposed(RequestId(2), b"unwritten"))
    store_on_followers(story, "bc")
    story.persist("a")
    story.advance("a")
    first = story.ready("a")
    assert first.record is None
    assert [entry.data for entry in first.committed] == [b"written"]
    story.advance("a")
    second = story.ready("a")
    assert [entry.data for entry in second.record.entries] == [b"unwritten"]


def after_a_slow_comparison(intervals: int) -> Script:
    """The leader's write is outstanding, and the others have just needed as long for theirs."""
    story = led()
    story.step("a", Proposed(RequestId(1), b"x"))
    assert story.ready("a") is not None
    stalled(story, intervals, "")
    store_on_followers(story, "bc")
    return story


def test_a_leader_steps_down_only_after_several_quick_writes_of_slow_voters() -> None:
    story = after_a_slow_comparison(20)
    stalled(story, 2)
    assert story.role("a") is Role.LEADER
    stalled(story, 2)
    assert story.role("a") is Role.FOLLOWER


def test_a_leader_forgets_the_slow_disks_once_its_own_has_recovered() -> None:
    """P56"""
    story = after_a_slow_comparison(100)
    story.persist("a")
    story.advance("a")
    story.flush("a")
    story.step("a", Proposed(RequestId(2), b"y"))
    assert story.ready("a") is not None
    stalled(story, INTERVALS)
    assert story.role("a") is Role.FOLLOWER


def test_a_candidate_that_is_storing_its_term_does_not_begin_another_campaign() -> None:
    """After a hint, its timeout is shorter than a slow write."""
    story = led()
    story.hint("b", "a")
    story.hint("c", "a")
    story.ring("b")
    story.deliver(story.take(to="c"))
    (grant,) = story.take(sender="c", to="b")
    story.step("b", Received(grant.sender, grant.message))
    assert story.ready("b").record is not None
    story.wait(story["b"].raft.deadline_ns - story.now_ns)
    story.step("b", DeadlinePassed())
    assert story.role("b") is Role.CANDIDATE


@pytest.mark.parametrize("protocol", ["raft", "paxos", "zab"])
def test_a_round_trip_that_included_a_slow_write_does_not_delay_campaigns_after_a_hint(protocol: str) -> None:
    story = Script(protocol=protocol)
    story.elect("a")
    story.beat("a")
    for name in "bc":
        story[name].state.round_trip_ns = 2_000_000_000
        story.hint(name, "a")
    for name in "bbcc":
        assert story[name].raft.deadline_ns - story.now_ns <= 2 * TIMING.election_timeout_min_ns
        story.ring(name)
