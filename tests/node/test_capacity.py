"""The state has limits: new members are refused beyond them, and existing members are not affected."""

from random import Random

import pytest

from incumbent.ids import LeaseId, NodeId
from incumbent.kv.api import Command, DeleteRange, KvResultCode, LeaseGrant, LeaseRevoke, PutKey, Txn
from incumbent.kv.machine import Machine
from incumbent.kv.state import KEY_BYTES
from incumbent.node.api import RefusedReason, RequestDone, RequestRefused
from incumbent.node.limits import Limits
from tests.node.network import MS, TTL, Table, code

KIB = 1024
FULL = Limits(sessions_max=3, stored_bytes_max=12 * KIB)


def refused(table: Table, command: Command) -> str:
    """Why; empty when it was done."""
    outcome = table.answer(table.submit(table.leader(), command))
    if isinstance(outcome, RequestDone):
        assert outcome.result.code is KvResultCode.OK
        return ""
    assert isinstance(outcome, RequestRefused)
    assert outcome.reason is RefusedReason.OVERLOADED
    return outcome.detail


def grant(number: int) -> LeaseGrant:
    return LeaseGrant(LeaseId(number), 60 * TTL)


def test_one_session_too_many_is_refused_and_the_others_go_on() -> None:
    table = Table(limits=FULL)
    leader = table.leader()
    asked = [
        table.submit(leader, grant(number)) for number in range(1, 9)
    ]  # none is applied before the last is asked
    done = [isinstance(table.answer(request), RequestDone) for request in asked]
    assert done == [True] * 3 + [False] * 5
    assert "sessions_max" in refused(table, grant(9))
    assert refused(table, grant(1)) == "", "a repeated request finds its own session"
    assert code(table.answer(table.renew(leader, LeaseId(1)))) is KvResultCode.OK
    assert refused(table, LeaseRevoke(LeaseId(1))) == ""
    assert refused(table, grant(9)) == ""


def test_a_full_state_takes_no_new_keys_and_lets_go_of_old_ones() -> None:
    table = Table(limits=FULL)
    size = 2 * KIB - KEY_BYTES - 2
    added = [refused(table, PutKey(b"k%d" % number, bytes(size))) for number in range(7)]
    assert [bool(why) for why in added] == [False] * 5 + [True] * 2
    assert "stored_bytes_max" in added[-1]
    assert refused(table, PutKey(b"k0", bytes(size + KIB))) == "", "a sixth is kept for keys that exist"
    assert refused(table, PutKey(b"k0", bytes(size + 3 * KIB)))
    leave = Txn(then=(DeleteRange(b"k1"), PutKey(b"l1", b"")))
    assert refused(table, leave) == ""
    assert refused(table, PutKey(b"k6", bytes(100))) == ""


def test_what_is_deleted_twice_at_once_makes_room_once() -> None:
    table = Table(limits=FULL)
    assert refused(table, PutKey(b"k", bytes(9 * KIB))) == ""
    leader = table.leader()
    swaps = [Txn(then=(DeleteRange(b"k"), PutKey(b"n%d" % number, bytes(9 * KIB)))) for number in range(5)]
    asked = [table.submit(leader, swap) for swap in swaps]
    assert [isinstance(table.answer(request), RequestDone) for request in asked] == [True] + [False] * 4


def test_nodes_with_other_limits_have_the_same_state() -> None:
    """Only the leader decides, before the log has it."""
    table = Table(limits=FULL)
    leader = table.leader()
    follower = next(node for node in table.ids if node != leader)
    table.crash(follower)
    table._limits = Limits(sessions_max=1, stored_bytes_max=KIB)
    table.start(follower)
    for number in range(1, 4):
        assert refused(table, grant(number)) == ""
        assert refused(table, PutKey(b"k%d" % number, bytes(KIB))) == ""
    table.run_for(200 * MS)
    assert len({node.machine.snapshot() for node in table.nodes.values()}) == 1


def test_the_stored_bytes_are_those_of_any_history() -> None:
    """Counted at each change, and when a snapshot is loaded."""
    random = Random(1)
    table = Table("a", limits=Limits(snapshot_entries=20, stored_bytes_max=100 * KIB))
    refused(table, grant(1))
    for _ in range(300):
        key = b"%d" % random.randrange(20)
        put = PutKey(key, bytes(random.randrange(4000)), LeaseId(random.randrange(2)))
        refused(table, random.choice((put, DeleteRange(key, b"5"))))
    (machine,) = (node.machine for node in table.nodes.values())
    assert 0 < machine.cell_bytes == sum(machine.sizes(b"", b"~", leased=False).values()) <= 100 * KIB
    assert 0 < machine.member_bytes == sum(machine.sizes(b"", b"~", leased=True).values()) <= 100 * KIB
    restart(table, table._limits)
    from_snapshot = Machine()
    from_snapshot.restore(machine.applied, machine.snapshot())
    for loaded in (table.nodes[NodeId("a")].machine, from_snapshot):
        assert (loaded.cell_bytes, loaded.member_bytes) == (machine.cell_bytes, machine.member_bytes)


def restart(table: Table, limits: Limits) -> None:
    table.crash(NodeId("a"))
    table._limits = limits
    table.start(NodeId("a"))
    table.leader()


@pytest.mark.parametrize("cells_kib", [0, 9, 11, 100])
def test_members_have_the_same_room_whatever_cells_are_stored(cells_kib: int) -> None:
    table = Table("a")
    assert refused(table, PutKey(b"cell", bytes(cells_kib * KIB))) == ""
    restart(table, FULL)
    assert refused(table, grant(1)) == ""
    value = bytes(2 * KIB - KEY_BYTES - 2)
    joined = [refused(table, PutKey(b"m%d" % number, value, LeaseId(1))) for number in range(6)]
    assert joined[:5] == [""] * 5
    assert "bytes of members" in joined[5]
    assert bool(refused(table, PutKey(b"new cell", bytes(KIB)))) == (cells_kib > 0)
    assert refused(table, PutKey(b"cell", b"x" * cells_kib * KIB)) == "", "the cell does not grow"


def test_pending_cell_writes_leave_room_for_members() -> None:
    table = Table(limits=FULL)
    assert refused(table, grant(1)) == ""
    leader = table.leader()
    commands = PutKey(b"cell", bytes(9 * KIB)), PutKey(b"member", bytes(9 * KIB), LeaseId(1))
    requests = [table.submit(leader, command) for command in commands]
    assert all(isinstance(table.answer(request), RequestDone) for request in requests)


def test_rejected_transaction_reserves_nothing() -> None:
    table = Table(limits=FULL)
    assert refused(table, grant(1)) == ""
    cell = PutKey(b"cell", bytes(9 * KIB))
    assert refused(table, Txn(then=(cell, PutKey(b"member", bytes(20 * KIB), LeaseId(1)))))
    assert refused(table, cell) == ""


def test_stored_sessions_over_the_limit_still_renew_and_join() -> None:
    table = Table("a")
    assert [refused(table, grant(number)) for number in range(1, 7)] == [""] * 6
    restart(table, FULL)
    for lease in map(LeaseId, range(1, 7)):
        assert code(table.answer(table.renew(table.leader(), lease))) is KvResultCode.OK
        assert refused(table, PutKey(b"m%d" % lease, b"", lease)) == ""
    assert "raise sessions_max" in refused(table, grant(7))
