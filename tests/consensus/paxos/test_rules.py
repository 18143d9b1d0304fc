"""The rules of Multi-Paxos, one story each. Many are bugs of real implementations; their reports are named."""

from zlib import crc32

from incumbent.consensus.api import (
    Membership,
    MembershipChange,
    MembershipProposed,
    PeerLost,
    ReadRequested,
    Received,
    ReplicaRefusedReason,
    Role,
    SnapshotTaken,
    TransferRequested,
)
from incumbent.consensus.leader_log.messages import InstallSnapshot
from incumbent.consensus.paxos.messages import (
    Accept,
    Accepted,
    Ask,
    BallotRefused,
    Prepare,
    Promise,
    decode_acceptor_state,
)
from incumbent.ids import Index, NodeId, Term
from tests.consensus.paxos.cluster import MS, Cluster


def elected(voters: str = "abc", spare: str = "") -> Cluster:
    cluster = Cluster(voters, spare)
    cluster.elect("a", voters)
    return cluster


# --- promises --------------------------------------------------------------------------------------------------------


def test_a_promise_leaves_after_it_is_durable() -> None:
    cluster = Cluster()
    cluster.now_ns += 600 * MS
    cluster.ring("a")
    while not (asked := cluster.keep(Prepare, to="b")):
        cluster.deliver([cluster.wires.pop(0)])
    b = cluster["b"]
    cluster.step(b, Received(*asked[0][::2]))
    assert cluster.take(b)
    assert not cluster.keep(Promise, sender="b")
    cluster.persist(b)
    assert cluster.keep(Promise, sender="b")
    assert decode_acceptor_state(b.disk.hard_state).to == "a"


def test_a_candidate_prepares_only_after_its_own_promise_is_durable() -> None:
    cluster = Cluster("ab")
    cluster.now_ns += 600 * MS
    cluster.ring("a")
    cluster.deliver(cluster.keep(Ask))
    a = cluster["a"]
    for sender, _, message in cluster.wires:
        a.replica.step(Received(sender, message), cluster.now_ns)
    cluster.wires = []
    assert cluster.take(a)
    assert not cluster.keep(Prepare)
    cluster.persist(a)
    assert cluster.keep(Prepare, sender="a")


def test_two_nodes_that_draw_the_same_ballot_do_not_both_get_it() -> None:
    cluster = Cluster()
    cluster.now_ns += 600 * MS
    for name in "ab":
        cluster.ring(name)
    cluster.deliver(cluster.keep(Ask, to="c"))
    cluster.settle("c")
    ballots = {name: cluster[name].replica.state.term for name in "ab"}
    assert set(ballots.values()) <= {0, 2}
    for _ in range(20):
        for name in "abc":
            if cluster[name].replica.deadline_ns <= cluster.now_ns:
                cluster.ring(name)
        cluster.settle()
        cluster.now_ns += 50 * MS
    leaders = [name for name in "abc" if cluster[name].replica.state.role is Role.LEADER]
    assert len(leaders) == 1


def test_accepting_a_value_binds_as_a_promise_does() -> None:
    """c was never asked. It accepts a value of ballot 4, and then a late one of ballot 2 for the same slot arrives."""
    cluster = elected("abcde")
    cluster.propose("a", b"old")
    late = cluster.keep(Accept, to="c")
    cluster.keep(Accept)
    cluster.stop("a")
    cluster.elect("b", "bde")
    cluster.propose("b", b"new")
    for _ in range(3):
        cluster.beat("b")
    assert cluster.applied("c") == [b"new"]
    for _ in range(2):
        before = cluster["c"].replica.state.log.between(1, 9)
        cluster.deliver(late)
        assert cluster.keep(BallotRefused, sender="c")
        assert cluster["c"].replica.state.log.between(1, 9) == before
        cluster.stop("c")
        cluster.start(NodeId("c"))  # it is still bound after a restart


