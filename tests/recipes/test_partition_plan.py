"""Each partition is led by a replica that has every acknowledged record, in an epoch of its own."""

from collections import Counter
from random import Random

import msgspec
import pytest

from incumbent.errors import InvalidInput
from incumbent.recipes.log.insync import REPLICAS_MAX, InSyncSet
from incumbent.recipes.partitions import plan as partition_plan
from incumbent.recipes.partitions.plan import (
    InSyncReport,
    PartitionMember,
    plan_partitions,
    reported_partitions,
)
from incumbent.recipes.partitions.table import (
    EXCEPTIONS_MAX,
    GROUPS_MAX,
    PARTITION_NODES_MAX,
    PARTITIONS_MAX,
    PartitionGroup,
    PartitionNode,
    PartitionRules,
    PartitionTable,
    decode_partitions,
    encode_partitions,
    partition_changes,
)


def members_of(names, **said):
    return {name: PartitionMember("", name, id=f"{name}1", heard=2**62, **said) for name in names}


def table_of(partitions, replicas=3, minimum=2):
    return PartitionTable(rules=PartitionRules(partitions=partitions, replicas=replicas, minimum=minimum))


def settled(table, members):
    while (after := plan_partitions(table, members, 0)) is not None:
        table = after
    return table


def leaders(table):
    return Counter(table.at(partition).leader for partition in range(table.rules.partitions))


def report(members, reporter, follower, in_sync, table, partitions=None, number=1):
    """The members, one of which says so."""
    where = reported_partitions(table, partitions)
    said = InSyncReport(number, members[follower].id, in_sync, table.version, *where)
    return {**members, reporter: msgspec.structs.replace(members[reporter], report=said)}


def test_leaders_are_balanced_also_after_one_died():
    members = members_of("abcd")
    assert plan_partitions(table_of(12), members_of("ab"), 0).groups == ()  # too few
    table = settled(table_of(24), members)
    assert leaders(table) == {"a": 6, "b": 6, "c": 6, "d": 6}
    del members["a"]
    after = plan_partitions(table, members, 0)
    assert leaders(after) == {"b": 8, "c": 8, "d": 8}
    assert settled(after, members) == after


def test_one_small_event_for_millions():
    members = members_of("abc")
    table = settled(table_of(2_000_000), members)
    del members["a"]
    after = plan_partitions(table, members, 0)
    assert {group.state.leader for group in after.groups} == {"b", "c"}
    assert after.exceptions == {}
    assert len(encode_partitions(after)) < 10_000
    told = partition_changes("b", table, after, served=True, serves=True)
    assert sum(len(change.partitions) for change in told) == 2_000_000  # all have one replica less


def test_who_left_while_too_few_remained_may_lead_and_nobody_else():
    """P60."""
    members = members_of("abc")
    table = settled(table_of(1), members)
    for gone in "abc":
        table = settled(table, members := {name: one for name, one in members.items() if name != gone})
    assert table.at(0).leader == ""
    assert set(table.at(0).eligible) == {"b", "c"}
    again = {name: msgspec.structs.replace(one, id=f"{name}2") for name, one in members_of("abc").items()}
    assert settled(table, {"a": again["a"]}).at(0).leader == ""  # it was out when the others went on
    other_disk = {"b": msgspec.structs.replace(again["b"], disk="new")}
    assert settled(table, other_disk).at(0).leader == ""
    assert settled(table, {"b": again["b"]}).at(0).leader == "b"
    forced = settled(table, {"a": msgspec.structs.replace(again["a"], unclean=True)}).at(0)
    assert (forced.leader, forced.history) == ("a", 2)


def test_all_that_were_in_sync_lead_after_a_power_cut():
    """P60."""
    table = settled(settled(table_of(3), members_of("abc")), {})
    assert set(table.at(0).eligible) == {"a", "b", "c"}
    for name in "abc":
        assert settled(table, members_of(name)).at(0).leader == name


def test_a_report_on_an_old_epoch_is_refused():
    """P62."""
    members = members_of("abc")
    first = settled(table_of(1), members)
    old = report(members, "a", "b", False, first)
    restarted = {**old, "a": msgspec.structs.replace(old["a"], id="a2")}
    table = settled(first, restarted)  # it is over, b leads; the new process says what the former one said
    table = settled(table, report(restarted, "b", "a", True, table))
    assert table.at(0).leader == "a"  # again, in a new epoch
    late = {
        **restarted,
        "a": msgspec.structs.replace(
            restarted["a"], report=msgspec.structs.replace(old["a"].report, number=9)
        ),
    }
    assert "b" in settled(table, late).at(0).in_sync


