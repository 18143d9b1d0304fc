"""Faults of what voters do while their disks are slow."""

from typing import Final

from tests.mutants.mutant import STORIES, THREE, Mutant, Suite, suite

SLOW_DISKS: Final = "consensus/leader_log/slow_disks.py"
REPLICA: Final = "consensus/leader_log/replica.py"
CLIENTS: Final = suite("tests/voter/test_slow_disks.py")
UNIT: Final = suite("tests/consensus/test_disks.py")


def simulated(test: str, protocol: str = "") -> Suite:
    return suite(f"tests/sim/test_slow_disks.py::test_{test}", *(("-k", protocol) if protocol else ()))


KILLED_LEADER: Final = "a_killed_leader_on_slow_disks_is_replaced_within_a_few_writes"
SLOW_VOTE: Final = "fast_voters_that_need_one_slow_vote_elect_a_leader"
LATE_VOTES: Final = {
    "raft": "consensus/raft/election.py",
    "paxos": "consensus/paxos/takeover.py",
    "zab": "consensus/zab/discovery.py",
}

SLOW_WRITES: Final[tuple[Mutant, ...]] = (
    Mutant(
        "slow disks: a leader steps down although the others are as slow",
        REPLICA,
        "self._disk_stalled(slow_disks.write_limit_ns(state))",
        "self._disk_stalled(state.election_min_ns)",
        (THREE,),
    ),
    Mutant(
        "slow disks: a leader never compares its disk again",
        SLOW_DISKS,
        "    if last is not None and not _is_outdated(state, last):",
        "    if last is not None:",
        (simulated("a_leader_whose_disk_alone_stays_slow_steps_down"),),
        promises=("P56",),
    ),
    Mutant(
        "slow disks: one quick write of the others deposes the leader",
        SLOW_DISKS,
        "comparison.began_ns, comparison.others_ns // 2)",
        "comparison.began_ns, 0)",
        (UNIT,),
    ),
    Mutant(
        "slow disks: a comparison outlives the recovery",
        SLOW_DISKS,
        "        state.comparison = None\n",
        "        pass\n",
        (UNIT,),
        promises=("P56",),
    ),
    Mutant(
        "slow disks: a leader without a faster majority never steps down",
        SLOW_DISKS,
        "min(WRITES_PER_TIMEOUT * others_ns, SLOW_WRITES_MAX_NS)",
        "WRITES_PER_TIMEOUT * others_ns",
        (UNIT,),
        promises=("P56",),
    ),
    Mutant(
        "slow disks: a witness keeps a stalled leader in place",
        SLOW_DISKS,
        "            stored[witness] = state.log.last_index\n",
        "            pass\n",
        (UNIT,),
        promises=("P56",),
    ),
    Mutant(
        "slow disks: a comparison leaves the target of a transfer behind",
        SLOW_DISKS,
        "    if state.transfer is not None:",
        "    if False:",
        (UNIT,),
    ),
    Mutant(
        "slow disks: committed entries wait for the next write",
        REPLICA,
        "        if slow_disks.applies_before_writing(state):",
        "        if False:",
        (simulated("a_busy_leader_on_slow_disks_responds_within_three_writes"),),
    ),
    Mutant(
        "slow disks: a leader applies entries that it has not written",
        REPLICA,
        "applicable = min(state.commit, state.log.stable)",
        "applicable = state.commit",
        (UNIT,),
    ),
    Mutant(
        "slow disks: a candidate waits no longer for votes",
        REPLICA,
        "            slow_disks.await_election(state)\n",
        "            pass\n",
        (simulated(KILLED_LEADER),),
    ),
    Mutant(
        "slow disks: a voter campaigns while it stores a term",
        REPLICA,
        "if state.is_storing_term or self._disk_stalled",
        "if self._disk_stalled",
        (UNIT,),
    ),
    Mutant(
        "slow disks: a voter supports a campaign while it stores a term",
        SLOW_DISKS,
        "    return state.is_storing_term\n",
        "    return False\n",
        (STORIES,),
    ),
    Mutant(
        "slow disks: a transfer has no more time",
        "consensus/leader_log/transfer.py",
        "max(state.election_min_ns, min(2 * state.slow_writes_ns, SLOW_WRITES_MAX_NS))",
        "state.election_min_ns",
        (simulated("a_transfer_on_slow_disks_succeeds"),),
    ),
    Mutant(
        "slow disks: a follower's redirect waits for its write",
        "node/node.py",
        "            if summary.role is not Role.LEADER:",
        "            if False:",
        (CLIENTS,),
    ),
    Mutant(
        "slow disks: an application stays with its own former leader",
        "voter/client/client.py",
        "local.summary().role is Role.LEADER",
        "local.leadership.role is Role.LEADER",
        (CLIENTS,),
    ),
    Mutant(
        "slow disks: a client gives up a claim that waits for a write",
        "voter/client/client.py",
        "if isinstance(request, Renew) else seconds",
        "if not isinstance(request, Submit) else seconds",
        (CLIENTS,),
    ),
    *(
        Mutant(
            f"slow disks: a {protocol} candidate learns nothing from a late vote",
            file,
            "slow_disks.on_vote_received(state)",
            "pass",
            (simulated(SLOW_VOTE, protocol),),
        )
        for protocol, file in LATE_VOTES.items()
    ),
    *(
        Mutant(
            f"slow disks: a {protocol} candidate acknowledges entries of the term before",
            f"consensus/{protocol}/state.py",
            "self.withdraw_acknowledgements()",
            "pass",
            (UNIT,),
            promises=("P51",),
        )
        for protocol in ("raft", "paxos", "zab")
    ),
)
