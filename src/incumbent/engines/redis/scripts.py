"""The operations as Lua scripts on keys of one slot. The server runs each script atomically.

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

from collections.abc import Sequence
from dataclasses import dataclass, field
from hashlib import sha1
from typing import Final

FORMAT: Final = "1"
MARKS_MAX: Final = 256
"""Marks that a session keeps. A join that more leaves overtake is refused, and the client sends it again."""
SWEPT_MAX: Final = 4
"""Groups that one join checks for expired sessions. More than one, so that they are deleted faster than they are created."""
SWEEP_EVERY_MS: Final = 60_000
"""How often a join deletes the fields that expired sessions have left in `meta`."""
DROPPED_MAX: Final = 1000
"""Members whose keys the end of a session deletes. The server runs nothing else meanwhile, and each member sends a message to
every subscriber. The other members end too, but leave their keys to later scripts, as if the session had expired."""
EVERY_GROUP: Final = "incumbent: every group"
"""Published in place of those other members' groups. Releases up to 0.3.0 take it for the name of a group."""
FAILOVER_MARGIN_MS: Final = 2000
"""Added to the wait after a failover, because a holder can renew on the old primary until it next hears from the Sentinels."""
# Redis 6 has no acl_check_cmd, so there a missing permission shows only when the command is used. Redis 8.8
# also checks the number of arguments: `arguments` lists it for the commands that do not take two.
_RIGHTS: Final = """
local function lacks(commands)
    local prefix = string.sub(KEYS[1], 1, -5)
    local arguments = {
        time = 0, hgetall = 1, pttl = 1, del = 1, hset = 3, hincrby = 3, zrange = 3, zrangebylex = 3, zadd = 3
    }
    for command in string.gmatch(redis.acl_check_cmd and commands or '', '%S+') do
        local words = {prefix .. (command == 'publish' and 'wake' or 's:'), '0', '0'}
        if not redis.acl_check_cmd(command, unpack(words, 1, arguments[command] or 2)) then return command end
    end
    redis.call('TIME')  -- some servers forbid it in scripts, which must show before the first write
end
"""
PRELUDE: Final = (
    f"local MARKS_MAX, SWEPT_MAX, FAILOVER_MARGIN_MS = {MARKS_MAX}, {SWEPT_MAX}, {FAILOVER_MARGIN_MS}"
    """
local P = string.sub(KEYS[1], 1, -5)
local call = redis.call
local meta = call('HMGET', KEYS[1], 'uuid', 'format', 'incarnation', 'revision', 'longest',
    'inherited', 'replid', 'epoch', 'wait_until', 'floor', 'forgotten', 'restart', 'swept', 'run')
local fresh = not meta[1]
if fresh then meta[1], meta[2] = string.sub(ARGV[1], 1, 32), '1' end
for at = 3, 13 do meta[at] = meta[at] or '0' end
local floor, forgotten = meta[10], meta[11]
local incarnation = meta[3]
local function answer(...) return {table.concat(meta, ' ', 1, 8) .. ' ' .. meta[12], ...} end
local function pad(text) return string.rep('0', 19 - #text) .. text end
local function count(key, field) return string.format('%.0f', call('HINCRBY', key, field, 1)) end
local function now()
    local time = call('TIME')
    return time[1] .. string.rep('0', 6 - #time[2]) .. time[2]
end
local function sessions(act)
    local fields = call('HGETALL', KEYS[1])
    for at = 1, #fields, 2 do
        if string.sub(fields[at], 1, 2) == 's:' then act(fields[at], string.match(fields[at + 1], '(%S+) (%S+) (%S+)')) end
    end
end
local function create_again(name, ttl, lasts, opened_in)
    call('HSET', P .. name, 'ttl', ttl, 'lasts', lasts, 'incarnation', opened_in, 'left', meta[4], 'revived', 1)
    call('PEXPIRE', P .. name, lasts)
end
local function restore_members(revived)  -- of these sessions. Reads every group
    for _, group in ipairs(next(revived) and call('ZRANGE', P .. 'due', 0, -1) or {}) do
        for _, entry in ipairs(call('ZRANGE', P .. 'm:' .. group, 0, -1)) do
            local revision, session = string.match(entry, '^0*(%d+):(.*)')
            if revived['s:' .. session] then call('HSET', P .. 's:' .. session, 'g:' .. group, revision) end
        end
    end
end
local replication, replid, run, noticed
local function revive()  -- after a restart, gives a new TTL to each session that no script has removed
    if replication then return end
    -- INFO is optional. Checking first keeps a denied command out of the server's ACL log
    local known, allowed = pcall(redis.acl_check_cmd, 'info', 'replication')
    replication = (known and allowed or not redis.acl_check_cmd) and redis.pcall('INFO', 'replication')
    if type(replication) ~= 'string' then replication = '' end
    -- A promoted replica reports the ID of its former primary. Other servers report zeros
    local _, at = string.find(replication, 'master_replid2:', 1, true)
    replid = at and string.match(replication, '^0*([1-9a-f]%x*)', at + 1)
    _, at = string.find(replication, 'master_replid:', 1, true)
    run = at and not ARGV.importing and string.sub(replication, at + 1, at + 40)
    if not run or not meta[14] or run == meta[14] then return end
    call('HDEL', KEYS[1], 'swept')  -- a server whose memory is full only allows writes after a deletion
    local revived = {}
    sessions(function(name, ttl, lasts, opened_in)
        -- If release 0.4.0 has recorded this failover, it may also have removed members whose terms are still valid
        if call('PEXPIRE', P .. name, lasts) == 0 and replid ~= meta[7] then create_again(name, ttl, lasts, opened_in) end
        revived[name] = call('HGET', P .. name, 'revived') or nil
    end)
    restore_members(revived)
    meta[12] = now() .. ' ' .. meta[4]
    call('HSET', KEYS[1], 'run', run, 'restart', meta[12])
end
local function notice(lasts)  -- records a failover, before the first change on the new primary
    if noticed then return end
    revive()
    noticed, replid = true, replid or meta[7]
    -- Only a higher epoch counts, or clients of Sentinels that disagree would restart the wait again and again
    local epoch = string.match(ARGV[1], '^%d+', 33) or '0'
    if tonumber(epoch) < tonumber(meta[8]) then epoch = meta[8] end
    if replid == meta[7] and epoch == meta[8] then return end
    local time = math.floor(now() / 1000)
    if time >= tonumber(meta[9]) then meta[6] = meta[4] end
    meta[7], meta[8] = replid, epoch
    meta[9] = math.max(meta[9], time + math.max(meta[5], lasts or 0) + FAILOVER_MARGIN_MS)
    call('HSET', KEYS[1], 'inherited', meta[6], 'replid', replid, 'epoch', epoch, 'noticed', time, 'wait_until', meta[9])
end
local function waits(session)  -- for leases that the new primary may not know of. Returns the remaining ms, or false
    notice()
    if meta[9] == '0' then return false end
    -- The replica may have missed every session, so the caller's own TTL counts too
    local own = call('HGET', KEYS[1], 'noticed') + (call('HGET', P .. 's:' .. session, 'lasts') or 0) + FAILOVER_MARGIN_MS
    local left = math.max(meta[9], own) - math.floor(now() / 1000)
    return left > 0 and left
end
local function moved()
    notice()
    -- The first change creates the data, so that a script that only reads writes nothing
    if fresh then call('HSET', KEYS[1], 'uuid', meta[1], 'format', meta[2], 'incarnation', meta[3], 'created', now()) end
    fresh = false
    meta[4] = count(KEYS[1], 'revision')
end
local function wake(group) call('PUBLISH', P .. 'wake', group) end
local function counted(group)  -- after moved()
    local changes = count(P .. 'g:' .. group, 'changes')
    if changes ~= '1' then return changes end
    -- The group may have existed before. The revision is above all of its earlier counts
    call('HSET', P .. 'g:' .. group, 'changes', meta[4])
    return meta[4]
end
local function changed(group)
    wake(group)
    moved()
    return counted(group)
end
local function changes(group) return call('HGET', P .. 'g:' .. group, 'changes') or '-' .. forgotten end
local function forget(group)
    if call('PTTL', P .. 'n:' .. group) == -2 then
        local last = call('HGET', P .. 'g:' .. group, 'last') or '0'
        -- Releases up to 0.2.0 ignore the floor and take the clock, so `last` stays until the clock has passed it
        if pad(last) >= pad(now()) then return call('ZADD', P .. 'due', math.ceil(last / 1000), group) end
        if pad(last) > pad(floor) then floor = last end
        forgotten = meta[4]
        call('HSET', KEYS[1], 'floor', floor, 'forgotten', forgotten)
        call('DEL', P .. 'g:' .. group, P .. 'v:' .. group)
    end
    call('ZREM', P .. 'due', group)
end
local function mark(key, group)
    if call('HSET', key, 'l:' .. group, meta[4]) == 0 then return end
    local place = 'r:' .. call('HINCRBY', key, 'marks', 1) % MARKS_MAX
    local oldest = call('HGET', key, place)
    if oldest then
        local marks = call('HMGET', key, 'l:' .. oldest, 'left')
        if pad(marks[1] or '0') > pad(marks[2] or '0') then call('HSET', key, 'left', marks[1]) end
        call('HDEL', key, 'l:' .. oldest)
    end
    call('HSET', key, place, group)
end
local function lives(group, entry)
    local key, field = P .. 's:' .. string.sub(entry, 21), 'g:' .. group
    local revision = call('HGET', key, field) or revive() or call('HGET', key, field)
    return revision and pad(revision) == string.sub(entry, 1, 19)
end
local function publish_to(session, message)  -- the permissions of earlier releases only cover the common channel
    local channel = P .. 'wake:' .. session
    if redis.acl_check_cmd and not redis.acl_check_cmd('publish', channel, message) then return false end
    return type(redis.pcall('PUBLISH', channel, message)) == 'number'
end
local function has_bell(entry) return entry and call('HGET', P .. 's:' .. string.sub(entry, 21), 'bell') end
local function ring(group, entry, place)
    if not has_bell(entry) then return end
    local revision, session = string.match(entry, '^0*(%d+):(.*)')
    publish_to(session, place .. ' ' .. revision .. ' ' .. group)
end
local function is_skippable(group, entry)
    local mark = call('HGET', P .. 's:' .. string.sub(entry, 21), 'w:' .. group)
    if mark then revive() end
    return mark and run and mark == string.sub(entry, 1, 19) .. run
end
local function drop(group, entry, living)
    local session = string.sub(entry, 21)
    local ended = not living and not call('HGET', P .. 's:' .. session, 'ttl')
    local front = call('ZRANGE', P .. 'm:' .. group, 0, 2)
    wake(group)
    if front[1] == entry then
        ring(group, front[2], 1)
        ring(group, front[3], 2)
    else
        ring(group, entry, 1)
        ring(group, call('ZRANGEBYLEX', P .. 'm:' .. group, '(' .. entry, '+', 'LIMIT', 0, 1)[1], 1)
    end
    if living then
        call('HDEL', P .. 's:' .. session, 'g:' .. group, 'w:' .. group)
        moved()  -- before the mark is set, so that every later answer has a revision that is not below the mark
        mark(P .. 's:' .. session, group)
    end
    if ended then call('HDEL', KEYS[1], 's:' .. session) end
    if living or ended then call('HDEL', P .. 'v:' .. group, session) end
    call('ZREM', P .. 'm:' .. group, entry)
    if not living then moved() end
    counted(group)
    if call('PTTL', P .. 'm:' .. group) == -2 then forget(group) end
end
local function living(group, place)
    while true do
        local entry = call('ZRANGE', P .. 'm:' .. group, place, place)[1]
        if not entry or lives(group, entry) then return entry end
        drop(group, entry)
    end
end
local function first(group) return living(group, 0) end
local function find(group, revision)
    local text = pad(revision)
    local entry = call('ZRANGEBYLEX', P .. 'm:' .. group, '[' .. text .. ':', '[' .. text .. ';')[1]
    if entry and lives(group, entry) then return entry end
    if entry then drop(group, entry) end
end
local function current(entry)
    return call('HGET', P .. 's:' .. string.sub(entry, 21), 'incarnation') == incarnation
end
local function left(entry) return call('PTTL', P .. 's:' .. string.sub(entry, 21)) end
local function beside(group, name)
    if not name then return end
    local version = call('HGET', P .. 'n:' .. group, name)
    return version or '0', version and call('HGET', P .. 'c:' .. group, name)
end
"""
)
_JOIN: Final = f"""
local lasts
local function found(session, group, since)
    revive()
    local fields = call('HMGET', P .. 's:' .. session, 'incarnation', 'g:' .. group, 'l:' .. group, 'left', 'lasts')
    if not fields[1] then
        -- Its client will stop renewing. In an outage of writes this fails instead, and the session can still be revived
        call('HDEL', KEYS[1], 's:' .. session)
        return 'session'
    end
    if fields[1] ~= incarnation then return 'incarnation' end
    -- The client may have given up this join and left since. A member now would block the group: no process would claim for it
    if not fields[2] and pad(fields[3] or fields[4] or '0') > pad(since) then return 'left' end
    lasts = fields[5]
    return 'ok', fields[2]
end
local function sweep(time)
    if math.abs(time - meta[13]) > {SWEEP_EVERY_MS} then
        call('HSET', KEYS[1], 'swept', time)
        sessions(function(name) if call('PTTL', P .. name) == -2 then call('HDEL', KEYS[1], name) end end)
    end
    for _ = 1, SWEPT_MAX do
        local due = call('ZRANGE', P .. 'due', 0, 0, 'WITHSCORES')
        if not due[1] or tonumber(due[2]) > time then return end
        local front = first(due[1])
        if front then call('ZADD', P .. 'due', time + left(front) + 1, due[1]) else forget(due[1]) end
    end
end
local function join(session, group, value)
    local row, revision = P .. 'g:' .. group, now()
    local time = math.floor(revision / 1000)
    sweep(time)
    local known = call('HMGET', row, 'last', 'changes')
    wake(group)
    moved()
    -- As in counted(), but stored together with `last`
    local last, changes = known[1] or '0', known[2] and string.format('%.0f', known[2] + 1) or meta[4]
    if pad(floor) > pad(last) then last = floor end
    if pad(revision) > pad(last) then
        call('HSET', row, 'last', revision, 'changes', changes)
    else
        call('HSET', row, 'last', last, 'changes', changes)
        call('HINCRBY', row, 'last', 1)
        revision = call('HGET', row, 'last')
    end
    call('ZADD', P .. 'm:' .. group, 0, pad(revision) .. ':' .. session)
    call('ZADD', P .. 'due', time + lasts, group)
    call('HSET', P .. 'v:' .. group, session, value)
    call('HSET', P .. 's:' .. session, 'g:' .. group, revision)
    return revision
end
"""
_EXTEND: Final = """
revive()
local function extend(key, lasts)
    local time, known = math.floor(now() / 1000), call('HGET', KEYS[1], 'longest_until') or 0
    call('PEXPIRE', key, lasts)
    notice(lasts)
    if tonumber(lasts) >= tonumber(meta[5]) or tonumber(known) < time then
        meta[5] = lasts
        call('HSET', KEYS[1], 'longest', lasts, 'longest_until', time + lasts)
    end
end
local function replicas()  -- after notice(): how many are up to date, or -1 if the server has had none
    if not string.find(replication, 'repl_backlog_active:1', 1, true) then return -1 end
    return select(2, string.gsub(replication, 'state=online,offset=%d+,lag=[01]%D', ''))
end
"""
_CLAIM: Final = """
local function claim(group, mine, cell)
    local front, session = first(group), string.sub(mine, 21)
    if front == mine then
        if call('HGET', P .. 's:' .. session, 'w:' .. group) then call('HDEL', P .. 's:' .. session, 'w:' .. group) end
        local wait = waits(session)
        if wait then return 'failover', wait end
        return 'first', beside(group, cell)
    end
    local near, before
    while true do
        local at = call('ZRANK', P .. 'm:' .. group, mine)
        near = call('ZRANGE', P .. 'm:' .. group, math.max(0, at - 2), at - 1)
        before = near[#near]
        if lives(group, before) then break end
        drop(group, before)
    end
    local bell = has_bell(mine) and has_bell(before) and has_bell(near[1]) and session
    return 'waiting', string.sub(before, 1, 19), changes(group), math.min(left(front), left(before)), front ~= before, bell
end
"""


