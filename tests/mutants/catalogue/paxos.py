"""Planted faults of Multi-Paxos: promises, ballots, who counts for a slot, and which chosen value acts."""

from typing import Final

from tests.mutants.mutant import Mutant, suite

ACCEPTOR: Final = "consensus/paxos/acceptor.py"
ELECTION: Final = "consensus/paxos/election.py"
REPLICA: Final = "consensus/paxos/replica.py"
SLOTS: Final = "consensus/paxos/slots.py"
STATE: Final = "consensus/paxos/state.py"
TAKEOVER: Final = "consensus/paxos/takeover.py"
VALUES: Final = "consensus/paxos/values.py"
RULES: Final = (suite("tests/consensus/paxos/test_rules.py"),)
CHANCE: Final = (suite("tests/consensus/paxos/test_chance.py"),)

PAXOS: Final[tuple[Mutant, ...]] = (
    Mutant(
        "paxos: a promise leaves before it is durable",
        ACCEPTOR,
        "    state.out.send_after(sender, _promised_values(state, message))",
        "    state.out.send_now(sender, _promised_values(state, message))",
        RULES,
    ),
    Mutant(
        "paxos: a value is acknowledged before it is durable",
        ACCEPTOR,
        "    state.out.send_after(sender, Accepted(",
        "    state.out.send_now(sender, Accepted(",
        RULES,
    ),
    Mutant(
        "paxos: a candidate prepares before its own promise is durable",
        ELECTION,
        "        state.out.send_after(peer, Prepare(",
        "        state.out.send_now(peer, Prepare(",
        RULES,
    ),
    Mutant(
        "paxos: a promise is forgotten at a restart",
        STATE,
        "        self.term, self.promised_to = self.durable.promised, self.durable.to",
        "        self.term, self.promised_to = Term(0), None",
        RULES,
    ),
    Mutant(
        "paxos: a ballot is promised to two proposers",
        ACCEPTOR,
        " or (ballot == state.term and state.promised_to != sender):",
        ":",
        CHANCE,
    ),
    Mutant(
        "paxos: whoever was not asked for a promise accepts values without being bound",
        REPLICA,
        "            state.promise(message.ballot, sender, PaxosNote.HIGHER_BALLOT)",
        "            state.forget_leader()",
        RULES,
    ),
    Mutant(
        "paxos: values of a lower ballot than the promised one are accepted",
        REPLICA,
        "        if message.ballot < state.term:",
        "        if False:",
        RULES,
    ),
    Mutant(
        "paxos: the value that was proposed first by the latest leader wins, not that of the highest ballot",
        TAKEOVER,
        "ballot_of(value) > ballot_of(proposed[at])",
        "value.term > proposed[at].term",
        RULES,
    ),
    Mutant(
        "paxos: the last piece of a promise says what is chosen in the first",
        TAKEOVER,
        "    promise.next = message.next\n",
        "    promise.chosen, promise.next = message.chosen, message.next\n",
        RULES,
    ),
    Mutant(
        "paxos: a candidate counts the voters that it knows, not those that the promises show",
        TAKEOVER,
        "    for _, membership in found.memberships:",
        "    for _, membership in state.configured[-1:]:",
        RULES,
    ),
    Mutant(
        "paxos: the old voters may stop as soon as the change is chosen",
        STATE,
        "        if len(self.configured) > 1 and self.configured[-1].index > self.confirmed:",
        "        if False:",
        RULES,
    ),
    Mutant(
        "paxos: acceptances at different ballots add up",
        SLOTS,
        "            self.ballot, self.accepted = ballot, self.chosen\n            self._beyond.clear()",
        "            self.ballot = ballot",
        CHANCE,
    ),
    Mutant(
        "paxos: a voter promises although its snapshot has what the candidate lacks",
        ACCEPTOR,
        "    if message.first < state.log.first_index:",
        "    if False:",
        CHANCE,
    ),
    Mutant(
        "paxos: a chosen value of a former leader acts behind its successor's",
        VALUES,
        "    return value.term if read_tag(value.tag).after == before else Term(before | 1)",
        "    return value.term",
        RULES,
    ),
    Mutant(
        "paxos: a slot in which nothing acts has the term of a leader",
        VALUES,
        "else Term(before | 1)",
        "else before",
        RULES,
    ),
    Mutant(
        "paxos: values are proposed behind a membership that is not chosen",
        SLOTS,
        "        while self.waiting and self.chosen >= self._membership_at:",
        "        while self.waiting:",
        RULES,
    ),
    Mutant(
        "paxos: a membership is proposed before all in front of it is chosen",
        SLOTS,
        "                if self.chosen < value.index - 1:",
        "                if False:",
        CHANCE,
    ),
    Mutant(
        "paxos: a voter that an open change leaves out may not lead",
        TAKEOVER,
        "    if state.me not in found.memberships[-2:][0].membership.voting:",
        "    if state.me not in found.memberships[-1].membership.voting:",
        RULES,
    ),
    Mutant(
        "paxos: a ballot is drawn without asking first",
        ELECTION,
        "    if all(vote_result(each, state.votes) is VoteResult.WON for each in _memberships(state)):",
        "    if True:",
        RULES,
    ),
)