def test_a_process_that_joins_anew_counts_after_it_was_reported():
    """P63."""
    members = members_of("abc")
    table = settled(table_of(1), members)
    said = report(members, "a", "c", True, table)
    said["c"] = msgspec.structs.replace(said["c"], id="c2")  # what c1 had, c2 may lack
    table = settled(table, said)
    assert set(table.at(0).in_sync) == {"a", "b"}
    table = settled(table, report(said, "a", "c", True, table, number=2))
    assert set(table.at(0).in_sync) == {"a", "b", "c"}


def test_leaders_move_back_in_batches_when_their_nodes_are_in_sync():
    """P65."""
    members = members_of("abc")
    table = settled(table_of(300), members)
    away = {name: members[name] for name in "bc"}
    table = settled(table, away)
    members["a"] = msgspec.structs.replace(members["a"], id="a2")
    table = settled(table, members)
    assert leaders(table)["a"] == 0  # it is back, and lacks records
    for reporter in "bc":
        members = report(members, reporter, "a", True, table)
    slow = {**members, "c": msgspec.structs.replace(members["c"], heard=table.version)}
    after = settled(table, slow)
    moved = sum(group.state.leader == "a" for group in after.groups)
    assert moved == partition_plan.LEADERS_MOVED_MAX  # the next go when c has heard of these
    assert leaders(settled(after, members)) == leaders(settled(table_of(300), members))


def test_a_node_that_drains_leads_only_what_nobody_else_can():
    members = members_of("abc")
    table = settled(table_of(12), members)
    members["a"] = msgspec.structs.replace(members["a"], drains=True)
    table = settled(table, members)
    assert set(leaders(table)) == {"b", "c"}
    assert all("a" in table.at(partition).in_sync for partition in range(12))
    assert leaders(settled(table, {"a": members["a"]})) == {"a": 12}


def test_a_new_node_gets_its_share_after_it_has_caught_up():
    members = members_of("abc")
    table = settled(table_of(12), members)
    members |= members_of("d")
    table = settled(table, members)
    assert leaders(table)["d"] == 0
    assert all(len(table.at(partition).in_sync) == 3 for partition in range(12))
    for number in range(1, 4):
        for reporter in "abc":
            members = report(members, reporter, "d", True, table, number=number)
        table = settled(table, members)
    assert leaders(table) == {"a": 3, "b": 3, "c": 3, "d": 3}
    assert all(set(table.at(partition).in_sync) == set(table.replicas(partition)) for partition in range(12))


def test_a_replica_leaves_the_set_when_the_one_that_takes_its_place_is_in():
    """P60: a and b die while d still copies. c has everything, so c leads, and d does not."""
    members = members_of("abcd")
    table = settled(settled(table_of(12), members_of("abc")), members)
    moved = next(number for number in range(12) if set(table.replicas(number)) == {"a", "b", "d"})
    assert set(table.at(moved).in_sync) == {"a", "b", "c"}
    table = settled(table, {name: members[name] for name in "cd"})
    assert table.at(moved).leader == "c"
    assert "d" not in table.at(moved).in_sync


def test_single_partitions_differ_until_their_group_has_a_new_leader():
    members = members_of("abc")
    table = settled(table_of(2560), members)
    one = next(number for number in range(256) if table.at(number).leader == "a")
    table = settled(table, report(members, "a", "b", False, table, (one, one + 256)))
    assert set(table.exceptions) == {one, one + 256}
    assert set(table.at(one).in_sync) == {"a", "c"}
    assert set(table.at(one + 512).in_sync) == {"a", "b", "c"}
    most = tuple(range(one, 2560, 256))[:8]
    turned = settled(table, report(members, "a", "b", False, table, most, number=2))
    assert len(turned.exceptions) == 2  # those that still have b
    del members["b"]
    table = settled(table, members)
    assert table.exceptions == {}


def test_the_size_is_bounded():
    members = members_of([f"{name:02}" + "n" * 62 for name in range(64)])
    table = settled(table_of(1_000_000, 7), members)
    assert "x" not in settled(table, {**members, **members_of("x")}).nodes
    rng = Random(1)
    first = next(iter(members))
    led = [number for number, group in enumerate(table.groups) if group.state.leader == first]
    many = [number + 256 * at for number in led for at in range(500)]
    with pytest.raises(InvalidInput, match="partitions"):
        reported_partitions(table, many)
    for number in range(1, 7):
        chosen = rng.sample(many, 800)
        follower = table.replicas(led[0])[number]
        table = settled(table, report(members, first, follower, False, table, chosen, number))
        assert len(table.exceptions) <= EXCEPTIONS_MAX
    assert len(table.exceptions) > EXCEPTIONS_MAX // 2