@dataclass(frozen=True, slots=True)
class Script:
    """`keys`: the keys besides `meta` that are known in advance, each as its beginning and the index of the argument that ends it.

    `alone`: it uses no other keys. Only then may it run on the node that a slot is moving to: there, a session whose key has not
    arrived yet would look as if it had ended."""

    text: str
    keys: tuple[tuple[str, int], ...]
    alone: bool
    body: str = ""  # what follows PRELUDE in the text
    digest: str = field(init=False)

    def __post_init__(self) -> None:
        object.__setattr__(self, "digest", sha1(self.text.encode()).hexdigest())  # noqa: S324  - Redis names scripts so

    def names(self, prefix: str, arguments: Sequence[object]) -> list[str]:
        return [f"{prefix}meta", *[f"{prefix}{kind}{arguments[which]}" for kind, which in self.keys]]


def _script(body: str, kinds: str = "", group: int = 0, *, alone: bool = False) -> Script:
    """`kinds`: the letters of the declared keys. `group`: the index of the argument that names the group; a session is always the first."""
    return Script(
        PRELUDE + body, tuple((f"{kind}:", 0 if kind == "s" else group) for kind in kinds), alone, body
    )


# The commands that the engine needs. For `doctor`: it writes nothing, and the server refuses it whenever it would refuse an election
TRIAL: Final = Script(
    _RIGHTS
    + """
local missing = lacks(ARGV[2])
redis.call('ZADD', string.sub(KEYS[1], 1, -5) .. 'trial', 'XX', 0, '')
return {'- 1 0 0 0 0 0 0', missing or 'ok'}
""",
    (),
    alone=True,
)
# For `doctor`: whether scripts may run INFO. A server can forbid that although clients may run it
TRIAL_OF_INFO: Final = Script(
    "return {'- 1 0 0 0 0 0 0', type(redis.pcall('INFO', 'replication')) == 'string'}", (), alone=True
)
HELLO: Final = _script("return answer('ok')", alone=True)
# The ms since the data was created, or a restart or failover was last recorded. Very large if none is known
SINCE_EVENT: Final = _script(
    """
local times = call('HMGET', KEYS[1], 'created', 'noticed')
local latest = math.max((times[1] or 0) / 1000, string.match(meta[12], '%d+') / 1000, (times[2] or 0) + FAILOVER_MARGIN_MS)
return answer(math.floor(now() / 1000 - latest))
""",
    alone=True,
)

