"""Why a branch was taken: the codes of every note that Raft emits, each with its meaning in one line. PURE.

Other protocols use most of them, and add their own.
"""

from enum import StrEnum
from typing import Self


class ExplainedCode(StrEnum):
    def __new__(cls, value: str, meaning: str) -> Self:
        code = str.__new__(cls, value)
        code._value_ = value
        code.meaning = meaning
        return code

    meaning: str


class NoteCode(ExplainedCode):
    CAMPAIGN_TIMEOUT = (
        "campaign_timeout",
        "no leader was in contact for an election timeout, so this node starts a pre-vote",
    )
    CAMPAIGN_HINT = (
        "campaign_hint",
        "the leader's connection closed, so this node starts a pre-vote immediately",
    )
    CAMPAIGN_HANDED_OVER = (
        "campaign_handed_over",
        "the leader is handing over to this node, which campaigns without a pre-vote",
    )
    CAMPAIGN_WAITS_FOR_DISK = (
        "campaign_waits_for_disk",
        "this node cannot campaign, because it is still waiting for a write; check the disk",
    )
    LEADER_FORGOTTEN = "leader_forgotten", "the leader's process seems to have died"
    PRE_VOTE_GRANTED = (
        "pre_vote_granted",
        "this node would vote for the candidate, but has not committed to it",
    )
    PRE_VOTE_PARKED = (
        "pre_vote_parked",
        "the leader still seems alive, so the request is held briefly, and rejected unless the leader's connection closes",
    )
    CAMPAIGN_IGNORED = (
        "campaign_ignored",
        "ignored a pre-vote, because this node is still storing the term of another election",
    )
    PRE_VOTE_REFUSED_STICKY = (
        "pre_vote_refused_sticky",
        "rejected a pre-vote, because the current leader was still active within the election timeout",
    )
    PRE_VOTE_REFUSED_LOG = (
        "pre_vote_refused_log",
        "rejected a pre-vote, because the candidate's log is behind this node's",
    )
    PRE_VOTE_REFUSED_TERM = (
        "pre_vote_refused_term",
        "rejected a pre-vote, because the candidate's term is not higher than this node's",
    )
    PRE_VOTE_WON = "pre_vote_won", "a quorum would vote for this node, so it starts an election"
    VOTE_GRANTED = "vote_granted", "voted for the candidate; the reply is sent once the vote is on disk"
    VOTE_REFUSED_STICKY = (
        "vote_refused_sticky",
        "rejected a vote request, because the current leader was still active within the election timeout",
    )
    VOTE_REFUSED_TAKEN = (
        "vote_refused_taken",
        "rejected a vote request, because this node has already voted for another in this term",
    )
    VOTE_REFUSED_LOG = (
        "vote_refused_log",
        "rejected a vote request, because the candidate's log is behind this node's",
    )
    VOTE_LOST = "vote_lost", "this node lost the election, and tries again after the next timeout"
    BECAME_LEADER = "became_leader", "this node was elected leader by a quorum"
    SERVING = "serving", "the new leader has applied its first entry and now serves requests"
    HIGHER_TERM = "higher_term", "received a message with a higher term, so this node becomes a follower"
    LEADER_HEARD = "leader_heard", "this node now follows the leader of this term"
    LEADER_DOUBTED = (
        "leader_doubted",
        "a message arrived just after the leader seemed to die, so it may be out of date",
    )
    DISK_STALLED = (
        "disk_stalled",
        "this node steps down, because a write has stalled, or is much slower than on the other voters; check the disk",
    )
    DISKS_COMPARED = (
        "disks_compared",
        "a write is late, so this leader measures whether the other voters' disks are faster",
    )
    REMOVED = "removed", "this node steps down, because its removal from the voters is committed"
    MEMBERSHIP_ENTERED = "membership_entered", "a new membership was added to the log and is now in effect"
    MEMBERSHIP_LEFT = "membership_left", "the membership change is committed, so the joint membership ends"
    MEMBERSHIP_RESTORED = (
        "membership_restored",
        "an uncommitted membership was discarded, so the previous one applies again",
    )
    MEMBERSHIP_REFUSED = (
        "membership_refused",
        "rejected a membership change; the other fields give the reason",
    )
    TRANSFER_STARTED = (
        "transfer_started",
        "a leadership transfer has started; writes pause until the target has caught up and taken over",
    )
    TRANSFER_SENT = "transfer_sent", "the target of the transfer has caught up and was told to campaign"
    TRANSFER_ABORTED = (
        "transfer_aborted",
        "the target of the transfer did not take over in time, so writes resume; check that node's log",
    )
    TRANSFER_DONE = "transfer_done", "the target of the transfer is now the leader"
    TRANSFER_REFUSED = "transfer_refused", "rejected a leadership transfer; the other fields give the reason"
    PREEMPTED = (
        "preempted",
        "a voter with a higher priority has caught up, so leadership is transferred to it",
    )
    SNAPSHOT_TAKEN = "snapshot_taken", "took a snapshot, which replaces the log entries up to its index"
    SNAPSHOT_REFUSED = (
        "snapshot_refused",
        "ignored a snapshot that is older than the previous one, or ahead of the applied entries",
    )
    SNAPSHOT_SENT = (
        "snapshot_sent",
        "sending a snapshot to a follower that needs entries that this node has compacted",
    )
    SNAPSHOT_CHUNK_BAD = (
        "snapshot_chunk_bad",
        "rejected snapshot data that is too large or has a wrong checksum; if this repeats, check the leader's disk and the network",
    )
    SNAPSHOT_KEPT_SUFFIX = (
        "snapshot_kept_suffix",
        "the log already matches the received snapshot, so only the commit index advances",
    )
    SNAPSHOT_INSTALLED = "snapshot_installed", "installed a received snapshot in place of the log"
    SNAPSHOT_DISCARDED = "snapshot_discarded", "discarded an older, incomplete snapshot"
    QUORUM_LOST = (
        "quorum_lost",
        "this node steps down, because no quorum responded within an election timeout; check the other voters and the network",
    )
    LOWER_TERM_ANSWERED = (
        "lower_term_answered",
        "sent the current term to an outdated leader, so that it steps down",
    )
    APPEND_CONFLICT = "append_conflict", "removed log entries that conflict with the leader's"
    APPEND_REFUSED = (
        "append_refused",
        "rejected entries, because this node's log is behind the leader's or differs from it",
    )
    REFUSAL_STALE = "refusal_stale", "ignored a follower's rejection that is out of date"
    FOLLOWER_LOST_ENTRIES = (
        "follower_lost_entries",
        "a follower has lost entries that it had acknowledged, so they are sent again; check its disk",
    )
    COMMIT_WAITS_FOR_OWN_TERM = (
        "commit_waits_for_own_term",
        "an entry from an earlier term is on a quorum, but is committed only with one from this term",
    )
    PROPOSAL_REFUSED = (
        "proposal_refused",
        "rejected a write, because this node is not the leader or has too many uncommitted entries",
    )
    READ_REFUSED = (
        "read_refused",
        "rejected a read, because this node is not the leader or too many reads are waiting",
    )
    READ_WAITS = "read_waits", "a read is waiting until the leader has committed an entry in its own term"
    OWN_APPEND_OVERTAKEN = (
        "own_append_overtaken",
        "entries were removed while they were being written to disk, so that write is ignored",
    )
