"""Describes a replicated server to the scenarios.

To add an engine, create a module in this folder with a tuple ``TOPOLOGIES`` of `Topology` objects.
"""

import importlib
import math
import pkgutil
from collections.abc import Callable
from contextlib import AbstractContextManager
from dataclasses import dataclass
from pathlib import Path

TAKEOVER = ("takeover",)
RETIREMENT = ("retirement",)
LOST_WRITES = ("lost-write", "lost-write-late-client", "lost-renewals")
FORGETTING = ("forget-all", "forget-some")
RESTART = ("restart",)
TIME_LIMIT = ("time-limit",)
WRITES_REJECTED = ("writes-rejected",)
WRITES_HANG = ("writes-hang",)
SLEEPING = ("sleeping",)
SLOW = ("slow-responses",)
LINK_FAILURE = ("link-failure",)
STANDBY_STOPPED = ("standby-stopped",)
SWITCHOVER, NEW_IDENTITY, CRASH, EMPTIED, DROPPED = (
    (event, f"{event}-cron") for event in ("switchover", "new-identity", "crash", "emptied", "dropped")
)
"""Maintenance: each with processes that keep running, and with only cron jobs."""
PLANNED = SWITCHOVER[:1]
EVERY_SCENARIO = (*TAKEOVER, *RETIREMENT, *LOST_WRITES, *FORGETTING)


class Servers:
    """Running servers. Implement only the methods that the topology's scenarios call.

    The first leader uses `old_url`, which reaches only the first primary until `reunite`. Its rival uses `new_url`, which
    follows every change of primary. Both must work from the start.
    """

    old_url: str
    new_url: str
    balancers = ()
    """FORGETTING: the `Balancer` objects that both URLs go through."""
    old = None
    """SLOW, and TAKEOVER without `survives_partition`: the `Balancer` that only `old_url` goes through."""
    switchover_loses_writes = False
    """SWITCHOVER: whether the old primary accepts writes until `switch_over` returns, which its successor never gets."""

    def until_replicated(self):
        """At the end of every scenario: wait for the replicas that are left. Raises TimeoutError.

        Servers with a quorum need nothing here, because the application can only write while they replicate.
        """

    def take_over(self):
        """TAKEOVER: make another server the primary. The old one keeps running, and `old_url` still reaches it."""
        raise NotImplementedError

    def retire(self):
        """RETIREMENT: make the old server read-only or remove it from its cluster, and move `new_url` to its successor."""
        raise NotImplementedError

    def stop_replicating(self):
        """LOST_WRITES: keep later writes from a replica."""
        raise NotImplementedError

    def fail_over(self):
        """LOST_WRITES: kill the primary and replace it, with the lagging replica if the set-up allows that."""
        raise NotImplementedError

    def kill(self):
        """RESTART, SLEEPING: make the service unavailable, without a loss of data."""
        raise NotImplementedError

    def start(self):
        """RESTART, SLEEPING: start what was killed, and wait until it responds."""
        raise NotImplementedError

    def rejecting_writes(self):
        """WRITES_REJECTED: a context manager in which reads work, and writes get an error."""
        raise NotImplementedError

    def delaying_writes(self):
        """WRITES_HANG: a context manager in which connections work, and no write is committed."""
        raise NotImplementedError

    def switch_over(self):
        """SWITCHOVER: stop the primary, and put a server that has all its writes at the same address."""
        raise NotImplementedError

    def change_identity(self):
        """NEW_IDENTITY: restart with the same data and another ID."""
        raise NotImplementedError

    def flush(self):
        """CRASH: only the writes until now will survive."""
        raise NotImplementedError

    def crash(self):
        """CRASH: restart without the writes since `flush`."""
        raise NotImplementedError

    def empty(self):
        """EMPTIED: delete all data."""
        raise NotImplementedError

    def drop(self):
        """DROPPED: delete the tables too."""
        raise NotImplementedError

    def slow_down(self, delay_s):
        """SLOW: delay every response to `old_url`."""
        self.old.delay_s = delay_s

    def cut_link(self):
        """LINK_FAILURE: silently separate two sites until `reunite`. `new_url` then reaches a server that is not the primary."""
        raise NotImplementedError

    def stop_standby(self):
        """STANDBY_STOPPED: shut down the only standby, and wait until the primary commits without it."""
        raise NotImplementedError

    def reunite(self):
        """After a change of primary: let new connections to `old_url` reach the current primary."""
        raise NotImplementedError


@dataclass(frozen=True)
class Topology:
    name: str
    """Begins with the engine's scheme."""
    start: Callable[[Path], AbstractContextManager[Servers]]
    scenarios: tuple[str, ...]
    declares: frozenset[str]
    """Which of `survives_partition`, `survives_failover` and `fenced` the engine must declare here."""
    also_exclusive: tuple[str, ...] = ()
    """Scenarios without an overlap although no guarantee says so, because the engine's page promises it."""
    needs_command: tuple[str, ...] = ()
    """Scenarios from which the engine can't recover safely without an operator."""
    known_limits: tuple[str, ...] = ()
    """Further scenarios, which fail because of how the server works. The manual must list them."""
    response_s_max: float = math.inf
    """The client takes a slower server for unreachable, whatever the TTL. `guarantees.md` must list this."""
    ttl_s: float = 3.0
    """Of the candidates. The application has its own TTLs."""


def discover():
    folder = Path(__file__).parent
    modules = (
        importlib.import_module(f"{__package__}.{each.name}") for each in pkgutil.iter_modules([folder])
    )
    return [topology for module in modules for topology in getattr(module, "TOPOLOGIES", ())]
