"""Messages as the release before sends and reads them, for the fault `old_frames`. A change of a protocol's messages gets its line here."""

from incumbent.consensus.api import Message
from incumbent.consensus.raft.messages import (
    Heartbeat,
    HeartbeatReply,
    InstallSnapshot,
    InstallSnapshotReply,
    TimeoutNow,
    Vote,
)


def as_before(message: Message) -> Message | None:
    """The message as the version before would send or read it. New fields have their defaults. None: that version does not know
    the message."""
    match message:
        case Vote():
            return Vote(message.term, message.last_index, message.last_term)
        case Heartbeat():
            return Heartbeat(message.term, message.commit, message.round)
        case HeartbeatReply():
            return HeartbeatReply(message.term, message.round)
        case InstallSnapshot() | InstallSnapshotReply() | TimeoutNow():
            return None
        case _:
            return message
