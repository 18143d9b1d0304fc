"""The scripts that open, renew and end a session, or remove it from many groups."""

from typing import Final

from incumbent.engines.redis.scripts.prelude import PERMISSION_CHECK, with_prelude
from incumbent.net.redis_eviction import EVICTION_CHECK

DROPPED_MAX: Final = 1000
"""Members whose keys the end of a session deletes. The server runs nothing else meanwhile, and each member sends a message to
every subscriber. The other members end too, but leave their keys to later scripts, as if the session had expired."""
EVERY_GROUP: Final = "incumbent: every group"
"""Published in place of those other members' groups. Releases up to 0.3.0 take it for the name of a group."""
_EXTEND: Final = """
revive()
undo_eviction('s:' .. ARGV[2])
local function extend(key, lasts)
    local time, known = math.floor(now() / 1000), call('HGET', KEYS[1], 'longest_until') or 0
    call('PEXPIRE', key, lasts)
    record_deadline('s:' .. ARGV[2], lasts)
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

# session, ttl, lasts, the commands that a session needs, and '1' to accept a server that evicts any key. The first PEXPIRE finds
# no key: it fails if the user lacks that right, before there is a session that never expires
OPEN: Final = with_prelude(
    PERMISSION_CHECK
    + EVICTION_CHECK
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
    local policy = ARGV[6] ~= '1' and policy_that_evicts_any_key()
    if policy then return answer('evicts', policy) end
    notice(ARGV[4])
    moved()
    extend(key, ARGV[4])
    call('HSET', key, 'ttl', ARGV[3], 'lasts', ARGV[4], 'incarnation', incarnation)
    call('HSET', KEYS[1], 's:' .. ARGV[2], ARGV[3] .. ' ' .. ARGV[4] .. ' ' .. incarnation)
    if run then
        call('HSET', KEYS[1], 'run', run)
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
RENEW: Final = with_prelude(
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
if fields[3] then
    call('HDEL', key, 'revived')
    forget_revivals('s:' .. ARGV[2])
end
return answer('ok', replicas())
""",
    "s",
    alone=True,
)

_DROP_MEMBERS: Final = (
    f"local DROPPED_MAX, EVERY_GROUP = {DROPPED_MAX}, '{EVERY_GROUP}'"
    """
revive()
undo_eviction('s:' .. ARGV[2])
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
END: Final = with_prelude(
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
LEAVE_OTHERS: Final = with_prelude(
    _DROP_MEMBERS
    + """
local kept = {}
for at = 3, #ARGV do kept[ARGV[at]] = true end
return answer(drop_members(kept) and 1 or 0)
""",
    "s",
)
