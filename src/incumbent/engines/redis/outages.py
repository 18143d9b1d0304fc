"""Gives sessions another TTL after an outage that this client has noticed, as the scripts do after a restart.

Redis keeps expiring keys while it rejects or delays writes. So after a failure, each script first tries to revive the
sessions, until one finds that the server accepts writes. Reviving is part of the script, because the outage could end
between two requests, and the second would then remove a healthy holder.

The server records the outage, so that of the many clients that have noticed it, only the first few read every session.

A client can't tell a timeout from its own bad connection, so those failures must last for a third of a lease. A revived
session isn't extended again until it was renewed or has expired, and its waiters remove it as soon as it expires on a
working server.

Callers that each have a bad connection could still revive a dead session in turn. So its field in `meta`, which outlasts its
key, has the number of revivals since it was last known to renew. A holder of an earlier release doesn't reset that
number, but the next script that finds its key without the flag `revived` does: a revival, or the claim of a waiter.
"""

import asyncio
from collections.abc import Sequence
from functools import cache
from typing import Any, Final, NamedTuple

from incumbent.engines.expiry import OUTAGE_PARTS, OUTAGES_MAX, QUIET_SHARE
from incumbent.engines.redis.pool import Argument, RedisHeader, RedisPool
from incumbent.engines.redis.scripts import HELLO, LIST, PRELUDE, RENEW, Script
from incumbent.errors import EngineUnavailable, NotAllowed, OutcomeUnknown
from incumbent.system.clock import BoottimeClock
from incumbent.system.recent import Recent

REJECTIONS: Final = ("MISCONF", "NOREPLICAS", "READONLY", "BUSY", "CLUSTERDOWN")
"""The error codes with which a server rejects everybody's writes. It may have done so for any length of time."""
UNKNOWN_AGE_MS: Final = 10**15
FAILED_OPENS_MAX: Final = 64

# The last two arguments are the ms since the outage began, and since the client's last failure. The response begins with 1 if
# the outage continues
_REVIVE_FIRST: Final = f"""
local failure_age = tonumber(table.remove(ARGV))
local outage_age = tonumber(table.remove(ARGV))
local function is_recorded(time, began)
    local recorded = call('HMGET', KEYS[1], 'outage_from', 'outage_until')
    local from, to = tonumber(recorded[1]), tonumber(recorded[2])
    return from and from <= began and time - failure_age < to and to <= time
end
local function revive_after_outage()
    call('HDEL', KEYS[1], 'no such field')  -- fails during the outage, and allows further writes if the memory is full
    revive()
    local time = math.floor(now() / 1000)
    local began = math.max(0, time - outage_age)
    -- During the wait after a failover, a session without a key may still have valid terms: see `revive`
    if fresh or not run or time < tonumber(meta[9]) or is_recorded(time, began) then return end
    local created = {{}}
    sessions(function(name, ttl, lasts, opened_in)
        forget_revivals(name)
        if outage_age * {OUTAGE_PARTS} < tonumber(lasts) then return end
        local has_missed_renewal = call('PTTL', P .. name) < lasts * (1 - {QUIET_SHARE})
        if not has_missed_renewal or call('HGET', P .. name, 'revived') then return end
        local field, revivals = revivals_of(name)
        if revivals >= {OUTAGES_MAX} then return end
        call('HSET', KEYS[1], name, field .. ' ' .. revivals + 1)
        record_deadline(name, lasts)
        if call('PEXPIRE', P .. name, lasts) == 1 then return call('HSET', P .. name, 'revived', 1) end
        create_again(name, ttl, lasts, opened_in)
        created[name] = true
    end)
    restore_members(created)
    call('HSET', KEYS[1], 'outage_from', began, 'outage_until', time)
end
-- From Redis 7 on, checking first keeps a user who may only read out of the server's ACL log
local can_check, may_write = pcall(redis.acl_check_cmd, 'hdel', KEYS[1], 'field')
local continues = 1
if (may_write or not can_check) and pcall(revive_after_outage) then continues = 0 end
local plain_answer = answer
answer = function(...) return plain_answer(continues, ...) end
"""


class NoticedOutage(NamedTuple):
    began_ns: int | None  # when the first request that failed was sent; None after a rejection or denial
    failed_ns: int  # the latest failure

    def ages_ms(self, now_ns: int) -> tuple[int, int]:
        began_ms = UNKNOWN_AGE_MS if self.began_ns is None else (now_ns - self.began_ns) // 1_000_000
        return began_ms, (now_ns - self.failed_ns) // 1_000_000


# By URL. Each attempt to connect creates a new engine, which must know of the earlier ones' failures.
_failed_opens: Final = Recent[str, NoticedOutage](FAILED_OPENS_MAX)


class RedisOutages:
    """Belongs to one engine, which runs all its scripts through it."""

    def __init__(self, url: str) -> None:
        self.now_ns = BoottimeClock().now_ns
        self._url = url
        self._outage = _failed_opens.pop(url, None)

    def open_failed(self) -> None:
        if self._outage is not None:
            _failed_opens[self._url] = self._outage

    def denied(self) -> None:
        """The server has rejected this client's credentials or permissions. The holders probably have the same ones."""
        self._failed(None)

    async def run(
        self, pool: RedisPool, script: Script, arguments: Sequence[Argument], *, reads: bool
    ) -> tuple[RedisHeader, list[Any]]:
        """See `RedisPool.run`."""
        asked_ns = self.now_ns()
        try:
            if self._outage is None:
                return await pool.run(script, *arguments, reads=reads)
            ages_ms = self._outage.ages_ms(asked_ns)
            head, (continues, *answer) = await pool.run(_reviving(script), *arguments, *ages_ms, reads=reads)
        except NotAllowed:
            if script is not LIST:  # holders don't need its permission
                self.denied()
            raise
        except (EngineUnavailable, OutcomeUnknown) as error:
            is_rejection = any(code in str(error) for code in REJECTIONS)
            self._failed(None if is_rejection else asked_ns)
            raise
        except asyncio.CancelledError:
            if script is RENEW or script is HELLO:  # their time limits can be shorter than the connection's
                self._failed(asked_ns)
            raise
        if continues:
            self._failed(None)
        else:
            self._outage = None
        return head, answer

    def _failed(self, began_ns: int | None) -> None:
        if began_ns is not None and self._outage is not None:
            began_ns = self._outage.began_ns
        self._outage = NoticedOutage(began_ns, self.now_ns())


@cache
def _reviving(script: Script) -> Script:
    return Script(PRELUDE + _REVIVE_FIRST + script.body, script.keys, script.alone)
