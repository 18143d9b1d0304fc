"""What a follower obeys."""

from types import SimpleNamespace

from incumbent.recipes.log.messages import LogCut, LogRecords
from incumbent.recipes.partition_logs.following import FollowedPartitions
from incumbent.recipes.partition_logs.frames import LogFrame
from incumbent.recipes.partition_logs.journal import SharedJournal
from incumbent.recipes.partition_logs.leading import NodeStream
from incumbent.recipes.partitions.table import PartitionTable


async def test_what_came_over_a_former_connection_or_in_a_former_epoch_is_not_obeyed(tmp_path):
    """P64: a copy of "cut here" would take records that this node has got, and acknowledged, since."""
    journal = await SharedJournal.open(tmp_path, "lines", "b")
    followed = FollowedPartitions(
        "lines", "b", SimpleNamespace(table=PartitionTable()), journal, journal.changed, None
    )
    former, present = NodeStream(lambda *_: None), NodeStream(lambda *_: None)
    followed._streams["a"] = former
    followed.follow(0, "a", 7)
    followed._take(former, LogFrame(0, LogRecords(7, 7, 0, (b"x",), 0)))
    followed._streams["a"] = present
    followed.follow(0, "a", 8)
    followed._take(present, LogFrame(0, LogRecords(8, 8, 1, (b"y",), 0)))
    followed._take(former, LogFrame(0, LogCut(8, 0, 0)))
    followed._take(present, LogFrame(0, LogCut(7, 0, 0)))
    assert journal[0].log.end == 2
    followed._take(present, LogFrame(0, LogCut(8, 7, 1)))
    assert journal[0].log.end == 1
    journal.close()
