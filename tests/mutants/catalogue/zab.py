"""Faults of ZAB. Each lost committed entries, or gave an epoch two leaders, in a small model of the protocol."""

from typing import Final

from tests.mutants.mutant import Mutant, suite

DISCOVERY: Final = "consensus/zab/discovery.py"
FOLLOWING: Final = "consensus/zab/following.py"
STATE: Final = "consensus/zab/state.py"
RULES: Final = (suite("tests/consensus/zab/test_rules.py"),)

ZAB: Final[tuple[Mutant, ...]] = (
    Mutant(
        "a voter accepts an epoch from two leaders",
        DISCOVERY,
        "    elif message.epoch < state.term or not (sender == state.accepted_from or message.established):",
        "    elif message.epoch < state.term:",
        RULES,
    ),
    Mutant(
        "a new epoch is announced before it is durable",
        DISCOVERY,
        "        state.out.send_after(peer, NewEpoch(state.term, handed_over=handed_over))",
        "        state.out.send_now(peer, NewEpoch(state.term, handed_over=handed_over))",
        RULES,
    ),
    Mutant(
        "a proposal of a lower epoch is acknowledged after a higher one was accepted",
        STATE,
        "acknowledgement_types: ClassVar[tuple[type, ...]] = (AckEpoch, Ack, Mismatch)",
        "acknowledgement_types: ClassVar[tuple[type, ...]] = (AckEpoch, Mismatch)",
        RULES,
    ),
    Mutant(
        "a voter with a newer history counts for a new leader",
        DISCOVERY,
        "        state.votes[sender] = not newer",
        "        state.votes[sender] = True",
        RULES,
    ),
    Mutant(
        "an epoch is current before its history is there",
        STATE,
        "        if self.log.term_at(index) == self.term:",
        "        if index <= self.log.last_index:",
        RULES,
    ),
    Mutant(
        "a history is acknowledged before it is durable",
        STATE,
        "        self.out.send_after(leader, Ack(",
        "        self.out.send_now(leader, Ack(",
        RULES,
    ),
    Mutant(
        "synchronisation deletes entries that agree",
        "consensus/leader_log/state.py",
        "            if mine == entry.term:",
        "            if mine == entry.term and entry.index <= self.commit:",
        RULES,
    ),
    Mutant(
        "a follower acknowledges what comes after a hole",
        FOLLOWING,
        "    elif log.term_at(previous) != message.previous_epoch:",
        "    elif log.term_at(previous) not in (message.previous_epoch, None):",
        RULES,
    ),
    Mutant(
        "a follower commits what is not known to agree with the leader",
        FOLLOWING,
        "min(commit, state.verified)",
        "min(commit, state.log.last_index)",
        RULES,
    ),
    Mutant(
        "a history is committed without NEWLEADER",
        "consensus/zab/broadcast.py",
        "    if candidate < state.term_start:",
        "    if candidate < 0:",
        RULES,
    ),
    Mutant(
        "what was sent to a process before its restart counts",
        "consensus/zab/replica.py",
        "        if message.session != state.session:",
        "        if False:",
        RULES,
    ),
    Mutant(
        "answers of a follower before its restart count",
        "consensus/zab/replica.py",
        "        if message.session != state.progress[sender].session:",
        "        if False:",
        RULES,
    ),
    Mutant(
        "the new half of a joint membership accepts an epoch alone",
        DISCOVERY,
        "    match vote_result(state.membership, state.votes):",
        "    match vote_result(type(state.membership)(state.membership.voters), state.votes):",
        RULES,
    ),
    Mutant(
        "the new half of a joint membership commits alone",
        "consensus/zab/broadcast.py",
        "reached(state.membership, durable)",
        "reached(type(state.membership)(state.membership.voters), durable)",
        RULES,
    ),
)