def test_the_largest_table_fits_into_the_cells_of_every_engine():
    rng = Random(1)
    disks = {rng.randbytes(32).hex(): rng.randbytes(32).hex() for _ in range(PARTITION_NODES_MAX)}

    def any_state(replicas):
        names = rng.sample(replicas, rng.randint(1, len(replicas)))
        sets = [{name: disks[name] for name in half} for half in (names[::2], names[1::2])]
        return InSyncSet(
            minimum=9, epoch=rng.randrange(2**40), leader=names[0], in_sync=sets[0], eligible=sets[1]
        )

    groups = [rng.sample(list(disks), REPLICAS_MAX) for _ in range(GROUPS_MAX)]
    table = PartitionTable(
        nodes={name: PartitionNode(rng.randbytes(20).hex(), rng.randbytes(32).hex()) for name in disks},
        groups=tuple(PartitionGroup(tuple(group), any_state(group)) for group in groups),
        exceptions={
            partition: any_state(groups[partition % GROUPS_MAX])
            for partition in rng.sample(range(PARTITIONS_MAX), EXCEPTIONS_MAX)
        },
    )
    assert len(encode_partitions(table)) < 256 * 1024


def test_a_table_is_stored_and_read():
    table = settled(table_of(12), members_of("abc"))
    assert decode_partitions(encode_partitions(table)) == table
    with pytest.raises(InvalidInput):
        decode_partitions(b"something else")


@pytest.mark.parametrize(
    "rules", [{"partitions": 0}, {"replicas": 17}, {"replicas": 2, "minimum": 3}, {"partitions": 10**9}]
)
def test_rules_out_of_bounds_are_refused(rules):
    with pytest.raises(InvalidInput):
        PartitionRules(**rules).check()


def test_a_node_hears_what_is_new_for_it():
    members = members_of("abcd")
    before = settled(table_of(8), members)
    told = list(partition_changes("a", table_of(8), before, served=False, serves=True))
    assert [partition for change in told if change.leads for partition in change.partitions] == [0, 4]
    assert sum(len(change.partitions) for change in told) == 6  # its copies
    del members["b"]
    after = settled(before, members)
    told = list(partition_changes("c", before, after, served=True, serves=True))
    (change,) = (one for one in told if one.leads and one.epoch == after.version)
    assert before.at(change.partitions[0]).leader == "b"
    is_new = [one.epoch == after.version for one in told]
    assert is_new == sorted(is_new, reverse=True)  # clients wait for new leaders
    assert False in is_new
    apart = msgspec.structs.replace(after, exceptions={0: after.at(1)})
    assert list(partition_changes("a", apart, table_of(8), served=True, serves=True))  # the table was deleted
    lost = list(partition_changes("a", after, after, served=True, serves=False))
    assert len(lost) == leaders(after)["a"]
    assert not any(change.leads for change in lost)


def test_a_node_that_never_comes_back_is_forgotten_and_others_get_its_copies():
    members = members_of("abcd")
    table = settled(table_of(24), members)
    del members["a"]
    table = settled(table, members)
    assert any("a" in group.replicas for group in table.groups)
    members["b"] = msgspec.structs.replace(members["b"], removes=("a",))
    after = settled(table, members)
    assert "a" not in after.nodes
    assert all(set(group.replicas) == set("bcd") for group in after.groups)
    assert leaders(after) == leaders(table)


def test_a_node_that_lives_or_is_needed_is_not_removed():
    members = members_of("abcd", removes=("a",))
    table = settled(table_of(24), members)
    assert "a" in table.nodes
    members = members_of("abc", removes=("a",))
    table = settled(table_of(24), members)
    del members["a"]
    assert "a" in settled(table, members).nodes


def test_what_only_a_removed_node_had_is_led_by_nobody_without_force():
    """P60."""
    members = members_of("abcd")
    table = settled(table_of(24, replicas=2, minimum=1), members)
    for name in "ab":  # one after the other: what both had is with b alone
        del members[name]
        table = settled(table, members)
    members["c"] = msgspec.structs.replace(members["c"], removes=("b",))
    table = settled(table, members)
    assert "b" not in table.nodes
    assert leaders(table)[""] > 0
    members["c"] = msgspec.structs.replace(members["c"], unclean=True)
    members["d"] = msgspec.structs.replace(members["d"], unclean=True)
    assert leaders(settled(table, members))[""] == 0
