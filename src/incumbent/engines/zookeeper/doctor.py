"""Examine ZooKeeper for `incumbent doctor`: version and mode as it tells them, and the TTLs that it grants, by opening sessions."""

import asyncio
import re
import secrets
from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from incumbent.durations import DEFAULT_TTL_S
from incumbent.engines.api import TTL_MAX_S
from incumbent.engines.examination import TRIAL_ATTEMPTS, Examination, Finding, Severity, plain_text
from incumbent.engines.zookeeper import wire
from incumbent.engines.zookeeper.comparison import compare_servers
from incumbent.engines.zookeeper.refusals import refusal
from incumbent.engines.zookeeper.session_connection import attach, dial
from incumbent.engines.zookeeper.settings import ZooKeeperSettings, parse
from incumbent.errors import EngineUnavailable, SessionGone, Unsupported
from incumbent.net.address import Address
from incumbent.system.tasks import gather

ASK_TIMEOUT_S: Final = 3.0
ANSWER_BYTES_MAX: Final = 65536
VERSION_MIN: Final = (3, 5)
LOSING: Final = (
    ((0,), (3, 8, 5), "ZOOKEEPER-3911 or 4785"),
    ((3, 9, 0), (3, 9, 2), "ZOOKEEPER-4785"),
    ((3, 9, 3), (3, 9, 4), "ZOOKEEPER-4925"),
)
"""From the first version on, and before the second, an ensemble may lose acknowledged writes when a server comes back."""
CLOCK: Final = (
    "monotonic: the leader times sessions with System.nanoTime, so wall clock changes have no effect; "
    "expiry is rounded up to the next tick"
)


@dataclass(frozen=True, slots=True)
class ServerReport:
    """What one server told. None: it did not tell."""

    address: Address
    reached: bool
    serves: bool = True  # False: the server says that it has no quorum
    version: str | None = None
    mode: str | None = None
    connections_max: int | None = None  # from one host
    granted_ms: tuple[int, int] | None = None  # the shortest session, and the longest
    local_sessions: bool = False  # in which no candidate can stand
    delete_denied: bool = False  # below the URL's path
    cannot_renew: str = ""  # the reason

    @property
    def name(self) -> str:
        return f"{self.address[0]}:{self.address[1]}"


async def examine(url: str) -> Examination:
    """Raises InvalidInput, EngineUnavailable when no server with a quorum behind it answers."""
    settings = parse(url)
    told = await gather(*(_ask(settings, address) for address in settings.hosts))
    granted = [one.granted_ms for one in told if one.granted_ms is not None]
    if not granted:
        raise EngineUnavailable("; ".join(finding.words for finding in _about_servers(told)))
    shortest_ms, longest_ms = max(low for low, _ in granted), min(high for _, high in granted)
    versions = sorted({one.version for one in told if one.version is not None})
    count = len(told)
    server = f"ZooKeeper {' and '.join(versions) or 'of unknown version'}, {count} server{'s' * (count > 1)} in the URL"
    compared = await compare_servers(settings)
    return Examination(
        server=server,
        ttl_min_s=shortest_ms / 1000,
        ttl_max_s=longest_ms / 1000,
        clock=CLOCK,
        findings=(
            *compared,
            *_about_servers(told),
            *_about_versions(told),
            *_about_sessions(told, shortest_ms, longest_ms),
            *_about_access(settings),
            *_about_cleanup(told, settings.root),
        ),
    )


def _about_servers(told: list[ServerReport]) -> list[Finding]:
    findings = [
        Finding(
            Severity.WARNING,
            "server-unreachable",
            f"{one.name} cannot be reached; start it, or remove it from the URL",
        )
        for one in told
        if not one.reached
    ]
    findings += [
        Finding(
            Severity.WARNING,
            "no-quorum",
            f"{one.name} is running but not serving clients: it has no quorum, or an election is in "
            "progress; check the other servers",
        )
        for one in told
        if one.reached and (not one.serves or one.granted_ms is None)
    ]
    if standalone := [one.name for one in told if one.mode == "standalone"]:
        findings.append(
            Finding(
                Severity.WARNING,
                "standalone",
                f"no ensemble replicates {' or '.join(standalone)}, so elections stop while that server is down, "
                "and losing its disk loses all data; run three servers as one ensemble",
            )
        )
    return findings


