"""Who has every acknowledged record, and so may lead."""

from incumbent.recipes.log.insync import InSyncSet

BOTH = InSyncSet(epoch=3, leader="a", minimum=2, in_sync={"a": "a1", "b": "b1"})


def test_a_replica_that_left_while_too_few_remained_may_lead():
    """Nothing was acknowledged since, because the leader alone is less than the minimum. A third replica ends that."""
    alone = BOTH.without("b")
    assert alone.may_lead("b", ["b1"])
    assert not alone.may_lead("c", ["c1"])
    three = alone.having("c", "c1")
    assert three.may_lead("c", ["c1"])
    assert not three.may_lead("b", ["b1"])


def test_a_disk_that_is_older_than_the_registered_process_is_a_new_replica():
    """P63: the image of last night lacks the process that runs since, and so does an empty disk."""
    restarted = BOTH.having("b", "b2")
    assert restarted.may_lead("b", ["b1", "b2", "b3"])
    assert not restarted.may_lead("b", ["b1", "b3"])
    assert not restarted.may_lead("b", ["x"])


def test_a_replica_with_a_new_disk_does_not_lead_by_an_old_wish():
    """P62: the leader asked for the process of the old disk, and the write landed late."""
    assert not BOTH.having("c", "c1").may_lead("c", ["c2"])


def test_before_the_minimum_was_reached_nothing_can_be_lacking():
    founded = InSyncSet(minimum=2).led_by("a", "a1", epoch=1, address="")
    assert founded.may_lead("b", ["b1"])
    second = founded.led_by("b", "b1", epoch=2, address="")
    assert second.may_lead("a", ["a1"])
    assert not second.may_lead("c", ["c1"])
    forced = InSyncSet(epoch=5, history=2, minimum=2, in_sync={"a": "a1"})
    assert not forced.may_lead("b", ["b1"])  # a was forced to lead, and has what it had
