"""The options by which a leader's work is supervised, checked when the election object is made."""

from collections.abc import Callable
from dataclasses import dataclass
from enum import StrEnum
from typing import Final, Protocol

from incumbent._public import public
from incumbent.durations import Duration, seconds
from incumbent.errors import InvalidInput

GRACE_PARTS: Final = 6
"""A body has TTL/6 to end after its cancellation before it is ended by force, unless another grace is given."""
GRACE_PARTS_MIN: Final = 4
"""A grace is at most TTL/4. It is taken from the lease, and renewals need the rest."""
PROBE_PARTS: Final = 3
"""A health check is made, and has to answer, every TTL/3, unless other times are given."""

type Healthy = Callable[[], object]
"""The type of an election's `healthy` check.

A true result means healthy. A false result, None or an exception means unhealthy. An async function runs on
the event loop, and any other function in a separate thread. An awaitable result is awaited on the event loop. That is
the caller's loop in async code, and otherwise the client's.
"""


class OnStuck(StrEnum):
    """What happens to a body that still runs after its grace."""

    RAISE = "raise"  # LeadershipLost is raised in it; no effect on C code and on code that catches it
    EXIT = "exit"  # this process ends at once, without clean-up; no effect while C code holds the GIL
    KILL = "kill"  # another process kills this one; always works


@public("incumbent")
class WorkEnder(Protocol):
    """An `on_stuck` handler that stops the leader's work from another process, as ``incumbent run`` does.

    It receives each deadline in advance, and stops the work when the latest deadline for a key passes.
    """

    def hold(self, key: int, deadline_ns: int) -> None:
        """Set the deadline for `key`, as a ``CLOCK_BOOTTIME`` value. This can be called from any thread."""
        ...

    def release(self, key: int) -> None:
        """Cancel the deadline for `key`."""
        ...


@dataclass(frozen=True, slots=True, kw_only=True)
class SupervisionOptions:
    """Times in seconds. Made by `of`, which fills in the defaults."""

    healthy: Healthy | None = None
    probe_interval: float = 0.0
    probe_timeout: float = 0.0
    progress_timeout: float | None = None
    on_stuck: OnStuck | None = None
    ender: WorkEnder | None = None  # of work in other processes, in place of `on_stuck`
    grace: float = 0.0

    @property
    def uses_force(self) -> bool:
        return self.on_stuck is not None or self.ender is not None

    @classmethod
    def of(
        cls,
        ttl: float,
        *,
        healthy: Healthy | None = None,
        probe_interval: Duration | None = None,
        probe_timeout: Duration | None = None,
        progress_timeout: Duration | None = None,
        on_stuck: str | WorkEnder | None = None,
        grace: Duration | None = None,
    ) -> SupervisionOptions:
        """Raises InvalidInput."""
        times = {
            "probe_interval": probe_interval,
            "probe_timeout": probe_timeout,
            "progress_timeout": progress_timeout,
            "grace": grace,
        }
        given = {name: seconds(name, time) for name, time in times.items() if time is not None}
        if healthy is not None and not callable(healthy):
            raise InvalidInput("healthy", f"{healthy!r} cannot be called", "pass a function")
        if healthy is None and given.keys() & {"probe_interval", "probe_timeout"}:
            raise InvalidInput("healthy", "is missing", "pass the health check that these options apply to")
        ender = None if isinstance(on_stuck, str) or not hasattr(on_stuck, "hold") else on_stuck
        if on_stuck is not None and ender is None and on_stuck not in list(OnStuck):
            raise InvalidInput("on_stuck", f"is {on_stuck!r}", f"use one of {', '.join(OnStuck)}")
        if "grace" in given and on_stuck is None:
            raise InvalidInput("grace", "has no effect without on_stuck", "also pass on_stuck")
        if given.get("grace", 0.0) > ttl / GRACE_PARTS_MIN:
            raise InvalidInput("grace", f"is {grace!r}", f"use at most a quarter of the TTL of {ttl} s")
        return cls(
            healthy=healthy,
            probe_interval=given.get("probe_interval", ttl / PROBE_PARTS),
            probe_timeout=given.get("probe_timeout", ttl / PROBE_PARTS),
            progress_timeout=given.get("progress_timeout"),
            on_stuck=OnStuck(on_stuck) if isinstance(on_stuck, str) else None,
            ender=ender,
            grace=0.0 if on_stuck is None else given.get("grace", ttl / GRACE_PARTS),
        )
