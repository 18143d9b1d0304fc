"""The operations as Lua scripts on keys of one slot. The server runs each script atomically.

The scripts are in `sessions`, `members`, `cells` and `server`, and their shared functions in `prelude`. They use the keys
below. A number in parentheses is the release that added a field, and earlier releases ignore that field.

    {ns}meta        hash, with these fields:
        uuid, format, incarnation           identify the data
        created (0.6.0)                     when the data was created, in µs
        revision                            counts all changes
        floor                               the highest join revision of any deleted group
        forgotten                           the revision at which a group was last deleted
        longest                             the highest `lasts` of the live sessions, for the wait after a loss of data
        longest_until                       when that session expires, in ms
        replid, epoch (0.4.0)               the signs that revealed the last failover
        inherited (0.4.0)                   the revision that the new primary began with
        noticed (0.4.0)                     when that failover was recorded, or the server started from a snapshot (0.9.0)
        wait_until (0.4.0)                  no term starts before this time, in ms. Since 0.9.0, a restart from a snapshot and
                                            a client that has noticed a loss of data set it too, and earlier releases obey it
        examined (0.9.0)                    the last `run` that was checked for a snapshot. Earlier releases update only `run`
        run (0.5.0)                         the replication ID, which reveals a restart
        restart (0.5.0)                     when the last restart was noticed, and the revision then
        s:<id> (0.5.0)                      what `revive` needs to create that session's key again. The number of
                                            revivals can follow (0.8.0): see `engines.redis.outages`. Then come "@<ms>", when
                                            the key expires, and "bell" if it has one (0.9.0). A key that is missing before
                                            that time was evicted, and is restored. Earlier releases take it for expired, and
                                            drop both words when they count a revival
        swept (0.5.0)                       when those fields of expired sessions were last deleted, in ms
        outage_from, outage_until (0.7.0)   the last outage after which sessions were revived, in ms
    {ns}s:<id>      hash of a session. The server expires the key, which ends all of the session's memberships together.
        ttl, lasts, incarnation             `lasts` is in ms
        g:<group>                           its join revision, for each group that it is in
        l:<group>                           the revision at which it left, for the last few groups. A join that was sent
                                            before that is void
        marks, r:<place>                    a ring of the groups that have such a field
        left                                replaces the fields that were evicted from that ring
        revived (0.5.0)                     set from `revive` until the next renewal
        bell (0.6.0)                        set if its client sends and receives wake-ups on the channels {ns}wake:<id>
        w:<group> (0.6.0)                   a waiter's mark: the join revision and `run`, while that member may be skipped
        waited (0.6.0)                      set with the first such mark
    {ns}g:<group>   hash: last (the highest join revision), changes. Deleted when the group has no members and no cells
    {ns}due         sorted set of the groups with members, scored by when to check for expired sessions (ms). Each join checks a few
    {ns}m:<group>   sorted set of "<revision, 19 digits>:<session>", all of score 0, so ordered as text
    {ns}v:<group>   hash: the members' values, by session
    {ns}c:<group>   hash: the cells' values;  {ns}n:<group>: their versions, kept until they are pruned

The next script that writes to a group removes the entries of expired sessions. Numbers in Lua and scores of sorted sets are doubles,
with 53 bits, and tokens have 63: so revisions are text, compared at equal length, and only HINCRBY adds to them.

Redis does not roll back a script that fails halfway, because a right is missing or a slot moved. So a script reads first, then
publishes, then writes. The last write of a join makes the member valid; the first write of a leave makes it invalid. A leave begins
with deletions, which a server allows even when its memory is full.

Who leads: the first entry of m:<group> whose session lives and has that revision. For example

    m:jobs          005:A, 007:B, 009:C
    s:A             expired                     so A's entry is ignored, and deleted
    s:B             g:jobs = 7                  B is first: its claim succeeds, with a token made from 7
    s:C             g:jobs = 9                  C waits for B
"""

from incumbent.engines.redis.scripts.cells import LIST, PRUNE, READ, WRITE
from incumbent.engines.redis.scripts.members import (
    CLAIM,
    JOIN,
    LEAVE,
    PEEK,
    PLACE,
    REMOVE,
    ROSTER,
    STAND,
    UPDATE,
)
from incumbent.engines.redis.scripts.prelude import (
    FAILOVER_MARGIN_MS,
    FORMAT,
    MARKS_MAX,
    PRELUDE,
    QUIET_CHANNEL,
    Script,
)
from incumbent.engines.redis.scripts.server import (
    BUMP,
    HELLO,
    RESUME,
    SHARE_WAIT,
    SINCE_EVENT,
    TRIAL,
    TRIAL_OF_INFO,
)
from incumbent.engines.redis.scripts.sessions import DROPPED_MAX, END, EVERY_GROUP, LEAVE_OTHERS, OPEN, RENEW

__all__ = [
    "BUMP",
    "CLAIM",
    "DROPPED_MAX",
    "END",
    "EVERY_GROUP",
    "FAILOVER_MARGIN_MS",
    "FORMAT",
    "HELLO",
    "JOIN",
    "LEAVE",
    "LEAVE_OTHERS",
    "LIST",
    "MARKS_MAX",
    "OPEN",
    "PEEK",
    "PLACE",
    "PRELUDE",
    "PRUNE",
    "QUIET_CHANNEL",
    "READ",
    "REMOVE",
    "RENEW",
    "RESUME",
    "ROSTER",
    "SHARE_WAIT",
    "SINCE_EVENT",
    "STAND",
    "TRIAL",
    "TRIAL_OF_INFO",
    "UPDATE",
    "WRITE",
    "Script",
]