# session, ttl, lasts, and the commands that a session needs. The first PEXPIRE finds no key: it fails if the user lacks that right,
# before there is a session that never expires
OPEN: Final = _script(
    _RIGHTS
    + _EXTEND
    + """
local key = KEYS[2]
local ttl = call('HGET', key, 'ttl')
if ttl then
    if ttl ~= ARGV[3] then return answer('ttl') end
    if call('HGET', key, 'incarnation') ~= incarnation then return answer('incarnation') end
else
    local missing = lacks(ARGV[5])
    if missing then return answer('right', missing) end
    notice(ARGV[4])
    moved()
    extend(key, ARGV[4])
    call('HSET', key, 'ttl', ARGV[3], 'lasts', ARGV[4], 'incarnation', incarnation)
    if run then
        call('HSET', KEYS[1], 'run', run, 's:' .. ARGV[2], ARGV[3] .. ' ' .. ARGV[4] .. ' ' .. incarnation)
        if publish_to(ARGV[2], '') then call('HSET', key, 'bell', 1) end
    end
end
extend(key, call('HGET', key, 'lasts'))
return answer('ok', replicas())
""",
    "s",
    alone=True,
)

# session, and its TTL in ms
RENEW: Final = _script(
    _EXTEND
    + """
local key = KEYS[2]
local fields = call('HMGET', key, 'lasts', 'incarnation', 'revived')
if not fields[1] then
    call('HDEL', KEYS[1], 's:' .. ARGV[2])
    notice(ARGV[3])  -- so that the client moves its other connections to this server
    return answer('session')
end
if fields[2] ~= incarnation then return answer('incarnation') end
extend(key, fields[1])
if fields[3] then call('HDEL', key, 'revived') end
return answer('ok', replicas())
""",
    "s",
    alone=True,
)

