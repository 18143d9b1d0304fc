"""Every note is emitted by some story, and has its meaning in one line."""

import zlib
from collections.abc import Callable

import pytest

from incumbent.consensus.api import (
    DeadlinePassed,
    Membership,
    PeerLost,
    Proposed,
    Received,
    ReplicaLimits,
    Timing,
)
from incumbent.consensus.leader_log.notes import NoteCode
from incumbent.consensus.raft.messages import (
    Append,
    AppendReply,
    Heartbeat,
    HeartbeatReply,
    InstallSnapshot,
    PreVote,
    PreVoteReply,
    Vote,
    VoteReply,
)
from incumbent.ids import Index, NodeId, RequestId, Term
from tests.consensus.script import TIMING, Script, entries, ids

B, C = NodeId("b"), NodeId("c")


def elected() -> Script:
    story = Script()
    story.elect("a")
    return story


def candidate() -> Script:
    """`a` asks for votes in term 1."""
    story = Script()
    story.campaign("a")
    story.do("a", Received(B, PreVoteReply(Term(1), granted=True)))
    return story


def tell(story: Script, *messages: object, to: str = "a") -> Script:
    for message in messages:
        story.do(to, Received(B if to != "b" else C, message))
    return story


def hinted() -> Script:
    story = elected()
    story.do("b", PeerLost(NodeId("a")))
    story.ring("b")
    return story


def doubted() -> Script:
    story = elected()
    story.do("b", PeerLost(NodeId("a")))
    story.do("b", Received(NodeId("a"), Heartbeat(Term(1), Index(0), 0)))
    return story


def overtaken() -> Script:
    story = elected()
    story.step("a", Proposed(RequestId(1), b"x"))
    story.ready("a")
    story.step("a", Received(B, Append(Term(2), Index(1), Term(1), tuple(entries((2,), 2)), Index(1), 1)))
    story.persist("a")
    story.advance("a")
    story.flush("a")
    return story


def old_entry_on_a_quorum() -> Script:
    story = Script(logs={"a": (1,), "b": (1,), "c": (1,)})
    story.campaign("a")
    for kind in (PreVote, PreVoteReply, Vote, VoteReply):
        story.deliver(story.take(kind=kind))
    return tell(story, AppendReply(Term(2), True, Index(1), 1))


def stale_refusal() -> Script:
    story = elected()
    return tell(story, AppendReply(Term(1), False, Index(1), 0, Term(0), Index(1)))


def forgetful_follower() -> Script:
    story = elected()
    story["b"].disk.entries.clear()
    story.start("b")
    story.propose("a")
    story.settle()
    return story


def isolated_leader() -> Script:
    story = elected()
    story.wait(TIMING.election_timeout_min_ns)
    story.do("a", DeadlinePassed())
    return story


def proposal_at_a_follower() -> Script:
    story = Script()
    story.propose("a")
    return story


def read_at_a_follower() -> Script:
    story = Script()
    story.read("a")
    return story


def early_read() -> Script:
    story = candidate()
    story.do("a", Received(B, VoteReply(Term(1), granted=True)))
    story.read("a")
    return story


def refused_by_all() -> Script:
    story = candidate()
    for voter in (B, C):
        story.do("a", Received(voter, VoteReply(Term(1), granted=False)))
    return story


def parked() -> Script:
    return tell(elected(), PreVote(Term(2), Index(1), Term(1)), to="b")


def parked_in_vain() -> Script:
    story = parked()
    story.ring("b")
    return story


