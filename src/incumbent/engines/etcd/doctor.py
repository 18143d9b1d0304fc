"""Examine an etcd for `incumbent doctor`: its version and the known faults of it, its least TTL, its members and its logins.

A faulty etcd answers some questions only, and an ordinary user may not ask all. The findings follow from the answers that came.
"""

import secrets
from collections.abc import Awaitable, Iterator
from contextlib import suppress
from typing import Any, Final

from incumbent.engines.api import TTL_MAX_S
from incumbent.engines.etcd import parse
from incumbent.engines.etcd.comparison import compare_servers
from incumbent.engines.etcd.gateway import ALARM, Gateway
from incumbent.engines.etcd.history import EtcdHistory
from incumbent.engines.etcd.layout import EtcdLayout, lease_for
from incumbent.engines.etcd.refusals import Json
from incumbent.engines.etcd.settings import EtcdSettings
from incumbent.engines.etcd.store import NO_SPACE_FIX, EtcdStore
from incumbent.engines.etcd.versions import findings_of, version_of
from incumbent.engines.examination import Examination, Finding, Severity, plain_text
from incumbent.errors import EngineUnavailable, NotAllowed, OutcomeUnknown, Overloaded, Unsupported
from incumbent.kv.api import Range, Txn
from incumbent.net.address import Address, show_address
from incumbent.system.tasks import gather

TTL_STEP_S: Final = 1.0
CLOCK: Final = (
    "monotonic, on etcd's leader: wall clock changes have no effect, and suspending its host can only make "
    "sessions last longer"
)
STATUS: Final = "/v3/maintenance/status"
GATEWAY_SINCE: Final = (3, 4)


async def examine(url: str) -> Examination:
    """Grant one lease for a moment, to learn the least TTL. Raises InvalidInput, EngineUnavailable when no endpoint answers,
    NotAllowed when the login is refused, Unsupported when the endpoints are not an etcd with its gateway."""
    settings, layout, timeout_s = parse(url)
    gateway = Gateway(settings, EtcdHistory(), layout.root)
    try:
        said = await gather(*(gateway.version_at(each, timeout_s) for each in settings.endpoints))
        versions = {
            endpoint: version for endpoint, version in zip(settings.endpoints, said, strict=True) if version
        }
        oldest = min(map(version_of, versions.values()), default=GATEWAY_SINCE)
        if oldest < GATEWAY_SINCE:
            return _examination(versions, None, 0, [*findings_of(oldest, alone=False)])
        await _reach(gateway, timeout_s, alive=bool(versions))
        questions: tuple[Awaitable[Any], ...] = (
            _told(gateway.read(STATUS, {}, timeout_s=timeout_s, linearizable=False)),
            _told(
                gateway.read(
                    "/v3/cluster/member/list",
                    {"linearizable": False},
                    timeout_s=timeout_s,
                    linearizable=False,
                )
            ),
            _told(gateway.read(ALARM, {"action": "GET"}, timeout_s=timeout_s, linearizable=False)),
            _least_ttl_s(gateway, timeout_s),
            _trouble(gateway, layout, timeout_s),
            _told(_asks_for_logins(settings, timeout_s)),
        )
        status, members, alarms, (least_s, refused), trouble, logins = await gather(*questions)
        listed = None if members is None else members.get("members", [])
        voters = [member for member in listed or [] if not member.get("isLearner")]
        findings = [
            *await compare_servers(settings),
            *findings_of(oldest, alone=len(voters) == 1),
            *_of_members(len(voters)),
            *_of_endpoints(settings, versions),
            *_of_alarms({str(alarm.get("alarm", "")) for alarm in (alarms or {}).get("alarms", [])}, refused),
            *_of_leader(status, trouble),
            *_of_access(settings, logins=logins),
        ]
        return _examination(
            versions or {settings.endpoints[0]: str((status or {}).get("version", ""))},
            listed,
            least_s,
            findings,
        )
    finally:
        await gateway.close()


async def _reach(gateway: Gateway, timeout_s: float, *, alive: bool) -> None:
    """Log in. Raises as `examine`. With `alive`, the login may fail: the etcd has answered something else."""
    try:
        await gateway.logged_in(timeout_s)
    except EngineUnavailable:
        if not alive:
            raise
    if not alive:
        with suppress(NotAllowed):  # only root may ask for it in some versions
            await gateway.read(STATUS, {}, timeout_s=timeout_s, linearizable=False)