def test_promises_of_a_campaign_before_the_restart_do_not_count() -> None:
    """github.com/Tencent/phxpaxos/issues/145"""
    cluster = Cluster()
    cluster.now_ns += 600 * MS
    cluster.ring("a")
    cluster.deliver(cluster.keep(Ask))
    while not (old := cluster.keep(Promise)):
        cluster.deliver([cluster.wires.pop(0)])
    cluster.stop("a")
    cluster.start(NodeId("a"))
    cluster.wires = []
    cluster.now_ns += 600 * MS
    cluster.ring("a")
    cluster.deliver(cluster.keep(Ask))
    while cluster["a"].replica.state.role is not Role.CANDIDATE:
        cluster.deliver([cluster.wires.pop(0)])
    cluster.wires = []
    assert cluster["a"].replica.state.term > old[0][2].ballot
    cluster.deliver(old)
    assert cluster["a"].replica.state.role is Role.CANDIDATE


def test_a_voter_that_lost_its_disk_is_another_node_and_its_promise_does_not_count() -> None:
    """github.com/palantir/atlasdb/issues/1508"""
    cluster = Cluster("abc", "x")
    cluster.now_ns += 600 * MS
    cluster.ring("a")
    cluster.settle("ax")
    assert cluster["a"].replica.state.role is Role.PRE_CANDIDATE
    cluster["a"].replica.state.become_candidate()
    cluster.flush(cluster["a"])
    ballot = cluster["a"].replica.state.term
    for name in "xyz":
        cluster.deliver([(NodeId(name), NodeId("a"), Promise(ballot, Index(1), (), Index(0), Index(0)))])
    assert cluster["a"].replica.state.role is Role.CANDIDATE


# --- values ----------------------------------------------------------------------------------------------------------


def test_a_value_that_arrives_before_the_ones_in_front_of_it_is_not_acknowledged() -> None:
    """github.com/oxia-db/oxia/pull/1239"""
    cluster = elected()
    for data in (b"1", b"2", b"3"):
        cluster.propose("a", data)
    first, *rest = cluster.keep(Accept, to="b")
    cluster.deliver(rest)
    answers = [message for _, _, message in cluster.keep(Accepted, sender="b")]
    assert answers
    assert all(answer.index < first[2].values[0].index and not answer.complete for answer in answers)
    cluster.deliver([first])
    ((_, _, answer),) = cluster.keep(Accepted, sender="b")
    assert answer.complete
    assert answer.index == rest[-1][2].values[-1].index


def test_a_lost_message_is_sent_again_and_what_came_behind_it_is_kept() -> None:
    cluster = elected()
    for data in (b"1", b"2", b"3"):
        cluster.propose("a", data)
    cluster.wires = [wire for wire in cluster.wires if wire != next(w for w in cluster.wires if w[1] == "b")]
    cluster.settle()
    cluster.beat("a")
    assert cluster.applied("b") == [b"1", b"2", b"3"]


def test_a_new_leader_finishes_what_only_one_voter_accepted() -> None:
    cluster = elected()
    cluster.propose("a", b"x")
    cluster.settle("ab")
    cluster.stop("a")
    cluster.elect("c", "bc")
    assert cluster.applied("c") == [b"x"]


def test_of_several_values_that_of_the_highest_ballot_is_proposed_again_however_old_it_is() -> None:
    """v is of leader 2, and w of leader 4. Leader 6 finds only v, and has it chosen. Leader 8 finds both."""
    cluster = elected("abcde")
    cluster.propose("a", b"v")
    cluster.settle("ab")
    cluster.win("c", "cde")
    for name in "ac":
        cluster.stop(name)
        cluster.start(NodeId(name))
    told = cluster.win("b", "abd")
    cluster.deliver([wire for wire in told if isinstance(wire[2], Accept) and wire[1] in "ad"])
    cluster.deliver(cluster.keep(Accepted))
    cluster.wires = []  # so d has accepted v, and does not know that it is chosen
    assert cluster.applied("b") == [b"v"]
    cluster.stop("a")
    cluster.stop("b")
    cluster.elect("d", "cde")
    assert cluster.applied("d") == [b"v"]


def test_a_value_acts_only_behind_the_one_that_it_was_proposed_behind() -> None:
    cluster = elected()
    for data in (b"1", b"2", b"3"):
        cluster.propose("a", data)
    one, _, three = cluster.keep(Accept, to="b")
    cluster.wires = []
    cluster.deliver([one, three])
    cluster.wires = []
    cluster.stop("a")
    cluster.elect("b", "bc")
    assert cluster.applied("b") == [b"1"]
    terms = [entry.term for entry in cluster.truth]
    assert terms == sorted(terms)
    assert terms[-3:] == [3, 3, 4]  # nothing acts in two slots, and then comes the no-op of ballot 4