_DROP_MEMBERS: Final = (
    f"local DROPPED_MAX, EVERY_GROUP = {DROPPED_MAX}, '{EVERY_GROUP}'"
    """
revive()
local function drop_members(kept)  -- of the session, outside these groups. Returns true if it has reached the limit
    local fields, dropped = call('HGETALL', KEYS[2]), 0
    for at = 1, #fields, 2 do
        local group = string.match(fields[at], '^g:(.*)$')
        if group and not kept[group] then
            if dropped == DROPPED_MAX then return true end
            drop(group, pad(fields[at + 1]) .. ':' .. ARGV[2], true)
            dropped = dropped + 1
        end
    end
end
"""
)

# session
END: Final = _script(
    _DROP_MEMBERS
    + """
call('HDEL', KEYS[1], 's:' .. ARGV[2])
if drop_members({}) then
    wake(EVERY_GROUP)
    sessions(function(name)
        if call('HGET', P .. name, 'waited') then publish_to(string.sub(name, 3), EVERY_GROUP) end
    end)
end
return answer(call('DEL', KEYS[2]))
""",
    "s",
)

# session, and the groups in which it stays. Returns 1 if it must be run again
LEAVE_OTHERS: Final = _script(
    _DROP_MEMBERS
    + """
local kept = {}
for at = 3, #ARGV do kept[ARGV[at]] = true end
return answer(drop_members(kept) and 1 or 0)
""",
    "s",
)

