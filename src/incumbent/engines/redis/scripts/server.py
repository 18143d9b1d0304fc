"""The scripts that examine the server, and that raise the incarnation or restore it after a loss of data."""

from typing import Final

from incumbent.engines.redis.scripts.prelude import PERMISSION_CHECK, Script, with_prelude

# The commands that the engine needs. For `doctor`: it writes nothing, and the server refuses it whenever it would refuse an election
TRIAL: Final = Script(
    PERMISSION_CHECK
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
HELLO: Final = with_prelude("return answer('ok')", alone=True)
# The ms since the data was created, or a restart or failover was last recorded. Very large if none is known
SINCE_EVENT: Final = with_prelude(
    """
local times = call('HMGET', KEYS[1], 'created', 'noticed')
local latest = math.max((times[1] or 0) / 1000, string.match(meta[12], '%d+') / 1000, (times[2] or 0) + FAILOVER_MARGIN_MS)
return answer(math.floor(now() / 1000 - latest))
""",
    alone=True,
)

# The incarnation before a loss of data, and the ms for which the client still waits. A bump since then has ended the wait
SHARE_WAIT: Final = with_prelude(
    """
if tonumber(incarnation) <= tonumber(ARGV[2]) then delay_terms(0, math.floor(now() / 1000) + ARGV[3]) end
return answer('ok')
""",
    alone=True,
)

# The highest incarnation and join revision that the client saw before the server lost data
RESUME: Final = with_prelude(
    """
moved()
if tonumber(ARGV[2]) > tonumber(incarnation) then meta[3] = ARGV[2] end
if pad(ARGV[3]) > pad(floor) then floor = ARGV[3] end
call('HSET', KEYS[1], 'incarnation', meta[3], 'floor', floor)
return answer('ok')
""",
    alone=True,
)

BUMP: Final = with_prelude(
    """
if tonumber(incarnation) >= 127 then return answer('highest') end
moved()
meta[3] = count(KEYS[1], 'incarnation')
call('HDEL', KEYS[1], 'wait_until')
return answer('ok')
""",
    alone=True,
)
