"""The scripts that join, claim, leave and read a group's queue."""

from typing import Final

from incumbent.engines.redis.scripts.prelude import with_prelude

SWEEP_EVERY_MS: Final = 60_000
"""How often a join deletes the fields that expired sessions have left in `meta`."""
_JOIN: Final = f"""
local lasts
local function found(session, group, since)
    revive()
    undo_eviction('s:' .. session)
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
        sessions(function(name)
            if call('PTTL', P .. name) == -2 and time_left(name, time) <= 0 then call('HDEL', KEYS[1], name) end
        end)
    end
    for _ = 1, SWEPT_MAX do
        local due = call('ZRANGE', P .. 'due', 0, 0, 'WITHSCORES')
        if not due[1] or tonumber(due[2]) > time then return end
        local front = first(due[1])
        if front then call('ZADD', P .. 'due', time + left(front) + 1, due[1]) else forget(due[1]) end
    end
end
local function join(session, group, value, may_be_quiet)
    local row, revision = P .. 'g:' .. group, now()
    local time = math.floor(revision / 1000)
    sweep(time)
    local known = call('HMGET', row, 'last', 'changes')
    wake(group, may_be_quiet)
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
_CLAIM: Final = """
local function claim(group, mine, cell)
    local front, session = first(group), string.sub(mine, 21)
    if front == mine then
        if call('HGET', P .. 's:' .. session, 'w:' .. group) then call('HDEL', P .. 's:' .. session, 'w:' .. group) end
        local wait = waits(session)
        if wait then return 'failover', wait end
        return 'first', beside(group, cell)
    end
    forget_revivals('s:' .. string.sub(front, 21))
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

# session, group, value, and the highest revision that the client knows
JOIN: Final = with_prelude(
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
CLAIM: Final = with_prelude(
    _CLAIM
    + """
local mine = find(ARGV[2], ARGV[3])
if not mine then return answer('member') end
if not current(mine) then return answer('incarnation') end
return answer(claim(ARGV[2], mine, ARGV[4]))
""",
    "gmv",
)

# As JOIN, then '1' if the group may be quiet, and the name of a cell or nothing
STAND: Final = with_prelude(
    _JOIN
    + _CLAIM
    + """
local group = ARGV[3]
local said, revision = found(ARGV[2], group, ARGV[5])
if said ~= 'ok' then return answer(said) end
if revision then return answer('ok', revision, claim(group, pad(revision) .. ':' .. ARGV[2], ARGV[7])) end
if living(group, -1) then
    revision = join(ARGV[2], group, ARGV[4])
    if run then call('HSET', KEYS[2], 'w:' .. group, pad(revision) .. run, 'waited', 1) end
    return answer('ok', revision, claim(group, pad(revision) .. ':' .. ARGV[2], ARGV[7]))
end
local wait = waits(ARGV[2])
if wait then return answer('failover', wait) end
local version, value = beside(group, ARGV[7])
return answer('ok', join(ARGV[2], group, ARGV[4], ARGV[6] == '1'), 'first', version, value)
""",
    "sgmv",
    1,
)

# group, revision, value, and '1' if the group may be quiet
UPDATE: Final = with_prelude(
    """
local mine = find(ARGV[2], ARGV[3])
if not mine then return answer('member') end
changed(ARGV[2], ARGV[5] == '1' and not call('ZRANGE', P .. 'm:' .. ARGV[2], 1, 1)[1])
call('HSET', P .. 'v:' .. ARGV[2], string.sub(mine, 21), ARGV[4])
return answer('ok')
""",
    "gmv",
)

# group, revision, and a semaphore's queue or nothing. For a member's own leave from a group that may be quiet
LEAVE: Final = with_prelude(
    """
local mine = find(ARGV[2], ARGV[3])
if not mine then return answer(0) end
drop(ARGV[2], mine, true, not ARGV[4] or call('PTTL', P .. 'm:' .. ARGV[4]) == -2)
return answer(1)
""",
    "gmv",
)

# group, revision, and anything to remove it only if it is skippable
REMOVE: Final = with_prelude(
    """
local mine = find(ARGV[2], ARGV[3])
if not mine or ARGV[4] and not is_skippable(ARGV[2], mine) then return answer(0) end
drop(ARGV[2], mine, true)
return answer(1)
""",
    "gmv",
)

# group. Also works for a user who may not write, and on a server that cannot write now
ROSTER: Final = with_prelude(
    """
local group, found, may = ARGV[2], {}, 0
local function if_possible(write) return function(...) pcall(write, ...) end end
revive, undo_eviction = if_possible(revive), if_possible(undo_eviction)
for _, entry in ipairs(call('ZRANGE', P .. 'm:' .. group, 0, -1)) do
    if lives(group, entry) then
        if #found == 0 and current(entry) then may = 1 end
        table.insert(found, string.sub(entry, 1, 19))
        table.insert(found, call('HGET', P .. 'v:' .. group, string.sub(entry, 21)) or '')
        table.insert(found, call('HGET', P .. 's:' .. string.sub(entry, 21), 'revived') and left(entry))
        table.insert(found, is_skippable(group, entry) or false)
    end
end
return answer(changes(group), may, found, meta[9] == '0' and 0 or meta[9] - math.floor(now() / 1000))
""",
    "gmv",
)

# group. For a watch: the number of changes, and when the first session ends if it is not renewed
PEEK: Final = with_prelude(
    """
local front = first(ARGV[2])
return answer(changes(ARGV[2]), front and left(front) or -1)
""",
    "gm",
)

# group, and the revisions of two members. The number in front of the second, or 0 if one of them is gone
PLACE: Final = with_prelude(
    """
local mine = find(ARGV[2], ARGV[3]) and first(ARGV[2]) and find(ARGV[2], ARGV[4])
return answer(mine and call('ZRANK', P .. 'm:' .. ARGV[2], mine) or 0)
""",
    "gmv",
)
