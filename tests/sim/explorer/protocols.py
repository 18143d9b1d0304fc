"""What the explorer must know of each protocol: which messages promise what. The rest is the same for all."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final

from incumbent.consensus.leader_log.messages import TimeoutNow
from incumbent.consensus.leader_log.replica import LogReplica
from incumbent.consensus.paxos import messages as paxos
from incumbent.consensus.paxos.replica import Paxos
from incumbent.consensus.raft import messages as raft
from incumbent.consensus.raft.replica import Raft
from incumbent.consensus.zab import messages as zab
from incumbent.consensus.zab.replica import Zab


@dataclass(frozen=True, slots=True, kw_only=True)
class ExploredProtocol:
    replica: type[LogReplica[Any]]
    # asked before a campaign, and the answer: they promise nothing
    question: type[Any]
    answer: type[Any]
    request: type[Any]  # asks for a promise; the sender has given its own
    grant: type[Any]  # gives it
    acknowledgement: type[Any]  # entries are durable
    heartbeat_answer: type[Any]
    silent: tuple[type[Any], ...]  # a voter does not answer these if their term is old
    term_step: int = 1  # from one campaign to the next
    # Entries are a log without gaps: the same index and term stand for the same entries up to there.
    one_log: bool = True
    promise_moves: bool = (
        False  # a voter may join another leader of the same term once a quorum follows that one
    )


EXPLORED: Final[Mapping[str, ExploredProtocol]] = {
    "raft": ExploredProtocol(
        replica=Raft,
        question=raft.PreVote,
        answer=raft.PreVoteReply,
        request=raft.Vote,
        grant=raft.VoteReply,
        acknowledgement=raft.AppendReply,
        heartbeat_answer=raft.HeartbeatReply,
        silent=(
            raft.AppendReply,
            raft.HeartbeatReply,
            raft.PreVoteReply,
            raft.Vote,
            raft.VoteReply,
            TimeoutNow,
        ),
    ),
    "paxos": ExploredProtocol(
        replica=Paxos,
        question=paxos.Ask,
        answer=paxos.AskReply,
        request=paxos.Prepare,
        grant=paxos.Promise,
        acknowledgement=paxos.Accepted,
        heartbeat_answer=paxos.AliveReply,
        silent=(paxos.Accepted, paxos.AliveReply, paxos.Promise),
        term_step=2,
        one_log=False,
    ),
    "zab": ExploredProtocol(
        replica=Zab,
        question=zab.Notification,
        answer=zab.CEpoch,
        request=zab.NewEpoch,
        grant=zab.AckEpoch,
        acknowledgement=zab.Ack,
        heartbeat_answer=zab.PingAnswer,
        silent=(zab.Ack, zab.AckEpoch, zab.Mismatch, zab.PingAnswer),
        promise_moves=True,
    ),
}
