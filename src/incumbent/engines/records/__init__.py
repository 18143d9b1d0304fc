"""Sessions, groups and cells on a `RecordStore`. The MySQL engine is built on it. Internal, and may change.

Why it is safe (`make records` checks these statements at every write):

- A session never ends before its lease. An observer deletes exactly the version that it has seen unchanged for a
  TTL, so a renewal that it missed defeats the deletion. See `engines.expiry`.
- Nothing returns. A record is created empty and then swapped, so a late request either fails or creates an empty
  record with a version of its own.
- One member leads. A claim reads the group and then the session, so the member was alive when it was first. A
  successor removes ended members with a swap before it claims.
- A guarded write never follows a successor's claim, because members and cells are in one record. It can still
  land between the end of its session and that swap.
- Tokens rise. A token is the incarnation followed by the revision at the join, which is never below the floor.
  The floor is raised before groups are deleted, and is read after a group's record exists.
- A write that may have succeeded is never reported as rejected. A repeated write conflicts with its first copy,
  so the client looks for its version among the group's ancestors. If the record has changed too often for that,
  or the server has changed, the outcome is unknown.
- A member is never skipped after its claim. Both are swaps that remove its mark, and nothing sets a mark again.
  A server that has lost writes may have the mark back, so it is only valid in one run of the server and in the
  member's epoch. The skip's write checks the run again, except with ``binlog_format=STATEMENT``. Each node of a
  Galera cluster has its own run. A dump that is loaded into a running server changes neither run nor epoch, and
  only stops skips once a client has noticed it.

`restores` has the rules for a loss of data and for another server.
"""
