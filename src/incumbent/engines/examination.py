"""What an engine's own module tells `incumbent doctor`: the server, its limits, and known faults of its version and settings. PURE.

`incumbent doctor` measures times itself, over the Engine protocol. An engine may have two modules:

    yourengine/doctor.py     async def examine(url: str) -> Examination
    yourengine/operator.py   async def bump(url: str) -> int      raises the incarnation, and returns the new one
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from enum import StrEnum
from typing import Final

from incumbent.net.address import is_loopback

TRIAL_ATTEMPTS: Final = 3
"""One failed trial session proves nothing: after a brief stall, a short one can expire while it is being opened."""


class Severity(StrEnum):
    INFO = "info"  # good to know
    WARNING = "warning"  # a promise is weaker, or the engine slower, than it could be
    FAULT = "fault"  # do not run elections on this engine before it is repaired


@dataclass(frozen=True, slots=True)
class Finding:
    severity: Severity
    code: str  # stable, lower case with dashes: scripts rely on it, and docs/reference/doctor.md lists it
    words: str  # one sentence, with the fix if there is one


@dataclass(frozen=True, slots=True)
class ConnectionLimit:
    setting: str  # the one that allows the fewest
    connections: int
    per_worker: int = 3

    @property
    def workers(self) -> int:
        return self.connections // self.per_worker


def lowest_limit(settings: Mapping[str, int]) -> ConnectionLimit | None:
    """A value that isn't positive means that the setting has no limit."""
    limits = [ConnectionLimit(*each) for each in settings.items() if each[1] > 0]
    return min(limits, key=lambda limit: limit.connections, default=None)


@dataclass(frozen=True, slots=True, kw_only=True)
class Examination:
    """Times are seconds. `ttl_step_s` is 0 where any TTL between the bounds is honoured exactly."""

    server: str  # name, version, how many members
    ttl_min_s: float
    ttl_max_s: float
    ttl_step_s: float = 0.0
    clock: str  # which clock ends sessions, and what a step of it does
    findings: tuple[Finding, ...] = ()
    connection_limit: ConnectionLimit | None = None


def plain_text(engine: str, hosts: Iterable[str], fix: str) -> tuple[Finding, ...]:
    """The finding for a connection without TLS; none if all `hosts` are this host."""
    beyond = sorted({host for host in hosts if not is_loopback(host)})
    words = (
        f"the connection to {' and '.join(beyond)} does not use TLS, so others on the network can read and "
        f"modify the traffic; {fix}"
    )
    return (Finding(Severity.WARNING, f"{engine}-plain-text", words),) if beyond else ()
