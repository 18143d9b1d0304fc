"""Examines a Redis server for `incumbent doctor`: version, settings, rights, replicas."""

import re
from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from incumbent.engines.api import TTL_MAX_S, TTL_MIN_S
from incumbent.engines.examination import Examination, Finding, Severity, lowest_limit, plain_text
from incumbent.engines.redis.comparison import compare_servers
from incumbent.engines.redis.connection import RedisConnection
from incumbent.engines.redis.pool import RedisPool
from incumbent.engines.redis.rights import IN_SCRIPTS, recommended
from incumbent.engines.redis.scripts import LIST, TRIAL, TRIAL_OF_INFO, Script
from incumbent.engines.redis.settings import RedisSettings
from incumbent.engines.redis.wakeups import POLL_S, subscribe
from incumbent.engines.wakeups import COMMON
from incumbent.errors import EngineError, IncumbentError, NotAllowed, OutcomeUnknown, Unsupported
from incumbent.net.redis_eviction import EVICTION_FIX

VERSION_MIN: Final = (6, 0)
SETTINGS: Final = ("maxmemory-policy", "appendonly", "appendfsync", "min-replicas-to-write", "maxclients")
_CLOCK: Final = (
    "sessions expire by the server's wall clock. If it jumps forwards, they expire early and two processes "
    "can both believe that they lead; if it jumps backwards, failover is delayed. Configure the clock to "
    "slew, and use fencing"
)
_INFO: Final = Script("return {'- 1 0 0 0 0 0 0', redis.call('INFO')}", (), alone=True)


async def examine(url: str) -> Examination:
    """Changes nothing. Raises InvalidInput, EngineUnavailable, NotAllowed."""
    settings = RedisSettings.parse(url)
    pool = RedisPool(settings, 1)
    link = RedisConnection(settings, *pool.address)
    try:
        refusal = await _refusal(pool, settings) or (
            *await _listing(pool),
            *await _blindness(pool, settings),
            *await _polling(pool, settings),
        )
        if settings.sentinel is not None:
            link = await pool.connect()
        else:  # in a Redis Cluster, the node that has the elections
            link = RedisConnection(settings, *pool.address)
            await link.open()
        info = await _info(link, pool)
        config = await _config(link)
    finally:
        link.close()
        await pool.close()
    compared = await compare_servers(settings)
    replicas = int(info.get("connected_slaves", "0"))
    return Examination(
        server=f"{_name(info)}, {1 + replicas} server{'s' if replicas else ''}",
        ttl_min_s=TTL_MIN_S, ttl_max_s=TTL_MAX_S, clock=_CLOCK,
        findings=(*compared, *refusal, *_judge(settings, info, config, replicas)),
        connection_limit=lowest_limit({"maxclients": int(info.get("maxclients") or config.get("maxclients", "0"))}),
    )  # fmt: skip


async def _refusal(pool: RedisPool, settings: RedisSettings) -> tuple[Finding, ...]:
    """What the server would refuse to an election now. An unreachable server is reported by the commands that follow."""
    try:
        _, (missing,) = await pool.run(TRIAL, " ".join(IN_SCRIPTS), reads=True)
    except (NotAllowed, Unsupported) as error:
        return (Finding(Severity.FAULT, "redis-rights", str(error)),)
    except (EngineError, OutcomeUnknown) as error:
        return (Finding(Severity.FAULT, "redis-refuses", f"the server is rejecting writes: {error}"),)
    if missing == b"ok":
        return ()
    words = (
        f"the user lacks permission for {missing.decode()}; grant these permissions: {recommended(settings)}"
    )
    return (Finding(Severity.FAULT, "redis-rights", words),)


async def _listing(pool: RedisPool) -> tuple[Finding, ...]:
    try:
        await pool.run(LIST, 0, "*", 1, reads=True)
    except NotAllowed:
        words = "this user can lead, but cannot list or prune elections; grant +scan for that"
        return (Finding(Severity.INFO, "redis-cannot-list", words),)
    except EngineError:  # such as a moving slot, which says nothing about rights
        pass
    return ()


async def _blindness(pool: RedisPool, settings: RedisSettings) -> tuple[Finding, ...]:
    with suppress(EngineError):
        _, (allowed,) = await pool.run(TRIAL_OF_INFO, reads=True)
        if not allowed and settings.sentinel is None:
            words = (
                "scripts cannot run INFO, so they cannot detect a restart or that a replica was promoted, "
                "and two holders can overlap; grant +info"
            )
            return (Finding(Severity.WARNING, "redis-failover-unseen", words),)
    return ()


async def _polling(pool: RedisPool, settings: RedisSettings) -> tuple[Finding, ...]:
    try:
        (await subscribe(pool, settings, COMMON)).close()
    except Unsupported as error:
        words = (
            f"{error}, so waiting candidates poll every {POLL_S} s. A proxy's routing cannot be checked: if it "
            "replaces a failed server with any but its promoted replica, two holders can overlap"
        )
        return (Finding(Severity.WARNING, "redis-polls", words),)
    return ()