def stalled_leader() -> Script:
    story = elected()
    story.step("a", Proposed(RequestId(1), b"x"))
    story.ready("a")  # and its record never becomes durable
    for _ in range(2):
        story.wait(TIMING.election_timeout_min_ns // 2)
        story.step("a", DeadlinePassed())
        for peer in (B, C):
            story.step("a", Received(peer, AppendReply(Term(1), True, story["a"].state.log.last_index, 0)))
    story.persist("a")
    story.advance("a")
    story.flush("a")
    return story


def asked_while_storing_a_term() -> Script:
    story = Script()
    story.step("a", Received(B, Vote(Term(1), Index(0), Term(0))))
    return tell(story, PreVote(Term(2), Index(0), Term(0)))


def stalled_follower() -> Script:
    story = elected()
    story.propose("a")
    (append,) = story.take(to="b", kind=Append)
    story.step("b", Received(NodeId("a"), append.message))
    story.ready("b")
    story.wait(TIMING.election_timeout_max_ns)
    story.step("b", DeadlinePassed())
    story.persist("b")
    story.advance("b")
    story.flush("b")
    return story


def changed() -> Script:
    """`a` leads a, b and d; c was removed."""
    story = elected()
    story.beat("a")
    story.join("d")
    story.change("a", "abc", "d")
    story.settle()
    story.beat("a")
    story.change("a", "abd")
    story.settle()
    return story


def removed_leader() -> Script:
    story = elected()
    story.beat("a")
    story.change("a", "bc")
    story.settle()
    return story


def change_lost() -> Script:
    story = elected()
    story.beat("a")
    story.change("a", "abc", "d")
    story.wires.clear()
    story.elect("b", "bc")
    story.settle()
    story.beat("b")
    return story


def change_at_a_follower() -> Script:
    story = Script()
    story.change("a", "ab")
    return story


def transferred() -> Script:
    story = elected()
    story.beat("a")
    story.transfer("a", "b")
    story.settle()
    return story


def transfer_in_vain() -> Script:
    story = elected()
    story.beat("a")
    story.transfer("a", "b")
    story.settle("ac")
    story.live(8, "ac")
    return story


def transfer_at_a_follower() -> Script:
    story = Script()
    story.transfer("a", "b")
    return story


def preferred() -> Script:
    story = Script(priorities={"b": 1}, timing=Timing(preemption_delay_ns=TIMING.heartbeat_ns))
    story.elect("a")
    story.live(4)
    return story


def behind(limits: ReplicaLimits = ReplicaLimits(compaction_tail=0)) -> Script:
    """`c` lacks what `a` has forgotten."""
    story = Script(limits=limits)
    story.elect("a")
    for _ in range(3):
        story.propose("a")
        story.settle("ab")
    story.snapshot("a", b"0123456789")
    story.beat("a", "ab")
    story.live(3)
    return story


def piece(index: int, offset: int = 0, data: bytes = b"x", crc: int | None = None) -> InstallSnapshot:
    whole = zlib.crc32(data) if crc is None else crc
    return InstallSnapshot(
        Term(3), Index(index), Term(2), Membership(ids("abc")), 10, whole, offset, data, zlib.crc32(data)
    )


def late_snapshot() -> Script:
    story = elected()
    story.beat("a")
    story.snapshot("a", at=99)
    return story


def agreeing_snapshot() -> Script:
    story = Script(logs={"a": (1, 2)})
    return tell(story, piece(2))


STORIES: dict[NoteCode, Callable[[], Script]] = {
    NoteCode.CAMPAIGN_TIMEOUT: candidate,
    NoteCode.CAMPAIGN_HINT: hinted,
    NoteCode.CAMPAIGN_HANDED_OVER: transferred,
    NoteCode.CAMPAIGN_WAITS_FOR_DISK: stalled_follower,
    NoteCode.LEADER_FORGOTTEN: hinted,
    NoteCode.PRE_VOTE_GRANTED: elected,
    NoteCode.PRE_VOTE_PARKED: parked,
    NoteCode.PRE_VOTE_REFUSED_STICKY: parked_in_vain,
    NoteCode.PRE_VOTE_REFUSED_LOG: lambda: tell(
        Script(logs={"a": (1,)}), PreVote(Term(2), Index(0), Term(0))
    ),
    NoteCode.PRE_VOTE_REFUSED_TERM: lambda: tell(Script(terms={"a": 3}), PreVote(Term(3), Index(9), Term(9))),
    NoteCode.PRE_VOTE_WON: candidate,
    NoteCode.VOTE_GRANTED: elected,
    NoteCode.VOTE_REFUSED_STICKY: lambda: tell(elected(), Vote(Term(2), Index(9), Term(9))),
    NoteCode.VOTE_REFUSED_TAKEN: lambda: tell(candidate(), Vote(Term(1), Index(9), Term(9))),
    NoteCode.VOTE_REFUSED_LOG: lambda: tell(Script(logs={"a": (1,)}), Vote(Term(2), Index(0), Term(0))),
    NoteCode.VOTE_LOST: refused_by_all,
    NoteCode.BECAME_LEADER: elected,
    NoteCode.SERVING: elected,
    NoteCode.HIGHER_TERM: lambda: tell(Script(), VoteReply(Term(4), granted=False)),
    NoteCode.LEADER_HEARD: lambda: tell(Script(terms={"a": 1}), Heartbeat(Term(1), Index(0), 0)),
    NoteCode.LEADER_DOUBTED: doubted,
    NoteCode.DISK_STALLED: stalled_leader,
    NoteCode.DISKS_COMPARED: stalled_leader,
    NoteCode.CAMPAIGN_IGNORED: asked_while_storing_a_term,
    NoteCode.REMOVED: removed_leader,
    NoteCode.MEMBERSHIP_ENTERED: changed,
    NoteCode.MEMBERSHIP_LEFT: changed,
    NoteCode.MEMBERSHIP_RESTORED: change_lost,
    NoteCode.MEMBERSHIP_REFUSED: change_at_a_follower,
    NoteCode.TRANSFER_STARTED: transferred,
    NoteCode.TRANSFER_SENT: transferred,
    NoteCode.TRANSFER_ABORTED: transfer_in_vain,
    NoteCode.TRANSFER_DONE: transferred,
    NoteCode.TRANSFER_REFUSED: transfer_at_a_follower,
    NoteCode.PREEMPTED: preferred,
    NoteCode.SNAPSHOT_TAKEN: behind,
    NoteCode.SNAPSHOT_REFUSED: late_snapshot,
    NoteCode.SNAPSHOT_SENT: behind,
    NoteCode.SNAPSHOT_CHUNK_BAD: lambda: tell(Script(), piece(5, 0, b"0123456789", crc=1)),
    NoteCode.SNAPSHOT_KEPT_SUFFIX: agreeing_snapshot,
    NoteCode.SNAPSHOT_INSTALLED: behind,
    NoteCode.SNAPSHOT_DISCARDED: lambda: tell(Script(), piece(5), piece(6)),
    NoteCode.QUORUM_LOST: isolated_leader,
    NoteCode.LOWER_TERM_ANSWERED: lambda: tell(Script(terms={"a": 3}), Heartbeat(Term(1), Index(0), 0)),
    NoteCode.APPEND_CONFLICT: lambda: tell(
        Script(logs={"a": (1, 1)}), Append(Term(2), Index(1), Term(1), tuple(entries((2,), 2)), Index(0), 1)
    ),
    NoteCode.APPEND_REFUSED: lambda: tell(Script(), Append(Term(2), Index(5), Term(1), (), Index(0), 1)),
    NoteCode.REFUSAL_STALE: stale_refusal,
    NoteCode.FOLLOWER_LOST_ENTRIES: forgetful_follower,
    NoteCode.COMMIT_WAITS_FOR_OWN_TERM: old_entry_on_a_quorum,
    NoteCode.PROPOSAL_REFUSED: proposal_at_a_follower,
    NoteCode.READ_REFUSED: read_at_a_follower,
    NoteCode.READ_WAITS: early_read,
    NoteCode.OWN_APPEND_OVERTAKEN: overtaken,
}


@pytest.mark.parametrize("code", list(NoteCode))
def test_a_story_emits_the_note(code: NoteCode) -> None:
    story = STORIES[code]()
    assert [name for name, one in story.voters.items() if one.noted(code)], f"nobody noted {code}"


def test_every_code_has_one_meaning_in_one_line() -> None:
    assert all(code.meaning and "\n" not in code.meaning for code in NoteCode)
    assert len({code.meaning for code in NoteCode}) >= len(NoteCode) - 2, (
        "votes and pre-votes may be refused for one reason"
    )


def test_notes_carry_the_term() -> None:
    assert all("term" in note.facts for note in elected()["a"].notes)


def test_a_heartbeat_answer_of_the_same_term_needs_no_note() -> None:
    story = elected()
    before = len(story["a"].notes)
    tell(story, HeartbeatReply(Term(1), 0))
    assert len(story["a"].notes) == before
