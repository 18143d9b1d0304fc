"""Why a branch was taken: the codes of the notes that only ZAB emits, each with its meaning in one line. PURE.

Those about timeouts, transfers, snapshots and changes of voters are the same in every protocol (leader_log/notes.py).
"""

from enum import StrEnum
from typing import Any, Final, cast

from incumbent.consensus.leader_log.notes import ExplainedCode, NoteCode


class ZabNote(ExplainedCode):
    SUPPORT_GRANTED = "support_granted", "this node would follow the candidate, but has not committed to it"
    SUPPORT_PARKED = (
        "support_parked",
        "the leader still seems alive, so the request is held briefly, and rejected unless the leader's connection closes",
    )
    SUPPORT_REFUSED_STICKY = (
        "support_refused_sticky",
        "rejected a candidate, because the current leader was still active within the election timeout",
    )
    SUPPORT_REFUSED_HISTORY = (
        "support_refused_history",
        "rejected a candidate, because its history is behind this node's",
    )
    SUPPORT_WON = "support_won", "a quorum would follow this node, so it proposes a new epoch"
    EPOCH_ACCEPTED = "epoch_accepted", "accepted the epoch; the reply is sent once that is on disk"
    EPOCH_REFUSED_STICKY = (
        "epoch_refused_sticky",
        "rejected an epoch, because the current leader was still active within the election timeout",
    )
    EPOCH_REFUSED_TAKEN = (
        "epoch_refused_taken",
        "rejected an epoch that this node has already accepted from another leader",
    )
    EPOCH_REFUSED_LOWER = "epoch_refused_lower", "rejected a lower epoch, and replied with the current one"
    HISTORY_NEWER = (
        "history_newer",
        "a voter accepted the epoch, but is not counted, because its history is newer than this node's",
    )
    FOLLOWER_JOINED = (
        "follower_joined",
        "sending a follower the history that it is missing, and then NEWLEADER",
    )
    HISTORY_CONFLICT = "history_conflict", "removed entries that conflict with the leader's history"
    HISTORY_MISMATCH = (
        "history_mismatch",
        "rejected entries, because this node's history is behind the leader's or differs from it",
    )
    EPOCH_CURRENT = "epoch_current", "this node now has the initial history of the epoch"
    COMMIT_WAITS_FOR_NEWLEADER = (
        "commit_waits_for_newleader",
        "an entry is on a quorum, but is committed only once a quorum has the start of this epoch",
    )


OF_RAFT: Final = (
    "vote_granted", "vote_refused_", "pre_vote_", "append_", "lower_term_answered", "commit_waits_",
)  # fmt: skip
"""How the codes begin for which ZAB has its own."""

_ALL: Final[Any] = [
    (code.name, (code.value, code.meaning))
    for code in (*NoteCode, *ZabNote)
    if isinstance(code, ZabNote) or not code.startswith(OF_RAFT)
]
ZAB_NOTES: Final = cast("type[StrEnum]", ExplainedCode("ZAB_NOTES", _ALL))
