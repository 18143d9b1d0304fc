"""The Lua script that checks a token and writes, and the commands that a write may use."""

from collections.abc import Sequence
from typing import Any, Final

from incumbent.errors import InvalidInput
from incumbent.fencing.rule import TOKEN_DIGITS

Value = str | bytes | int | float

CALLS_MAX: Final = 1000
"""Commands in one block."""
ARGUMENTS_MAX: Final = 1000
"""Words of one command. Lua's stack holds 8000."""
BODY_BYTES_MAX: Final = 64 * 1024

COMMANDS: Final = frozenset(
    {
        *("SET", "SETEX", "PSETEX", "SETNX", "APPEND", "SETRANGE", "SETBIT", "GETSET", "GETDEL"),
        *("INCR", "INCRBY", "INCRBYFLOAT", "DECR", "DECRBY"),
        *("DEL", "UNLINK", "EXPIRE", "PEXPIRE", "EXPIREAT", "PEXPIREAT", "PERSIST"),
        *("HSET", "HSETNX", "HDEL", "HINCRBY", "HINCRBYFLOAT"),
        *("LPUSH", "RPUSH", "LPUSHX", "RPUSHX", "LPOP", "RPOP", "LREM", "LSET", "LTRIM", "LINSERT"),
        *("SADD", "SREM", "SPOP"),
        *("ZADD", "ZREM", "ZINCRBY", "ZREMRANGEBYRANK", "ZREMRANGEBYSCORE", "ZREMRANGEBYLEX"),
        *("XADD", "XDEL", "XTRIM", "PFADD", "GEOADD"),
    }
)
"""Commands whose first argument is their key. Those that take several keys (DEL, UNLINK) may have one."""
ONE_KEY: Final = frozenset({"DEL", "UNLINK"})

# The rule of `incumbent.fencing.rule` in Lua. Both tokens are texts of the same length, so they compare like the numbers.
_CHECK: Final = f"""\
local token, holder = ARGV[1], ARGV[2]
local highest = redis.call('HGET', KEYS[1], 'token') or '{"0" * TOKEN_DIGITS}'
local owner = redis.call('HGET', KEYS[1], 'holder') or ''
if token < highest or (token == highest and holder ~= '' and owner ~= '' and holder ~= owner) then
  redis.call('HINCRBY', KEYS[1], 'refused', 1)
  return {{0, highest, owner}}
end
if token > highest then
  redis.call('HSET', KEYS[1], 'token', token, 'holder', holder)
elseif owner == '' and holder ~= '' then
  redis.call('HSET', KEYS[1], 'holder', holder)
end
"""
# Each command is given as the number of its words, followed by the words. Lua rounds a counter from 2**53 on, so such a
# result is read again as text, and `large` lists its position.
_CALLS: Final = """\
local results, large, at = {}, {}, 3
while at <= #ARGV do
  local count = tonumber(ARGV[at])
  local result = redis.pcall(unpack(ARGV, at + 1, at + count))
  if type(result) == 'table' and result.err then return {2, #results, result.err} end
  if type(result) == 'number' and math.abs(result) >= 2^53 then
    if ARGV[at + 1] == 'HINCRBY' then
      result = redis.pcall('HGET', ARGV[at + 2], ARGV[at + 3])
    else
      result = redis.pcall('GET', ARGV[at + 2])
    end
    if type(result) == 'table' then return {2, #results + 1, result.err} end
    large[#large + 1] = #results
  end
  results[#results + 1] = result
  at = at + count + 1
end
return {1, results, large}
"""
# Redis only raises the errors in `before_any_write` while a script has not written yet.
_BODY: Final = """\
local function body(KEYS, ARGV)
%s
end
local keys, args = {unpack(KEYS, 2)}, {unpack(ARGV, 3)}
local ok, result = pcall(body, keys, args)
if ok then return {1, result} end
local problem = tostring(type(result) == 'table' and result.err or result)
local before_any_write = {"READONLY You can't write", 'NOREPLICAS Not enough', 'MISCONF ', 'OOM command not allowed'}
for _, beginning in ipairs(before_any_write) do
  if string.find(problem, beginning, 1, true) == 1 then return {2, 0, problem} end
end
return {2, 1, problem}
"""


def script_for(body: str | None) -> str:
    """The script's text, for a batch or around the caller's `body`. Raises InvalidInput."""
    if body is None:
        return _CHECK + _CALLS
    if len(body.encode()) > BODY_BYTES_MAX:
        raise InvalidInput("body", "is too long", f"use at most {BODY_BYTES_MAX} bytes")
    return _CHECK + _BODY % body


class Batch:
    """The commands of one block, in order. After the block `results` has their replies."""

    def __init__(self, tag: str | None) -> None:
        self._tag = tag
        self._calls = 0
        self.keys: list[Value] = []
        self.words: list[Value] = []
        self.results: Any = None

    def call(self, command: str, key: Value, *arguments: Value) -> None:
        """Add one of COMMANDS. Raises InvalidInput for others, for a key without the tag, and for too many."""
        name = command.upper()
        if name not in COMMANDS or (name in ONE_KEY and arguments):
            fix = "use one of incumbent.fencing.redisscript.COMMANDS on one key, or fence.run with a script"
            raise InvalidInput("command", f"{command!r} is not allowed in a batch", fix)
        if self._calls >= CALLS_MAX or len(arguments) > ARGUMENTS_MAX:
            fix = f"use at most {CALLS_MAX} commands, each with at most {ARGUMENTS_MAX} arguments"
            raise InvalidInput("command", "exceeds the limits of a batch", fix)
        check_keys(self._tag, (key,))
        self._calls += 1
        self.keys.append(key)
        self.words += (2 + len(arguments), name, key, *arguments)


def check_keys(tag: str | None, keys: Sequence[Value]) -> None:
    """Raises InvalidInput for a key that a Redis cluster may store on another node than the fence."""
    if tag is None:
        return
    for key in keys:
        text = key.decode(errors="replace") if isinstance(key, bytes) else str(key)
        found, closed, _ = text.partition("{")[2].partition("}")
        if not closed or found != tag:
            raise InvalidInput(
                "key", f"{text[:40]!r} does not have the fence's hash tag", f"the key must contain {{{tag}}}"
            )