def test_no_proposer_takes_a_slot_in_which_nothing_acts_for_its_own() -> None:
    """c leads and gets nothing through. a leads, and its write reaches nobody. Then c finds its own old value in that slot."""
    cluster = Cluster()
    cluster.elect("c")
    cluster.propose("c", b"old 1")
    cluster.propose("c", b"old 2")
    cluster.wires = []
    cluster.stop("c")
    cluster.elect("a", "ab")
    cluster.propose("a", b"lost")
    (lost,) = [placed for placed in cluster["a"].placed.values() if placed.index == 3]
    cluster.wires = []
    cluster.start(NodeId("c"))
    cluster.now_ns += 600 * MS
    cluster.stop("a")
    cluster.elect("c", "bc")
    assert cluster.truth[lost.index].data is None
    assert cluster.truth[lost.index].term != lost.term  # so its proposer knows that it is lost


def test_a_new_leader_learns_what_others_know_to_be_chosen() -> None:
    cluster = elected()
    for number in range(10):
        cluster.propose("a", b"%d" % number)
        cluster.settle("ab")
    cluster.beat("a", "ab")
    cluster.stop("a")
    cluster.elect("c", "bc")
    assert len(cluster.applied("c")) == 10


# --- reads, snapshots, hints, transfer -------------------------------------------------------------------------------


def test_a_read_waits_for_a_quorum_that_promised_nothing_else() -> None:
    cluster = elected()
    request = cluster.request(cluster["a"])
    cluster.seen[request] = cluster.acknowledged
    cluster.do("a", ReadRequested(request))
    assert request in cluster["a"].open
    cluster.settle("ab")
    assert request not in cluster["a"].open


def test_a_deposed_leader_confirms_no_read() -> None:
    cluster = elected()
    request = cluster.request(cluster["a"])
    cluster.seen[request] = 0
    cluster.do("a", ReadRequested(request))
    late, cluster.wires = cluster.wires, []
    cluster.elect("b", "bc")
    cluster.deliver(late)
    answers = cluster.keep(BallotRefused, to="a")
    assert len(answers) == 2
    cluster.deliver(answers)
    assert cluster["a"].replica.state.role is Role.FOLLOWER  # it refused the read, as `flush` has checked
    assert request not in cluster["a"].open


def test_a_candidate_that_needs_a_snapshot_gets_it_from_any_voter() -> None:
    """Only b can reach the others, and it lacks what their snapshots replaced."""
    cluster = Cluster("abcde")
    cluster.elect("a", "acde")
    for number in range(10):
        cluster.propose("a", b"%d" % number)
        cluster.settle("acde")
    cluster.beat("a", "acde")
    for name in "cde":
        node = cluster[name]
        cluster.do(name, SnapshotTaken(Index(node.applied), b"%d" % node.applied))
    cluster.stop("a")
    while cluster["b"].replica.state.role is not Role.LEADER and cluster.now_ns < 1_010_000 * MS:
        cluster.now_ns += 600 * MS
        cluster.ring("b")
        cluster.settle("bcde")
    assert cluster["b"].replica.state.role is Role.LEADER
    assert cluster["b"].applied > 10


def test_a_false_hint_deposes_nobody() -> None:
    cluster = elected()
    cluster.do("b", PeerLost(NodeId("a")))
    cluster.ring("b")
    cluster.settle()
    cluster.beat("a")
    assert cluster["a"].replica.state.role is Role.LEADER
    assert {cluster[name].replica.state.term for name in "abc"} == {2}


def test_a_transfer_makes_the_target_lead_although_the_others_hear_the_leader() -> None:
    cluster = elected()
    request = cluster.request(cluster["a"])
    cluster.do("a", TransferRequested(request, NodeId("c")))
    cluster.settle()
    assert cluster["c"].replica.state.role is Role.LEADER
    assert request not in cluster["a"].open


