"""A leader that falls silent: no connection closes, so only time tells. Its followers campaign in the order of their ranks."""

from dataclasses import replace

import pytest

from incumbent.consensus.api import Role
from incumbent.consensus.protocols import PROTOCOLS
from tests.consensus.script import MS, TIMING, Script

LOW_NS = TIMING.election_timeout_min_ns
SPAN_NS = TIMING.election_timeout_max_ns - LOW_NS


def wait_ns(rank: int, followers: int) -> int:
    """The first follower waits for the mean of the first of random timeouts."""
    return LOW_NS + int(SPAN_NS * (1 - followers / (followers + 1) * 0.5**rank))


def led(protocol: str = "raft", names: str = "abcde") -> Script:
    story = Script(names, protocol=protocol, timing=replace(TIMING, ranked=True))
    story.elect("a")
    for _ in range(2):  # the first heartbeat tells the ranks, the second one is heard by ranked followers
        story.beat("a")
    return story


@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_the_followers_of_a_silent_leader_campaign_in_their_order(protocol: str) -> None:
    story = led(protocol)
    silent_ns = story.now_ns
    first, *others = sorted("bcde", key=lambda name: story[name].raft.deadline_ns)
    waits = [story[name].raft.deadline_ns - silent_ns for name in (first, *others)]
    assert waits == [wait_ns(rank, 4) for rank in range(4)]
    story.ring(first)
    story.settle("bcde")
    assert story.role(first) is Role.LEADER
    assert story.now_ns - silent_ns == wait_ns(0, 4)


@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_a_follower_that_heard_the_leader_last_grants_when_its_own_minimum_has_passed(protocol: str) -> None:
    """It supports nobody before that, and a refusal would cost the first follower another timeout."""
    story = led(protocol, "abc")
    first, other = sorted("bc", key=lambda name: story[name].raft.deadline_ns)
    story.wait(10 * MS)
    for _ in range(2):
        story.beat("a", f"a{other}")  # the last heartbeats to the first follower are lost
    heard_ns = story.now_ns
    story.ring(first)
    story.settle("bc")
    assert story.role(first) is Role.PRE_CANDIDATE
    story.ring(other)
    story.settle("bc")
    assert story.role(first) is Role.LEADER
    assert story.now_ns - heard_ns == LOW_NS


@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_a_follower_that_does_not_answer_is_not_the_first(protocol: str) -> None:
    """Its log may be as long as the others', while nothing is written."""
    story = led(protocol)
    dead = min("bcde", key=lambda name: story[name].raft.deadline_ns)
    alive = "abcde".replace(dead, "")
    for _ in range(2 + LOW_NS // TIMING.heartbeat_ns):
        story.beat("a", alive)
    assert min(story[name].raft.deadline_ns for name in alive[1:]) == story.now_ns + wait_ns(0, 4)
