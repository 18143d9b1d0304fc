"""A replicated log: one leader appends, followers copy, and what the in-sync replicas have is never lost.

`epochs`: the records and the epochs in which they were written. `insync`: which replicas have everything, as one cell of the
engine. `leader` and `follower`: what each side does with a message. All four are pure. `journal`: a replica's records on its disk.

`lineage` and `comparison` (pure): what happens when the engine and the disks disagree. `stall` (pure): when a
leader steps down. `aside`: where a journal goes that cannot be used.

The rules that keep acknowledged records:

1. A follower acknowledges what is on its own disk *and* was compared with the present leader's log; never its own end, which may be a
   former leader's.
2. The commit point is the lowest acknowledgement of the in-sync set, the leader's own disk included. It stands still while the set
   that the cell is known to hold is smaller than the minimum, and until the set has a record of the leader's own epoch.
3. A replica leaves the set in the cell first, and stops counting afterwards. A replica that joins holds the commit point back from
   the moment the write is sent, and counts for the minimum when the cell is known to have it.
4. A write of the cell without an answer may still land. The leader writes the cell again; then the old write is refused for good.
5. A follower cuts its log by epochs, never by its commit point, and only on the connection on which it asked. It takes records after
   the leader compared the whole log.
6. Each start of a process needs a new epoch to lead.
7. The next leader comes from the in-sync set, or from the replicas that left it while fewer than the minimum remained.
8. A replica is a name and the processes that its journal names. An empty disk, or an older copy of one, lacks the process that the cell
   names, and is a new replica.
9. Nobody else leads without force. Force begins a new history.
10. The cell is trusted only if it covers the lineage on the replica's disk, and a log only if its last write
    is intact. Otherwise the replicas compare their logs first.
"""