def _about_versions(told: list[ServerReport]) -> list[Finding]:
    findings = list[Finding]()
    silent = [one.name for one in told if one.reached and one.serves and one.version is None]
    if silent:
        findings.append(
            Finding(
                Severity.INFO,
                "version-unknown",
                f"{', '.join(silent)} does not respond to srvr, so its version cannot be checked; add srvr "
                "to 4lw.commands.whitelist",
            )
        )
    for one in told:
        if one.version is None:
            continue
        version = _numbers(one.version)
        if version < VERSION_MIN:
            words = f"{one.name} runs {one.version}, which is too old; use {'.'.join(map(str, VERSION_MIN))} or newer"
            findings.append(Finding(Severity.FAULT, "version-too-old", words))
        losing = next((issue for first, mended, issue in LOSING if first <= version < mended), None)
        if losing is not None and one.mode != "standalone":
            words = (
                f"{one.name} runs {one.version}, which can lose acknowledged writes when a server rejoins "
                f"({losing}), resulting in two leaders; use 3.8.5, 3.9.4 or newer"
            )
            findings.append(Finding(Severity.WARNING, "loses-writes", words))
    return findings


def _about_sessions(told: list[ServerReport], shortest_ms: int, longest_ms: int) -> list[Finding]:
    findings = list[Finding]()
    if any(one.local_sessions for one in told):
        words = str(refusal(wire.EPHEMERAL_ON_LOCAL_SESSION))
        findings.append(Finding(Severity.FAULT, "local-sessions", words))
    findings += [
        Finding(Severity.FAULT, "cannot-renew", one.cannot_renew) for one in told if one.cannot_renew
    ]
    if len({one.granted_ms for one in told if one.granted_ms is not None}) > 1:
        words = (
            "the servers have different min/maxSessionTimeout settings, and a session can only be renewed "
            "by those that allow its full timeout; use the same settings on all servers"
        )
        findings.append(Finding(Severity.WARNING, "bounds-differ", words))
    if not shortest_ms <= DEFAULT_TTL_S * 1000 < longest_ms:  # a session also includes the release delay
        bounds = f"{shortest_ms / 1000} to {longest_ms / 1000} s"
        words = (
            f"a TTL of {DEFAULT_TTL_S:g} s is outside the allowed range of {bounds}; use another TTL, or change "
            "tickTime or min/maxSessionTimeout"
        )
        findings.append(Finding(Severity.WARNING, "usual-ttl-refused", words))
    limits = [one.connections_max for one in told if one.connections_max]
    if limits:
        words = (
            f"a server accepts {min(limits)} connections from each host (maxClientCnxns); each candidate's "
            f"process needs 2, and briefly a third, so that is enough for {min(limits) // 3} workers on each host"
        )
        findings.append(Finding(Severity.INFO, "connection-limit", words))
    return findings


def _about_access(settings: ZooKeeperSettings) -> Iterator[Finding]:
    if settings.login is None:
        words = (
            "the URL has no credentials, so anyone who can connect can remove any candidate; add "
            "user:password@ to it"
        )
        yield Finding(Severity.INFO, "open-to-all", words)
    if settings.tls is None:
        fix = "set tls_ca or tls=1, and connect to ZooKeeper's secureClientPort"
        if settings.login is not None:
            yield Finding(Severity.WARNING, "password-in-clear", f"the password is sent unencrypted; {fix}")
        yield from plain_text("zookeeper", (host for host, _ in settings.hosts), fix)


def _about_cleanup(told: list[ServerReport], root: str) -> Iterator[Finding]:
    if any(one.delete_denied for one in told):
        words = (
            f"this user cannot delete nodes below {root}, so `incumbent prune` fails and only the server "
            f"removes unused locks, by default 10,000 a minute; grant the delete permission on {root}"
        )
        yield Finding(Severity.WARNING, "cannot-delete", words)


