"""The operations as Lua scripts on keys of one slot. The server runs each script atomically.

The scripts are in `sessions`, `members`, `cells` and `server`, and their shared functions in `prelude`. They use these keys:

    {ns}meta        hash: uuid, format, incarnation, created (in µs), revision (of all changes). For deleted groups: floor (their
                    highest join revision) and forgotten (the revision of the last deletion). For the wait after a loss: longest (the
                    highest `lasts` of the live sessions) and longest_until (when that session expires, in ms). For the last failover:
                    replid and epoch (the signs that revealed it), inherited (the revision that the new primary began with), noticed
                    (when it was recorded) and wait_until (no term starts before this time, in ms). For restarts: run (the
                    replication ID), restart (when the last one was noticed, and the revision then), s:<id> (what `revive` needs to
                    create that session's key again) and swept (when those fields of expired sessions were deleted, in ms). For
                    the last outage after which sessions were revived: outage_from and outage_until (in ms)
    {ns}s:<id>      hash of a session: ttl, lasts (ms), incarnation. For each group that it is in: g:<group> = its join revision. For the
                    last groups that it left: l:<group> = the revision at that time; a join that was sent before it is void. These
                    marks form a ring (marks, r:<place> = group), and `left` stands in for those that were evicted from it. The server
                    expires the key, and so ends all memberships of the session at once. `revived` is set from `revive` until a renewal.
                    `bell` is set if its client rings and hears bells, on the channels {ns}wake:<id>. w:<group> = the join revision and
                    `run`, while that member is skippable. `waited` is set with the first of those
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

from __future__ import annotations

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
from incumbent.engines.redis.scripts.server import BUMP, HELLO, RESUME, SINCE_EVENT, TRIAL, TRIAL_OF_INFO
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
    "SINCE_EVENT",
    "STAND",
    "TRIAL",
    "TRIAL_OF_INFO",
    "UPDATE",
    "WRITE",
    "Script",
]
