"""Recognizes a server that may evict any key, for the engine and the fence.

The `volatile-*` policies only evict keys with a TTL. The fence has none, and the engine's scripts restore their sessions.
"""

from typing import Final

EVICTION_FIX: Final = "set its maxmemory-policy to noeviction or a volatile-* policy, or use another server"

# It reads INFO, because managed servers forbid CONFIG. Some of them report the policy without their limit. From Redis 7 on,
# checking the permission first keeps a denied command out of the server's ACL log
EVICTION_CHECK: Final = """\
local function policy_that_evicts_any_key()
    local known, allowed = pcall(redis.acl_check_cmd, 'info', 'memory')
    local memory = (known and allowed or not redis.acl_check_cmd) and redis.pcall('INFO', 'memory')
    if type(memory) ~= 'string' or string.find(memory, '\\nmaxmemory:0\\r', 1, true) then return nil end
    return string.match(memory, '\\nmaxmemory_policy:(allkeys%S*)')
end
"""