# session, group, value, and the highest revision that the client knows
JOIN: Final = _script(
    _JOIN
    + """
local said, revision = found(ARGV[2], ARGV[3], ARGV[5])
if said ~= 'ok' then return answer(said) end
return answer('ok', revision or join(ARGV[2], ARGV[3], ARGV[4]))
""",
    "sgmv",
    1,
)

# group, revision, and the name of a cell or nothing
CLAIM: Final = _script(
    _CLAIM
    + """
local mine = find(ARGV[2], ARGV[3])
if not mine then return answer('member') end
if not current(mine) then return answer('incarnation') end
return answer(claim(ARGV[2], mine, ARGV[4]))
""",
    "gmv",
)

# As JOIN, and the name of a cell or nothing
STAND: Final = _script(
    _JOIN
    + _CLAIM
    + """
local group = ARGV[3]
local said, revision = found(ARGV[2], group, ARGV[5])
if said ~= 'ok' then return answer(said) end
if revision then return answer('ok', revision, claim(group, pad(revision) .. ':' .. ARGV[2], ARGV[6])) end
if living(group, -1) then
    revision = join(ARGV[2], group, ARGV[4])
    if run then call('HSET', KEYS[2], 'w:' .. group, pad(revision) .. run, 'waited', 1) end
    return answer('ok', revision, claim(group, pad(revision) .. ':' .. ARGV[2], ARGV[6]))
end
local wait = waits(ARGV[2])
if wait then return answer('failover', wait) end
local version, value = beside(group, ARGV[6])
return answer('ok', join(ARGV[2], group, ARGV[4]), 'first', version, value)
""",
    "sgmv",
    1,
)

