"""No slot of a cache ever has two owners, and no old value is served."""

from collections import Counter
from random import Random

import pytest

from incumbent.errors import InvalidInput
from incumbent.recipes.cache_ring import slots
from incumbent.recipes.cache_ring.slots import (
    SLOTS,
    SlotNode,
    SlotOwner,
    SlotView,
    decode_slots,
    encode_slots,
    plan,
    slot_of,
)


def nodes_of(*names, **options):
    return {name: SlotNode(name, name, **options) for name in names}


def settled(view, nodes):
    while (after := plan(view, nodes, dict.fromkeys(nodes, view.version), 0)) is not None:
        view = after
    return view


def owners(view):
    return Counter(one.node for one in view.owners)


def test_a_key_s_slot_is_the_same_everywhere():
    """P66."""
    assert slot_of(b"123456789") == 0xCBF43926 % SLOTS  # the check value of CRC-32


def test_each_node_gets_its_share_and_nothing_else_moves():
    """P68."""
    two = settled(SlotView(), nodes_of("a", "b"))
    three = settled(two, nodes_of("a", "b", "c"))
    assert owners(three) == {"a": 1365, "b": 1365, "c": 1366}
    moved = [
        after for before, after in zip(two.owners, three.owners, strict=True) if before.node != after.node
    ]
    assert {one.node for one in moved} == {"c"}
    heavy = settled(SlotView(), {"a": SlotNode("a", "a", weight=3), "b": SlotNode("b", "b")})
    assert owners(heavy) == {"a": 3 * SLOTS // 4, "b": SLOTS // 4}


def test_a_dead_node_s_slots_have_owners_after_one_view():
    before = settled(SlotView(), nodes_of("a", "b", "c"))
    after = plan(before, nodes_of("a", "c"), {}, 0)
    assert set(owners(after)) == {"a", "c"}
    assert not any(one.next for one in after.owners)


def test_a_slot_moves_only_after_its_owner_has_stopped():
    """P67."""
    one = settled(SlotView(), nodes_of("a"))
    asked = plan(one, nodes_of("a", "b"), {"a": one.version}, 0)
    moving = [slot for slot, owner in enumerate(asked.owners) if owner.next == "b"]
    assert len(moving) == slots.MOVES_MAX
    assert not asked.serves(moving[0], "a")
    assert plan(asked, nodes_of("a", "b"), {"a": one.version}, 0) is None  # a has not seen that view
    moved = plan(asked, nodes_of("a", "b"), {"a": asked.version}, 0)
    assert moved.serves(moving[0], "b")
    assert moved.owners[moving[0]].epoch == moved.version


def test_a_node_that_lost_a_slot_and_got_it_back_begins_it_empty():
    """P67: it slept meanwhile, and never saw that another node had the slot."""
    before = settled(SlotView(), nodes_of("a"))
    between = settled(before, nodes_of("a", "b"))
    after = settled(between, nodes_of("a"))
    for old, other, new in zip(before.owners, between.owners, after.owners, strict=True):
        assert new.node == "a"
        assert (new.epoch == old.epoch) == (other.node == "a")


def test_a_node_stops_anew_for_each_move():
    """P67: what it said about an earlier view does not count."""
    first = settled(SlotView(), nodes_of("a"))
    again = settled(settled(first, nodes_of("a", "b")), nodes_of("a"))
    asked = plan(again, nodes_of("a", "b"), {"a": again.version}, 0)
    assert plan(asked, nodes_of("a", "b"), {"a": again.version}, 0) is None
    assert plan(asked, nodes_of("a", "b"), {"a": asked.version}, 0) is not None


def test_a_move_elsewhere_changes_nothing_for_other_slots():
    """P68: so no client of theirs is refused."""
    two = settled(SlotView(), nodes_of("a", "b"))
    three = settled(two, nodes_of("a", "b", "c"))
    assert all(old == new for old, new in zip(two.owners, three.owners, strict=True) if new.node != "c")


def test_copies_lie_in_other_zones():
    nodes = {name: SlotNode(name, name, zone=zone) for name, zone in (("a", "x"), ("b", "x"), ("c", "y"))}
    view = settled(SlotView(), nodes)
    for key in (b"1", b"2", b"3", b"4", b"5"):
        first, second = view.copies(key, 2)
        assert first == view.owner(key)
        assert first.zone != second.zone
    assert len(view.copies(b"1", 9)) == 3


def test_a_killed_process_and_its_replacement_count_as_one_copy():
    servers = {"1": "a", "2": "b", "3": "a"}
    view = settled(SlotView(), {id_: SlotNode(id_, name, f"{name}:1") for id_, name in servers.items()})
    for key in (b"1", b"2", b"3", b"4", b"5"):
        assert sorted(node.address for node in view.copies(key, 3)) == ["a:1", "b:1"]


def test_a_view_is_stored_and_read():
    view = settled(SlotView(), nodes_of("a", "b", address="10.0.0.7:1"))
    assert decode_slots(encode_slots(view)) == view
    with pytest.raises(InvalidInput):
        decode_slots(b"something else")


class World:
    """Three nodes and a coordinator that decides on what it read a while ago; chance does the rest."""

    def __init__(self, seed):
        self.rng = Random(seed)
        self.view = SlotView(owners=(SlotOwner("", 0),) * 3)
        self.views = dict.fromkeys("abc", self.view)  # the newest that each node has seen
        self.ids = dict.fromkeys("abc", "")  # of its session, as the node believes
        self.alive = {}  # session -> the version up to which it has stopped
        self.sessions = 0
        self.read = []
        self.truth = [0] * 3
        self.caches = {name: [(0, None)] * 3 for name in "abc"}  # slot -> epoch, value

    def run(self):
        acts = {
            self.join: 8,
            self.end: 4,
            self.look: 12,
            self.decide: 14,
            self.see: 25,
            self.write: 10,
            self.answer: 20,
        }
        for _ in range(400):
            (act,) = self.rng.choices(list(acts), list(acts.values()))
            act()
            for slot in range(3):
                assert sum(self.serves(name, slot) for name in "abc") <= 1, "two nodes serve one slot"

    def serves(self, name, slot):
        here = (
            self.ids[name] if self.ids[name] in self.alive else ""
        )  # its lease ends before the engine ends the session
        return self.views[name].serves(slot, here)

    def join(self):
        name = self.rng.choice("abc")
        if self.ids[name] not in self.alive:
            self.sessions += 1
            self.ids[name] = f"{name}{self.sessions}"
            self.alive[self.ids[name]] = 0

    def end(self):
        if self.alive:
            del self.alive[self.rng.choice(list(self.alive))]

    def look(self):
        self.read.append((self.view, dict(self.alive)))

    def decide(self):
        if self.read:
            view, seen = self.read.pop(self.rng.randrange(len(self.read)))
            after = plan(view, {one: SlotNode(one, one) for one in seen}, seen, 0) if seen else None
            if (
                after is not None and view.version == self.view.version
            ):  # the write is guarded by the version that was read
                self.view = after

    def see(self):
        name = self.rng.choice("abc")
        self.views[name] = self.view
        if self.ids[name] in self.alive:
            self.alive[self.ids[name]] = self.view.version

    def write(self):
        slot = self.rng.randrange(3)
        for name in "abc":
            if self.serves(name, slot):
                self.truth[slot] += 1
                self.caches[name][slot] = (self.views[name].owners[slot].epoch, self.truth[slot])

    def answer(self):
        name, slot = self.rng.choice("abc"), self.rng.randrange(3)
        if self.serves(name, slot):
            epoch, value = self.caches[name][slot]
            if epoch == self.views[name].owners[slot].epoch:
                assert value in (None, self.truth[slot]), "an old value is served"


@pytest.mark.slow
def test_chance_finds_no_slot_with_two_owners_and_no_old_value():
    """P67."""
    for seed in range(300):
        World(seed).run()


@pytest.mark.slow
@pytest.mark.parametrize("how", ["stopped", "killed"])
def test_restarting_one_of_three_nodes_changes_only_its_own_slots(how):
    """A killed process stays a member until its session expires, so it is listed beside its successor."""
    nodes = {f"1{name}": SlotNode(f"1{name}", name, f"{name}:1") for name in "abc"}
    view = settled(SlotView(), nodes)
    for name in "bca":
        before = view
        successor = {f"2{name}": SlotNode(f"2{name}", name, f"{name}:1")}
        if how == "killed":
            view = settled(view, nodes | successor)
        del nodes[f"1{name}"]
        if how == "stopped":
            view = settled(view, nodes)
        nodes |= successor
        view = settled(view, nodes)
        changed = Counter(was.node for was, now in zip(before.owners, view.owners, strict=True) if was != now)
        assert changed == {f"1{name}": owners(before)[f"1{name}"]}
        assert owners(view)[f"2{name}"] == changed[f"1{name}"]


def test_a_ring_without_nodes_needs_one_view_and_no_further_writes():
    empty = plan(settled(SlotView(), nodes_of("a")), {}, {}, 0)
    assert owners(empty) == {"": SLOTS}
    assert plan(empty, {}, {}, 0) is None
    again = plan(empty, nodes_of("b"), {}, 0)
    assert set(again.owners) == {SlotOwner("b", again.version)}