def _examination(
    versions: dict[Address, str], members: list[Any] | None, least_s: int, findings: list[Finding]
) -> Examination:
    said = " and ".join(sorted({*versions.values()} - {""})) or "of unknown version"
    count = "" if members is None else f", {len(members)} member{'s' * (len(members) != 1)}"
    return Examination(
        server=f"etcd {said}{count}",
        ttl_min_s=float(least_s or TTL_STEP_S),
        ttl_max_s=TTL_MAX_S,
        ttl_step_s=TTL_STEP_S,
        clock=CLOCK,
        findings=tuple(findings),
    )


async def _told[T](question: Awaitable[T]) -> T | None:
    """The answer, or None when this etcd cannot answer now, or this user may not ask."""
    try:
        return await question
    except NotAllowed, Unsupported, EngineUnavailable, Overloaded, OutcomeUnknown:
        return None


async def _trouble(gateway: Gateway, layout: EtcdLayout, timeout_s: float) -> str:
    """Why no election can be claimed now; "" when it can."""
    try:
        await EtcdStore(gateway).read(Txn(then=(Range(layout.incarnation_key),)), timeout=timeout_s)
    except (EngineUnavailable, Overloaded) as error:
        return str(error)
    return ""


async def _least_ttl_s(gateway: Gateway, timeout_s: float) -> tuple[int, str]:
    """The least TTL; or 0, and why no lease is granted now."""
    store, lease = EtcdStore(gateway), lease_for(secrets.token_hex(16), 0)
    try:
        granted = await store.grant(lease, 1, timeout=timeout_s)
        await store.revoke(lease, timeout=timeout_s)
    except (EngineUnavailable, Overloaded, OutcomeUnknown) as error:
        return 0, str(error)
    return granted or 0, ""


async def _asks_for_logins(settings: EtcdSettings, timeout_s: float) -> bool:
    """Whether this etcd refuses clients without a login."""
    stranger = Gateway(EtcdSettings(settings.endpoints, tls=settings.tls), EtcdHistory())
    try:
        await stranger.read("/v3/kv/range", {"key": "AA==", "count_only": True}, timeout_s=timeout_s)
    except NotAllowed:
        return True
    finally:
        await stranger.close()
    return False


def _of_endpoints(settings: EtcdSettings, versions: dict[Address, str]) -> Iterator[Finding]:
    silent = [show_address(endpoint) for endpoint in settings.endpoints if endpoint not in versions]
    if versions and silent:
        yield Finding(
            Severity.WARNING,
            "etcd-silent-endpoint",
            f"{' and '.join(silent)} did not report a version; start it, or remove it from the URL",
        )


def _of_members(voters: int) -> Iterator[Finding]:
    """0: not known."""
    if voters == 1:
        yield Finding(
            Severity.INFO,
            "etcd-one-member",
            "etcd has only one member, so its failure stops all elections; run three members",
        )
    elif voters and voters % 2 == 0:
        yield Finding(
            Severity.INFO,
            "etcd-even-members",
            f"{voters} members tolerate no more failures than {voters - 1}; use an odd number",
        )


def _of_alarms(alarms: set[str], refused: str) -> Iterator[Finding]:
    """`alarms` is empty for users other than root. `refused` is why no lease was granted, which every user is told."""
    if "NOSPACE" in alarms or "space exceeded" in refused:
        yield Finding(Severity.FAULT, "etcd-no-space", NO_SPACE_FIX)
    if "CORRUPT" in alarms or "corrupt cluster" in refused:
        yield Finding(
            Severity.FAULT,
            "etcd-corrupt",
            "etcd's members have inconsistent data; replace the member that differs from the others",
        )


def _of_leader(status: Json | None, trouble: str) -> Iterator[Finding]:
    if trouble or (status is not None and not int(status.get("leader", 0))):
        words = "etcd has no leader; start the missing members, or repair the network between them"
        yield Finding(Severity.FAULT, "etcd-no-leader", f"{words} ({trouble})" if trouble else words)


def _of_access(settings: EtcdSettings, *, logins: bool | None) -> Iterator[Finding]:
    if logins is False:
        yield Finding(
            Severity.WARNING,
            "etcd-open",
            "authentication is disabled, so anyone who can connect can end terms; enable authentication in etcd",
        )
        if settings.user:
            yield Finding(
                Severity.WARNING,
                "etcd-login-useless",
                "the URL contains credentials, but authentication is disabled in etcd; enable it, or "
                "remove them",
            )
    if settings.tls is None:
        yield from plain_text("etcd", (host for host, _ in settings.endpoints), "set tls_ca or tls=1")
