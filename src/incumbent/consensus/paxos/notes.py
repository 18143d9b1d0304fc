"""Why a branch was taken: the codes of the notes that only Multi-Paxos emits, each with its meaning in one line. PURE.

Those about timeouts, transfers, snapshots and changes of voters are the same in every protocol (leader_log/notes.py).
"""

from enum import StrEnum
from typing import Any, Final, cast

from incumbent.consensus.leader_log.notes import ExplainedCode, NoteCode


class PaxosNote(ExplainedCode):
    ASK_GRANTED = "ask_granted", "this node would promise the candidate a ballot, but has not committed to it"
    ASK_PARKED = (
        "ask_parked",
        "the leader still seems alive, so the request is held briefly, and rejected unless the leader's connection closes",
    )
    ASK_REFUSED_STICKY = (
        "ask_refused_sticky",
        "rejected a pre-vote, because the current leader was still active within the election timeout",
    )
    ASK_REFUSED_BEHIND = (
        "ask_refused_behind",
        "the candidate is missing chosen values that are only in a snapshot, so it is sent the snapshot",
    )
    ASK_WON = "ask_won", "a quorum would promise this node a ballot, so it starts one"
    PROMISED = "promised", "promised to accept no lower ballot; the reply is sent once the promise is on disk"
    PROMISE_REFUSED_TAKEN = (
        "promise_refused_taken",
        "rejected a ballot, because it or a higher one is promised to another proposer",
    )
    PROMISE_REFUSED_STICKY = (
        "promise_refused_sticky",
        "ignored a ballot, because the current leader was still active within the election timeout",
    )
    PROMISE_REFUSED_BEHIND = (
        "promise_refused_behind",
        "rejected a ballot, because the candidate must first catch up from a snapshot",
    )
    PROMISES_LOST = (
        "promises_lost",
        "a quorum rejected the ballot; this node tries again after the next timeout",
    )
    LEFT_OUT = "left_out", "this node is not in a chosen membership, so the other nodes elect a leader"
    VALUES_FOUND = (
        "values_found",
        "collected the values that a quorum has accepted for slots that are not yet chosen",
    )
    HIGHER_BALLOT = "higher_ballot", "a higher ballot is in use, so this node follows it or starts a new one"
    LOWER_BALLOT_REFUSED = (
        "lower_ballot_refused",
        "rejected a leader whose ballot is lower than the promised one",
    )
    GAP_FOUND = "gap_found", "an acceptor is missing earlier values, so they are sent again"
    VALUE_WITHOUT_EFFECT = (
        "value_without_effect",
        "a chosen value is skipped, because the value before it is not the one that its proposer expected",
    )


OF_RAFT: Final = (
    "vote_", "pre_vote_", "append_", "higher_term", "lower_term_answered", "commit_waits_", "refusal_stale",
    "membership_restored", "snapshot_kept_suffix",
)  # fmt: skip
"""How the codes begin that Multi-Paxos never emits."""

_ALL: Final[Any] = [
    (code.name, (code.value, code.meaning))
    for code in (*NoteCode, *PaxosNote)
    if isinstance(code, PaxosNote) or not code.startswith(OF_RAFT)
]
PAXOS_NOTES: Final = cast("type[StrEnum]", ExplainedCode("PAXOS_NOTES", _ALL))
