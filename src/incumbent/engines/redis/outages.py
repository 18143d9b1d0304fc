"""Gives sessions another TTL after an outage that this client has noticed, as the scripts do after a restart.

Redis keeps expiring keys while it rejects or delays writes. So after a failure, each script first tries to revive the
sessions, until one finds that the server accepts writes. Reviving is part of the script, because the outage could end
between two requests, and the second would then remove a healthy holder.

A client can't tell an outage from its own bad connection. So a revived session isn't extended again until it was renewed
or has expired, and its waiters remove it as soon as it expires on a working server.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from functools import cache
from typing import Any, Final

from incumbent.engines.expiry import OUTAGE_PARTS, QUIET_SHARE
from incumbent.engines.redis.pool import Argument, RedisHeader, RedisPool
from incumbent.engines.redis.scripts import PRELUDE, RENEW, Script
from incumbent.errors import EngineUnavailable, OutcomeUnknown
from incumbent.system.clock import BoottimeClock

# Takes the length of the outage in ms as the last argument. The response begins with 1 if the outage continues
_REVIVE_FIRST: Final = f"""
local outage_ms = tonumber(table.remove(ARGV))
local function revive_after_outage()
    call('HDEL', KEYS[1], 'swept')  -- fails during the outage, and allows further writes if the memory is full
    revive()
    -- During the wait after a failover, a session without a key may still have valid terms: see `revive`
    if not run or now() / 1000 < tonumber(meta[9]) then return end
    revive_each(function(key, lasts)
        local has_missed_renewal = call('PTTL', key) < lasts * (1 - {QUIET_SHARE})
        if outage_ms * {OUTAGE_PARTS} < tonumber(lasts) or not has_missed_renewal then return false end
        if call('HGET', key, 'revived') then return false end
        if call('PEXPIRE', key, lasts) == 0 then return true end
        call('HSET', key, 'revived', 1)
    end)
end
local _, problem = pcall(revive_after_outage)
if type(problem) == 'table' then problem = problem.err end
-- A user who may only read gets another error, and has nothing to wait for
local continues = 0
for _, code in ipairs({{'MISCONF', 'NOREPLICAS', 'READONLY'}}) do
    if string.find(problem or '', code, 1, true) then continues = 1 end
end
local plain_answer = answer
answer = function(...) return plain_answer(continues, ...) end
"""


class RedisOutages:
    """Belongs to one engine, which runs all its scripts through it."""

    def __init__(self) -> None:
        self.now_ns = BoottimeClock().now_ns
        self._since_ns: int | None = None  # when the first request of the current outage was sent

    async def run(
        self, pool: RedisPool, script: Script, arguments: Sequence[Argument], *, reads: bool
    ) -> tuple[RedisHeader, list[Any]]:
        """See `RedisPool.run`."""
        asked_ns = self.now_ns()
        try:
            if self._since_ns is None:
                return await pool.run(script, *arguments, reads=reads)
            outage_ms = (asked_ns - self._since_ns) // 1_000_000
            head, (continues, *answer) = await pool.run(_reviving(script), *arguments, outage_ms, reads=reads)
        except (EngineUnavailable, OutcomeUnknown):
            self._failed(asked_ns)
            raise
        except asyncio.CancelledError:
            if script is RENEW:  # its own time limit can be shorter than the connection's
                self._failed(asked_ns)
            raise
        if not continues:
            self._since_ns = None
        return head, answer

    def _failed(self, asked_ns: int) -> None:
        if self._since_ns is None:
            self._since_ns = asked_ns


@cache
def _reviving(script: Script) -> Script:
    return Script(PRELUDE + _REVIVE_FIRST + script.body, script.keys, script.alone)