# group, revision, value
UPDATE: Final = _script(
    """
local mine = find(ARGV[2], ARGV[3])
if not mine then return answer('member') end
changed(ARGV[2])
call('HSET', P .. 'v:' .. ARGV[2], string.sub(mine, 21), ARGV[4])
return answer('ok')
""",
    "gmv",
)

# group, revision, and anything to remove it only if it is skippable
REMOVE: Final = _script(
    """
local mine = find(ARGV[2], ARGV[3])
if not mine or ARGV[4] and not is_skippable(ARGV[2], mine) then return answer(0) end
drop(ARGV[2], mine, true)
return answer(1)
""",
    "gmv",
)

# group. Also works for a user who may not write, and on a server that cannot write now
ROSTER: Final = _script(
    """
local group, found, may, attempt = ARGV[2], {}, 0, revive
revive = function() pcall(attempt) end
for _, entry in ipairs(call('ZRANGE', P .. 'm:' .. group, 0, -1)) do
    if lives(group, entry) then
        if #found == 0 and current(entry) then may = 1 end
        table.insert(found, string.sub(entry, 1, 19))
        table.insert(found, call('HGET', P .. 'v:' .. group, string.sub(entry, 21)) or '')
        table.insert(found, call('HGET', P .. 's:' .. string.sub(entry, 21), 'revived') and left(entry))
        table.insert(found, is_skippable(group, entry) or false)
    end
end
return answer(changes(group), may, found)
""",
    "gmv",
)

