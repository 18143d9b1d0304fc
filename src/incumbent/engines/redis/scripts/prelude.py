"""The Lua functions that the scripts share, and `Script`. The server runs `PRELUDE` and then a script's body.

KEYS[1] is the key `meta`, and `P` is the prefix of all keys. The pool passes ARGV[1]: a UUID for new data, followed by any
Sentinel epoch. So the arguments that are listed above each script begin at ARGV[2].

The prelude reads `meta`, and then defines its functions in this order:

    answer to now           the response with its header, numbers as text, and the time
    sessions to waits       evictions, restarts and failovers
    moved to mark           counting changes, deleting empty groups, and recording that a session has left a group
    lives                   whether an entry of a queue is still a member
    publish_to to ring      waking every listener, or one waiter
    is_skippable to left    finding and removing members
    beside                  reading a cell
"""

from collections.abc import Sequence
from dataclasses import dataclass, field
from hashlib import sha1
from typing import Final

from incumbent.engines.quiet import WATCHED_CELLS

FORMAT: Final = "1"
MARKS_MAX: Final = 256
"""Marks that a session keeps. A join that more leaves overtake is refused, and the client sends it again."""
SWEPT_MAX: Final = 4
"""Groups that one join checks for expired sessions. More than one, so that they are deleted faster than they are created."""
FAILOVER_MARGIN_MS: Final = 2000
"""Added to the wait after a failover, because a holder can renew on the old primary until it next hears from the Sentinels.
After a restart, it covers the rounding of the server's uptime."""
QUIET_CHANNEL: Final = "quiet"
"""Carries the changes of `engines.quiet`, for `watch_groups`. It is named like a session's channel, and needs the same permission."""
PRELUDE: Final = (
    f"local MARKS_MAX, SWEPT_MAX, FAILOVER_MARGIN_MS = {MARKS_MAX}, {SWEPT_MAX}, {FAILOVER_MARGIN_MS}\n"
    f"local QUIET_CHANNEL, WATCHED_CELLS = '{QUIET_CHANNEL}', {{'{WATCHED_CELLS[0]}', '{WATCHED_CELLS[1]}'}}"
    """
local P = string.sub(KEYS[1], 1, -5)
local call = redis.call
local meta = call('HMGET', KEYS[1], 'uuid', 'format', 'incarnation', 'revision', 'longest',
    'inherited', 'replid', 'epoch', 'wait_until', 'floor', 'forgotten', 'restart', 'swept', 'run', 'examined')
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
local function revivals_of(name)  -- returns the parts of a session's field before that number, the number, and the rest
    local field, revivals, rest = string.match(call('HGET', KEYS[1], name) or '', '(%S+ %S+ %S+) ?(%d*) ?(.*)')
    return field, tonumber(revivals or '') or 0, rest
end
local function record_deadline(name, lasts)  -- in `meta`, which has no TTL, so that no volatile-* policy evicts it
    local field, revivals = revivals_of(name)
    if not field then return end
    if revivals > 0 then field = field .. ' ' .. revivals end
    local bell = call('HGET', P .. name, 'bell') and ' bell' or ''
    call('HSET', KEYS[1], name, field .. ' @' .. math.floor(now() / 1000) + lasts .. bell)
end
local function time_left(name, time)  -- by the recorded deadline, in ms
    return (string.match(call('HGET', KEYS[1], name) or '', '@(%d+)') or 0) - time
end
local function forget_revivals(name)  -- if the session has been renewed since the last one
    local field, revivals, rest = revivals_of(name)
    if revivals == 0 then return end
    local key = call('HMGET', P .. name, 'ttl', 'revived')
    if key[1] and not key[2] then redis.pcall('HSET', KEYS[1], name, rest == '' and field or field .. ' ' .. rest) end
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
local function undo_eviction(needed)  -- of this session. Restores the others too, because that reads every group only once
    if ARGV.importing or call('PTTL', P .. needed) ~= -2 then return end
    local time = math.floor(now() / 1000)
    if time_left(needed, time) <= 0 then return end
    local restored = {}
    sessions(function(name, ttl, lasts, opened_in)
        local left = time_left(name, time)
        if left <= 0 or call('PTTL', P .. name) ~= -2 then return end
        call('PEXPIRE', P .. name, left)  -- fails without that permission, and allows further writes if the memory is full
        call('HSET', P .. name, 'ttl', ttl, 'lasts', lasts, 'incarnation', opened_in, 'left', meta[4])
        call('PEXPIRE', P .. name, left)
        if string.find(call('HGET', KEYS[1], name), ' bell', 1, true) then call('HSET', P .. name, 'bell', 1) end
        restored[name] = true
    end)
    restore_members(restored)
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
        if call('PTTL', P .. name) ~= -2 then record_deadline(name, lasts) end
        revived[name] = call('HGET', P .. name, 'revived') or nil
    end)
    restore_members(revived)
    meta[12] = now() .. ' ' .. meta[4]
    call('HSET', KEYS[1], 'run', run, 'restart', meta[12])
end
local function notice_failover(lasts)
    replid = replid or meta[7]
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
local function delay_terms(since, to)  -- both in ms. It never shortens a wait
    meta[9] = math.max(meta[9], to)
    call('HSET', KEYS[1], 'noticed', math.max(call('HGET', KEYS[1], 'noticed') or 0, since), 'wait_until', meta[9])
end
local function notice_snapshot(lasts)  -- a snapshot lacks the leases that were granted after it was taken
    if not run or run == meta[15] then return end
    local function read(section, name)
        local info = redis.pcall('INFO', section)
        return type(info) == 'string' and string.match(info, '\\n' .. name .. ':(%d+)')
    end
    -- Before Redis 7, only our own data shows that the server has loaded anything
    local loaded = read('persistence', 'rdb_last_load_keys_loaded') or meta[12]
    local uptime = read('server', 'uptime_in_seconds')
    if uptime and loaded ~= '0' and read('persistence', 'aof_enabled') == '0' then
        local started = math.floor(now() / 1000) - uptime * 1000
        delay_terms(started, started + math.max(meta[5], lasts or 0) + FAILOVER_MARGIN_MS)
    end
    call('HSET', KEYS[1], 'examined', run)
end
local function notice(lasts)  -- records a failover or a restart, before the first change on that server
    if noticed then return end
    revive()
    noticed = true
    notice_failover(lasts)
    notice_snapshot(lasts)
end
local function waits(session)  -- for leases that the server may not know of. Returns the remaining ms, or false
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
local function counted(group)  -- after moved()
    local changes = count(P .. 'g:' .. group, 'changes')
    if changes ~= '1' then return changes end
    -- The group may have existed before. The revision is above all of its earlier counts
    call('HSET', P .. 'g:' .. group, 'changes', meta[4])
    return meta[4]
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
    local revision = call('HGET', key, field) or revive() or undo_eviction('s:' .. string.sub(entry, 21)) or call('HGET', key, field)
    return revision and pad(revision) == string.sub(entry, 1, 19)
end
local function publish_to(session, message)  -- the permissions of earlier releases only cover the common channel
    local channel = P .. 'wake:' .. session
    if redis.acl_check_cmd and not redis.acl_check_cmd('publish', channel, message) then return false end
    return type(redis.pcall('PUBLISH', channel, message)) == 'number'
end
local function has_bell(entry) return entry and call('HGET', P .. 's:' .. string.sub(entry, 21), 'bell') end
local function wake(group, may_be_quiet)  -- true if nobody else is in the group
    if may_be_quiet then
        local cells = call('HMGET', P .. 'n:' .. group, unpack(WATCHED_CELLS))
        if not (cells[1] or cells[2]) and publish_to(QUIET_CHANNEL, group) then return end
    end
    call('PUBLISH', P .. 'wake', group)
end
local function changed(group, may_be_quiet)
    wake(group, may_be_quiet)
    moved()
    return counted(group)
end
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
local function drop(group, entry, living, may_be_quiet)
    local session = string.sub(entry, 21)
    local ended = not living and not call('HGET', P .. 's:' .. session, 'ttl')
    local front = call('ZRANGE', P .. 'm:' .. group, 0, 2)
    wake(group, may_be_quiet and not front[2])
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
# Redis 6 has no acl_check_cmd, so there a missing permission shows only when the command is used. Redis 8.8
# also checks the number of arguments: `arguments` lists it for the commands that do not take two.
PERMISSION_CHECK: Final = """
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


def with_prelude(body: str, kinds: str = "", group: int = 0, *, alone: bool = False) -> Script:
    """`kinds`: the letters of the declared keys. `group`: the index of the argument that names the group; a session is always the first."""
    return Script(
        PRELUDE + body, tuple((f"{kind}:", 0 if kind == "s" else group) for kind in kinds), alone, body
    )