async def _info(link: RedisConnection, pool: RedisPool) -> dict[str, str]:
    """Empty if the command was renamed, or this user may not run it."""
    text: bytes = await link.ask_optional("INFO") or b""
    if b"\nrole:" not in text:  # a proxy rejects INFO or summarizes it, but passes a script to the server
        with suppress(IncumbentError):
            _, (text,) = await pool.run(_INFO, reads=True)
    lines = (line.partition(":") for line in text.decode().splitlines())
    return {name: value for name, separator, value in lines if separator}


async def _config(link: RedisConnection) -> dict[str, str]:
    """Empty if a hosting service or a proxy hides it, or this user may not read it."""
    found: dict[str, str] = {}
    for name in SETTINGS:
        if (answer := await link.ask_optional("CONFIG", "GET", name)) is None:
            return {}
        found.update(
            {key.decode(): value.decode() for key, value in zip(answer[::2], answer[1::2], strict=True)}
        )
    return found


def _judge(
    settings: RedisSettings, info: dict[str, str], config: dict[str, str], replicas: int
) -> Iterator[Finding]:
    if not settings.advisory:
        yield Finding(
            Severity.WARNING, "redis-advisory",
            "Redis can have two leaders after a failure, and only fencing tokens protect against that; "
"check tokens at your resources, then add accept=advisory to the URL",
        )  # fmt: skip
    if settings.sentinel is not None:
        fix = "; set min-replicas-to-write 1 on all servers to limit that time"
        yield Finding(
            Severity.WARNING, "redis-sentinel",
            "Sentinel promotes a replica without stopping the old primary, so a process that reaches only "
"the old primary keeps leading alongside the new leader" + (fix if config.get("min-replicas-to-write", "0") == "0" else ""),
        )  # fmt: skip
    if not settings.tls:
        hosts = [host for host, _ in settings.addresses if settings.socket_path is None]
        yield from plain_text("redis", hosts, "set tls=1")
    elif not (settings.tls.verify and settings.tls.check_hostname):
        yield Finding(
            Severity.WARNING, "redis-unverified",
            "the server's certificate is not fully verified, so another host could pose as the server; "
"specify its CA with tls_ca, and remove the option that turns the check off",
        )  # fmt: skip
    if "role" not in info or not config:
        unknown = (
            "" if "role" in info else ", and whether there is a replica that may be promoted without them"
        )
        yield Finding(
            Severity.INFO, "redis-untold",
            f"some of the server's settings cannot be read, so it is unknown whether a restart keeps all writes{unknown}; "
"grant +info and +config|get and connect without a proxy, or check with the server's operator that "
"appendfsync always is set, and no allkeys-* policy",
        )  # fmt: skip
    if info:
        yield from _judge_server(info, config, replicas)


def _judge_server(info: dict[str, str], config: dict[str, str], replicas: int) -> Iterator[Finding]:
    version = tuple(int(part) for part in re.findall(r"\d+", info.get("redis_version", "0.0"))[:3])
    if "redis_version" in info and version < VERSION_MIN:
        yield Finding(
            Severity.FAULT, "redis-old", f"Redis {info.get('redis_version')} is not tested; use 6.2 or newer"
        )
    if info.get("role", "master") != "master":
        yield Finding(Severity.FAULT, "redis-replica", "this server is a replica; specify the primary")
    policy = config.get("maxmemory-policy", info.get("maxmemory_policy", "noeviction"))
    if policy.startswith("allkeys") and info.get("maxmemory") != "0":
        yield Finding(
            Severity.FAULT, "redis-evicts",
            f"with {policy}, a full server can evict a held lock or a fence; {EVICTION_FIX}",
        )  # fmt: skip
    kept = config.get("appendonly", "no" if info.get("aof_enabled") == "0" else "yes") == "yes"
    if not kept or config.get("appendfsync", "always") != "always":
        yield Finding(
            Severity.WARNING, "redis-forgets",
            "a crash loses acknowledged writes, and then all terms end and new ones wait for a TTL; "
            "use appendonly yes and appendfsync always",
        )  # fmt: skip
    if replicas:
        yield Finding(
            Severity.WARNING, "redis-failover-forgets",
            f"{replicas} replica{'s' if replicas > 1 else ''} may be promoted without the last acknowledged writes; then leaders "
            "stop and new terms wait for a TTL, but a process that reaches only the old primary may keep leading",
        )  # fmt: skip
    # Faults of versions that affect elections: redis/redis#10160, redis/redis#11176.
    if version < (6, 2, 7) and config.get("min-replicas-to-write", "0") != "0":
        yield Finding(
            Severity.WARNING, "redis-known-fault",
            "before 6.2.7, scripts ignore min-replicas-to-write, so a primary that is partitioned from its "
"replicas keeps its leader; use a newer version",
        )  # fmt: skip
    if (7, 0, 0) <= version < (7, 0, 5) and info.get("cluster_enabled") == "1":
        yield Finding(
            Severity.WARNING, "redis-known-fault",
            "before 7.0.5 a node may crash when a session ends while its slot moves; use a newer version",
        )  # fmt: skip


def _name(info: dict[str, str]) -> str:
    """Valkey reports a Redis version too, the one that it is compatible with."""
    if "valkey_version" in info:
        return f"Valkey {info['valkey_version']}"
    return f"Redis {info.get('redis_version', '?')}"
