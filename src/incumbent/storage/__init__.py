"""One voter's disk. A voter that forgets a vote or an acknowledged entry can cause two leaders, so a start proves that nothing is missing.

    data_dir/
      identity.json             the cluster, the node and the id of this disk
      addresses.json            where the other members were reached last
      lock                      held by the running process
      log/0000000001.segment    records, 64 MiB to a file
      snapshots/….snapshot      the machine's state, by log index

The disk's id is part of the voter's identity: the other voters refuse a directory that was wiped.

**Records.** A record holds what must become durable together. One checksum covers the record and a random salt, so that no stored value
can pass for a record. The other covers all records before it, too, so that none can be missing. All records of one write are a batch; the
next one is written only after the sync of this one. So a start can tell an interrupted write from damage:

- a bad record, then nothing or good records of the same batch: the process crashed while writing, and nothing was acknowledged. It is cut;
- a bad record, then a good one of a later batch: acknowledged data is damaged;
- segments that do not continue each other, a gap, or fewer than the log names: a segment is missing or old;
- no zeros at the end of a file: the file was cut, by a bad copy for example;
- a snapshot that is missing or damaged, although the log needs it;
- the id of another disk: the log was copied between nodes.

In all cases but the first the node does not start and writes nothing. The error names the file, the offset and the fix: move the directory
away and run `incumbent cluster replace`. Limit: damage to the very last batch looks like an interrupted write. So does a disk that loses
its newest batches as a whole. Only the copies of the other voters protect there.

**Order of writes.** A new segment is durable under its name before the old one is sealed. A segment is deleted after the log has said that
a snapshot replaces it. A snapshot is written by a thread, in chunks with a checksum each, while the machine goes on: values are immutable.
The log names it after it is durable.

**Errors.** The first error of a write or sync is final. After a failed sync the kernel marks the pages as clean, so a second sync would
succeed without writing. The process stops with `StorageFailed`. Every start syncs the files and reads them from the disk, not from the
cache.

The format is our own, not SQLite's: one flipped bit in SQLite's log silently dropped 51 of 100 commits, and failed syncs of checkpoints were
not reported.
"""
