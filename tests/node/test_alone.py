"""A leader answers renewals alone for a short time after a quorum has heard it, and no later leader ends such a lease too early."""

import pytest

from incumbent.ids import NodeId
from incumbent.kv.api import LEVEL, KvResultCode, LeaseGrant, LeaseRevoke
from incumbent.node.api import RequestRefused
from incumbent.node.leases import ALONE_NS, LeaseDeadlines
from tests.node.network import MS, SEVEN, TTL, Table, code, granted, others


def alone(table: Table) -> NodeId:
    """A leader that has granted lease 7, and answers its renewals alone."""
    leader = granted(table)
    table.nodes[leader].raise_level(LEVEL, table.now_ns)
    table.run_for(50 * MS)
    return leader


def hand_over(table: Table, old: NodeId) -> NodeId:
    """Another voter leads, and `old` does not know it. This takes less time than a quorum's last answer to `old` counts."""
    table.cut.add(old)
    followers = others(table, old)
    for follower in followers:
        table.nodes[follower].peer_lost(old, table.now_ns)

    def serving() -> list[NodeId]:
        return [node for node in followers if table.nodes[node].status().replica.serving]

    table.run_until(lambda: bool(serving()), within_ns=ALONE_NS)
    return serving()[0]


def test_a_renewal_is_answered_at_once_and_sends_nothing() -> None:
    table = Table()
    leader = alone(table)
    flying = len(table._flying)
    assert code(table.outcomes[table.renew(leader, SEVEN)]) is KvResultCode.OK
    assert len(table._flying) == flying


def test_before_all_voters_have_this_release_each_renewal_needs_a_quorum() -> None:
    table = Table()
    leader = granted(table)
    table.run_for(50 * MS)
    assert table.renew(leader, SEVEN) not in table.outcomes


def test_a_deposed_leader_answers_only_for_a_short_time() -> None:
    table = Table()
    old = alone(table)
    table.cut.add(old)
    table.run_for(ALONE_NS)
    assert isinstance(table.answer(table.renew(old, SEVEN)), RequestRefused)


def test_answers_that_were_under_way_for_long_prove_little() -> None:
    """What counts is when the heartbeat was sent, not when its answer arrived."""
    table = Table()
    old = alone(table)
    table.delay_ns = lambda: 30 * MS  # an answer comes 60 ms after its heartbeat left
    table.run_for(ALONE_NS)
    table.cut.add(old)
    table.run_for(50 * MS)
    assert table.renew(old, SEVEN) not in table.outcomes


def test_the_next_leader_waits_for_the_renewals_that_the_former_one_answered_alone() -> None:
    """P59: else the lease would end while its holder relies on it."""
    table = Table()
    old = alone(table)
    new = hand_over(table, old)
    acknowledged_ns = 0
    while table.renew(old, SEVEN) in table.outcomes:
        acknowledged_ns = table.now_ns
        table.tick()
    assert acknowledged_ns, "nobody led before that time was over"
    table.run_until(lambda: table.nodes[new].machine.lease_ttl_ns(SEVEN) is None)
    assert table.now_ns - acknowledged_ns >= TTL


def test_a_deposed_leader_says_of_no_lease_that_it_is_over() -> None:
    """The next leader may have granted it."""
    table = Table()
    old = alone(table)
    assert code(table.answer(table.submit(old, LeaseRevoke(SEVEN)))) is KvResultCode.OK
    new = hand_over(table, old)
    assert code(table.answer(table.submit(new, LeaseGrant(SEVEN, TTL)))) is KvResultCode.OK
    assert table.renew(old, SEVEN) not in table.outcomes


def test_after_a_checkpoint_the_leader_does_not_answer_alone() -> None:
    """P59: the next leader would give what the checkpoint left."""
    table = Table()
    leader = alone(table)
    table.run_for(8 * TTL // 10)
    last = table.nodes[leader].status().replica.last_index
    first = table.renew(leader, SEVEN)
    assert first not in table.outcomes
    assert code(table.answer(first)) is KvResultCode.OK
    assert table.nodes[leader].status().replica.last_index == last + 1
    assert table.renew(leader, SEVEN) in table.outcomes


def test_a_lease_whose_expiry_is_proposed_is_not_renewed_alone() -> None:
    """P58: the expiry may come without a checkpoint before it, when the leader's process was stopped."""
    leases = LeaseDeadlines()
    leases.start([(SEVEN, TTL, TTL)], 0)
    leases.alone_until_ns = 9 * TTL
    assert leases.renew_alone(SEVEN, 1)
    assert leases.due(2 * TTL).over == [SEVEN]
    assert not leases.renew_alone(SEVEN, 2 * TTL)


def test_one_of_four_followers_proves_nothing() -> None:
    table = Table("abcde")
    old = alone(table)
    table.delay_ns = lambda: 30 * MS
    table.run_for(ALONE_NS)
    table.cut.update(others(table, old)[1:])
    table.run_for(50 * MS)
    assert table.renew(old, SEVEN) not in table.outcomes


@pytest.mark.parametrize("nodes", ["a", "abcde"])
def test_any_number_of_voters_keeps_its_leases(nodes: str) -> None:
    table = Table(nodes)
    leader = alone(table)
    for _ in range(6):
        assert code(table.answer(table.renew(leader, SEVEN))) is KvResultCode.OK
        table.run_for(TTL // 2 - 20 * MS)
