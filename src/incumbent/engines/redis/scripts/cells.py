"""The scripts that read and write cells, and that list and prune groups with their cells."""

from typing import Final

from incumbent.engines.redis.scripts.prelude import with_prelude

# group, name
READ: Final = with_prelude(
    """
return answer(beside(ARGV[2], ARGV[3]))
""",
    "cn",
    alone=True,
)

# group, the claimed revision or '', '1' if the write may be quiet, then per cell: name, expected version or '', '1' and the value or '0' and ''
WRITE: Final = with_prelude(
    """
local group = ARGV[2]
local values, versions = P .. 'c:' .. group, P .. 'n:' .. group
if ARGV[3] ~= '' then
    local front = first(group)
    if not front or front ~= find(group, ARGV[3]) then return answer('first') end
    if not current(front) then return answer('incarnation') end
end
for at = 5, #ARGV, 4 do
    local version = call('HGET', versions, ARGV[at]) or '0'
    if ARGV[at + 1] ~= '' and ARGV[at + 1] ~= version then return answer('conflict', ARGV[at], version) end
end
local version = changed(group, ARGV[4] == '1' and call('PTTL', P .. 'm:' .. group) == -2)
for at = 5, #ARGV, 4 do
    call('HSET', versions, ARGV[at], version)
    if ARGV[at + 2] == '1' then call('HSET', values, ARGV[at], ARGV[at + 3]) else call('HDEL', values, ARGV[at]) end
end
return answer('ok', version)
""",
    "gmcn",
)

# cursor, pattern, count. Writes nothing, and omits the groups that this user may not read
LIST: Final = with_prelude(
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
PRUNE: Final = with_prelude(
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