async def _ask(settings: ZooKeeperSettings, address: Address) -> ServerReport:
    said = await _word(settings, address, b"srvr")
    if said is None:
        return ServerReport(address, reached=False)
    version = re.search(r"^Zookeeper version: ([\d.]+\d)", said)
    mode = re.search(r"^Mode: (\w+)", said, re.MULTILINE)
    limit = re.search(r"^maxClientCnxns=(\d+)", await _word(settings, address, b"conf") or "", re.MULTILINE)
    granted_ms, local_sessions, delete_denied = await _sessions_of(settings, address)
    cannot_renew = await _run_trial(_why_no_renewal, settings, address) if granted_ms else None
    return ServerReport(
        address,
        reached=True,
        serves="not currently serving" not in said,
        version=version[1] if version else None,
        mode=mode[1] if mode else None,
        connections_max=int(limit[1]) if limit else None,
        granted_ms=granted_ms,
        local_sessions=local_sessions,
        delete_denied=delete_denied,
        cannot_renew=cannot_renew or "",
    )


async def _run_trial[T](
    trial: Callable[[ZooKeeperSettings, Address], Awaitable[T]], settings: ZooKeeperSettings, address: Address
) -> T | None:
    """Return the trial's result, or None if every attempt failed."""
    for _ in range(TRIAL_ATTEMPTS):
        with suppress(EngineUnavailable, SessionGone, TimeoutError):
            async with asyncio.timeout(ASK_TIMEOUT_S):
                return await trial(settings, address)
    return None


async def _why_no_renewal(settings: ZooKeeperSettings, address: Address) -> str:
    """Continue an empty session on a new connection, as a renewal does. Returns "" unless the server cannot do that."""
    timeout_ms = int(DEFAULT_TTL_S * 1000)
    first = await attach(settings, address, timeout_ms, 0, wire.NOBODY)
    try:
        granted = first.attached
        (await attach(settings, address, timeout_ms, granted.session, granted.password)).end()
    except Unsupported as error:
        return str(error)
    finally:
        first.end()
    return ""


async def _word(settings: ZooKeeperSettings, address: Address, word: bytes) -> str | None:
    """The answer to a four-letter word; "" when the server gives none; None when it is not reached."""
    try:
        async with asyncio.timeout(ASK_TIMEOUT_S):
            reader, writer = await dial(settings, address)
    except EngineUnavailable, TimeoutError:
        return None
    try:
        async with asyncio.timeout(ASK_TIMEOUT_S):
            writer.write(word)
            return (await reader.read(ANSWER_BYTES_MAX)).decode(errors="replace")
    except OSError, TimeoutError:
        return ""
    finally:
        writer.close()


async def _sessions_of(
    settings: ZooKeeperSettings, address: Address
) -> tuple[tuple[int, int] | None, bool, bool]:
    """The shortest and the longest session that a server grants, whether its sessions are local, and whether it denies deletions.

    A server grants the nearest timeout that it allows.
    """
    longest = await _run_trial(_try_longest_session, settings, address)
    if longest is None:
        return None, False, False
    longest_ms, local, denied = longest
    shortest_ms = await _run_trial(_shortest_session_ms, settings, address)
    if shortest_ms is None:
        return None, local, denied
    return (shortest_ms, longest_ms), local, denied


async def _shortest_session_ms(settings: ZooKeeperSettings, address: Address) -> int:
    connection = await attach(settings, address, 1, 0, wire.NOBODY)
    connection.end()
    return connection.attached.timeout_ms


async def _try_longest_session(settings: ZooKeeperSettings, address: Address) -> tuple[int, bool, bool]:
    """Return its timeout in ms, whether it is local, and whether it is denied deletions.

    A server refuses ephemeral nodes of local sessions before it looks for their parent, so the attempt to create one below a
    missing node shows it without leaving anything. Likewise it checks the permission to delete before it looks for the node.
    """
    connection = await attach(settings, address, int(TTL_MAX_S * 1000), 0, wire.NOBODY)
    try:
        nowhere = f"/incumbent-doctor-{secrets.token_hex(8)}/node"
        create = wire.create(nowhere, b"", sequential=False, owned=False)
        delete = wire.delete(f"{settings.root}/incumbent-doctor-{secrets.token_hex(8)}")
        made, deleted = await connection.ask(create, delete)
    finally:
        connection.end()
    local = getattr(made, "error", None) == wire.EPHEMERAL_ON_LOCAL_SESSION
    denied = getattr(deleted, "error", None) == wire.NO_AUTH
    return connection.attached.timeout_ms, local, denied


def _numbers(version: str) -> tuple[int, ...]:
    return tuple(int(part) for part in version.split("."))