# --- voters ----------------------------------------------------------------------------------------------------------


def grown(voters: str = "abcd") -> Cluster:
    """{a b c} with a as leader, and d becomes a learner."""
    cluster = elected("abc", "defg")
    cluster.change("a", "abc", "d")
    cluster.settle()
    for _ in range(3):
        cluster.beat("a")
    return cluster


def test_witnesses_are_refused_by_name() -> None:
    cluster = elected("abc", "w")
    a = cluster["a"]
    witness = frozenset({NodeId("w")})
    change = MembershipChange(a.replica.summary().membership.voters, witness, witness)
    a.replica.step(MembershipProposed(cluster.request(a), change), cluster.now_ns)
    ready = a.replica.ready()
    assert [refusal.why for refusal in ready.refused] == [ReplicaRefusedReason.UNSUPPORTED]


def test_a_value_that_was_accepted_and_not_learned_survives_a_change_of_voters() -> None:
    """github.com/scylladb/scylladb/issues/5251"""
    cluster = grown()
    cluster.change("a", "bcd")
    cluster.propose("a", b"x")
    for _ in range(5):
        cluster.settle()
        if cluster["a"].replica.state.role is Role.LEADER:
            cluster.beat("a")
    cluster.stop("a")
    for _ in range(3):
        if cluster["d"].replica.state.role is not Role.LEADER:
            cluster.now_ns += 600 * MS
            cluster.ring("d")
            cluster.settle("bcd")
    assert cluster.applied("d") == [b"x"]


def test_a_joint_membership_that_a_new_leader_finds_is_completed() -> None:
    """github.com/camunda/camunda/issues/60086"""
    cluster = grown()
    cluster.change("a", "bcd")
    cluster.settle("ab")  # b accepts it; the old half alone does not suffice
    cluster.stop("a")
    cluster.elect("b", "bcd")
    for _ in range(3):
        cluster.beat("b", "bcd")
    assert cluster["b"].replica.summary().membership == Membership(frozenset("bcd"))


def test_a_voter_that_missed_a_change_cannot_lead_with_an_old_one_that_still_runs() -> None:
    """{a b c} becomes {c d e}. a missed that, and b accepted it, but does not know that it is chosen."""
    cluster = elected("abc", "de")
    cluster.change("a", "abc", "de")
    for _ in range(3):
        cluster.settle()
        cluster.beat("a")
    cluster.stop("a")
    cluster.start(NodeId("a"))
    cluster.elect("c")
    cluster.beat("c")
    cluster.change("c", "cde")
    cluster.deliver(cluster.keep(Accept, to="bd"))
    cluster.deliver(cluster.keep(Accepted, to="c"))
    for _ in range(3):
        cluster.settle("cde")
        cluster.beat("c", "cde")
    assert cluster["c"].replica.summary().membership == Membership(frozenset("cde"))
    for _ in range(3):
        cluster.now_ns += 600 * MS
        cluster.ring("a")
        cluster.settle("ab")
        assert cluster["a"].replica.state.role is not Role.LEADER
    assert cluster["a"].replica.state.term > cluster["c"].replica.state.term  # b would promise


def test_the_old_voters_are_shown_until_the_new_ones_know_on_their_disks_that_the_change_is_over() -> None:
    cluster = grown()
    cluster.change("a", "ad")
    a = cluster["a"]
    while a.replica.state.membership.joint or a.replica.state.configured[-1].index > a.replica.state.commit:
        assert cluster.wires
        cluster.deliver([cluster.wires.pop(0)])
    assert a.replica.summary().membership.outgoing == frozenset("abc")
    assert a.replica.status().membership.outgoing == frozenset("abc")
    cluster.settle()
    for _ in range(3):
        cluster.beat("a")
    assert a.replica.summary().membership == Membership(frozenset("ad"))
    for name in "ad":
        assert (
            decode_acceptor_state(cluster[name].disk.hard_state).chosen
            >= a.replica.state.configured[-1].index
        )


def test_nothing_is_proposed_behind_a_membership_before_it_is_chosen() -> None:
    cluster = grown()
    cluster.wires = []
    request = cluster.change("a", "abcd")
    cluster.propose("a", b"x")
    sent = {value.index for _, _, message in cluster.keep(Accept) for value in message.values}
    (at,) = [placed.index for placed in cluster["a"].placed.values() if placed.request == request]
    assert max(sent) == at


