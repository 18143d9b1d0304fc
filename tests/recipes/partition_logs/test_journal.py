"""A node's records outlive its process, with one sync for all partitions."""

import asyncio

from incumbent.recipes.partition_logs.journal import SharedJournal


def records(log):
    found = []
    while len(found) < log.end:
        run = log.read(len(found), 1000)
        found += [(run.epoch, payload) for payload in run.payloads]
    return found


async def test_records_and_cuts_of_many_partitions_are_there_after_a_restart(tmp_path):
    journal = await SharedJournal.open(tmp_path / "a", "lines", "a")
    for number in range(100):
        journal[number].log.append(1, [b"x", b"y", b"z"])
        journal.changed(number)
    writes = []
    persist = journal._storage.persist
    journal._storage.persist = lambda batch: (writes.append(batch), persist(batch))
    assert sorted(await journal.write()) == list(range(100))
    assert len(writes) == 1
    assert not journal.behind
    journal[7].log.cut(1)
    assert journal[7].stored == 1
    journal[7].log.append(2, [b"w"])
    journal.changed(7)
    assert journal[7].stored == 1
    await journal.write()
    assert journal[7].stored == 2
    journal.close()
    again = await SharedJournal.open(tmp_path / "a", "lines", "a")
    assert records(again[7].log) == [(1, b"x"), (2, b"w")]
    assert records(again[8].log) == [(1, b"x"), (1, b"y"), (1, b"z")]
    assert again[7].stored == 2
    assert again.head.disk == journal.head.disk
    assert again.head.processes == (*journal.head.processes, again.process)
    again.close()


async def test_what_is_cut_while_it_is_written_is_not_stored(tmp_path):
    journal = await SharedJournal.open(tmp_path / "a", "lines", "a")
    local = journal[0]
    local.log.append(1, [b"x", b"y", b"z"])
    journal.changed(0)
    writing = asyncio.ensure_future(journal.write())
    await asyncio.sleep(0)
    local.log.cut(1)
    local.log.append(2, [b"u", b"v"])
    journal.changed(0)
    await writing
    assert local.stored == 1
    await journal.write()
    assert local.stored == 3
    journal.close()
    again = await SharedJournal.open(tmp_path / "a", "lines", "a")
    assert records(again[0].log) == [(1, b"x"), (2, b"u"), (2, b"v")]
    again.close()