# group. For a watch: the number of changes, and when the first session ends if it is not renewed
PEEK: Final = _script(
    """
local front = first(ARGV[2])
return answer(changes(ARGV[2]), front and left(front) or -1)
""",
    "gm",
)

# group, and the revisions of two members. The number in front of the second, or 0 if one of them is gone
PLACE: Final = _script(
    """
local mine = find(ARGV[2], ARGV[3]) and first(ARGV[2]) and find(ARGV[2], ARGV[4])
return answer(mine and call('ZRANK', P .. 'm:' .. ARGV[2], mine) or 0)
""",
    "gmv",
)

# group, name
READ: Final = _script(
    """
return answer(beside(ARGV[2], ARGV[3]))
""",
    "cn",
    alone=True,
)

# group, the claimed revision or '', then per cell: name, expected version or '', '1' and the value or '0' and ''
WRITE: Final = _script(
    """
local group = ARGV[2]
local values, versions = P .. 'c:' .. group, P .. 'n:' .. group
if ARGV[3] ~= '' then
    local front = first(group)
    if not front or front ~= find(group, ARGV[3]) then return answer('first') end
    if not current(front) then return answer('incarnation') end
end
for at = 4, #ARGV, 4 do
    local version = call('HGET', versions, ARGV[at]) or '0'
    if ARGV[at + 1] ~= '' and ARGV[at + 1] ~= version then return answer('conflict', ARGV[at], version) end
end
local version = changed(group)
for at = 4, #ARGV, 4 do
    call('HSET', versions, ARGV[at], version)
    if ARGV[at + 2] == '1' then call('HSET', values, ARGV[at], ARGV[at + 3]) else call('HDEL', values, ARGV[at]) end
end
return answer('ok', version)
""",
    "gmcn",
)

# cursor, pattern, count. Writes nothing, and omits the groups that this user may not read
LIST: Final = _script(
    """
local page, groups = call('SCAN', ARGV[2], 'MATCH', P .. 'g:' .. ARGV[3], 'COUNT', ARGV[4]), {}
for _, key in ipairs(page[2]) do
    local group = string.sub(key, #P + 3)
    local versions = redis.pcall('HGETALL', P .. 'n:' .. group)
    if not versions.err then
        local names = {group}
        for at = 1, #versions, 2 do table.insert(names, versions[at]) end
        table.insert(groups, names)
    elseif not (string.find(versions.err, 'ACL failure') or string.find(versions.err, "can't access")) then
        return versions
    end
end
return answer(page[1], groups)
"""
)

# group, then per cell: name and expected version
PRUNE: Final = _script(
    """
local group = ARGV[2]
for _, entry in ipairs(call('ZRANGE', P .. 'm:' .. group, 0, -1)) do
    if lives(group, entry) then return answer(0) end
end
for at = 3, #ARGV, 2 do
    if (call('HGET', P .. 'n:' .. group, ARGV[at]) or '0') ~= ARGV[at + 1] then return answer(0) end
end
if call('PTTL', P .. 'g:' .. group) == -2 and call('PTTL', P .. 'n:' .. group) == -2 then return answer(1) end
wake(group)
call('DEL', P .. 'm:' .. group, P .. 'v:' .. group)
for at = 3, #ARGV, 2 do
    call('HDEL', P .. 'c:' .. group, ARGV[at])
    call('HDEL', P .. 'n:' .. group, ARGV[at])
end
moved()
counted(group)
forget(group)
return answer(1)
""",
    "gmvcn",
)

# The highest incarnation and join revision that the client saw before the server lost data
RESUME: Final = _script(
    """
moved()
if tonumber(ARGV[2]) > tonumber(incarnation) then meta[3] = ARGV[2] end
if pad(ARGV[3]) > pad(floor) then floor = ARGV[3] end
call('HSET', KEYS[1], 'incarnation', meta[3], 'floor', floor)
return answer('ok')
""",
    alone=True,
)

BUMP: Final = _script(
    """
if tonumber(incarnation) >= 127 then return answer('highest') end
moved()
meta[3] = count(KEYS[1], 'incarnation')
call('HDEL', KEYS[1], 'wait_until')
return answer('ok')
""",
    alone=True,
)