def test_a_long_answer_to_a_candidate_comes_in_pieces() -> None:
    cluster = elected()
    for number in range(9):
        cluster.propose("a", b"%d" % number)
        cluster.settle("ab")
    cluster.stop("a")
    cluster.now_ns += 600 * MS
    cluster.ring("c")
    pieces = 0
    while cluster.wires:
        pieces += isinstance(cluster.wires[0][2], Promise)
        cluster.deliver([cluster.wires.pop(0)])
    assert pieces > 2
    assert len(cluster.applied("c")) == 9
    assert not cluster.keep(InstallSnapshot)


def test_a_snapshot_between_two_pieces_of_a_promise_says_nothing_about_the_first() -> None:
    """b accepted slots 2 to 6 from leader 2, and other values are chosen there at ballot 4. c asks b, and gets the first piece. Then b
    installs a's snapshot up to slot 4. The second piece must not make c take the first one for chosen."""
    cluster = Cluster()
    cluster.elect("b")
    for number in range(5):
        cluster.propose("b", b"old %d" % number)
    cluster.stop("b")
    cluster.elect("a", "ac")
    for number in range(4):
        cluster.propose("a", b"new %d" % number)
    cluster.deliver(cluster.keep(Accept, to="c"))
    cluster.deliver(cluster.keep(Accepted, to="a"))
    assert len(cluster.applied("a")) == 4
    cluster.wires = []  # so c has accepted them, and does not know that they are chosen
    term, state = cluster.truth[4].term, b"4"
    snapshot = InstallSnapshot(
        Term(4), Index(4), term, cluster.first, len(state), crc32(state), 0, state, crc32(state)
    )
    cluster.stop("a")
    cluster.start(NodeId("b"))
    cluster.now_ns += 600 * MS
    cluster.ring("c")
    while not (first := cluster.keep(Promise, sender="b")):
        cluster.deliver([cluster.wires.pop(0)])
    assert first[0][2].next > 4
    cluster.deliver([(NodeId("a"), NodeId("b"), snapshot)])
    assert cluster["b"].replica.state.commit == 4
    cluster.deliver(first)
    cluster.settle("bc")
    assert cluster.applied("c")[:4] == [b"new %d" % number for number in range(4)]


def test_a_voter_that_an_open_change_leaves_out_leads_and_completes_it() -> None:
    """c missed the change to {a b}, whose last entry is accepted and not known to be chosen: only the promises show it. c had shorter timeouts.
    When it gave up each time, a and b had promised in vain, and waited again."""
    cluster = elected()
    cluster.change("a", "ab")
    while cluster["b"].replica.state.log.last_index < 3:
        cluster.keep(Accept, to="c")
        cluster.deliver([cluster.wires.pop(0)])
    cluster.stop("a")
    cluster.start(NodeId("a"))
    cluster.wires = []
    cluster.elect("c")
    while (leader := cluster.leader()) is cluster["c"]:
        cluster.beat("c")
    assert leader is not None  # c handed over
    cluster.beat(leader.name)
    assert leader.replica.summary().membership == Membership(frozenset("ab"))


def test_a_leader_that_restarts_while_it_hands_the_cluster_to_a_new_voter_leads_again() -> None:
    """a proposed {d}, and d does not know yet that it is a voter. So nobody but a can lead, although the change leaves it out."""
    cluster = elected("a", "d")
    cluster.change("a", "a", "d")
    for _ in range(3):
        cluster.settle()
        cluster.beat("a")
    cluster.change("a", "d")
    a = cluster["a"]
    while a.replica.state.membership.joint:
        cluster.deliver([cluster.wires.pop(0)])
    cluster.stop("a")
    cluster.start(NodeId("a"))
    cluster.wires = []
    cluster.elect("a")
    while cluster.leader() is a:
        cluster.beat("a")
    assert cluster["d"].replica.state.role is Role.LEADER
    cluster.beat("d")
    assert cluster["d"].replica.summary().membership == Membership(frozenset("d"))
