"""PostgreSQL with each kind of standby, behind PgBouncer, and moved to another server by a dump."""

from contextlib import ExitStack, contextmanager
from functools import partial

from tests.engines.topologies.balancer import balancer
from tests.engines.topologies.topology import (
    FORGETTING,
    LOST_WRITES,
    RETIREMENT,
    SLOW,
    TAKEOVER,
    Servers,
    Topology,
)
from tests.net.ports import free_addresses
from tests.servers.pgbouncer import pgbouncer
from tests.servers.postgres import PRIMARY, STANDBY, USER, postgres

OTHER = "other"


class BehindNames(Servers):
    """Each URL has a name of its own for the primary, so that the two can move at different times."""

    def __init__(self, stack, address, options=""):
        self.old, self.new = self.balancers = [stack.enter_context(balancer(address)) for _ in range(2)]
        self.old_url, self.new_url = (
            f"postgresql://{USER}@{b.host}/postgres{options}" for b in self.balancers
        )

    def move(self, address):
        self.new.server = address
        self.new.disconnect()

    def reunite(self):
        self.old.server = self.new.server


class WithStandbys(BehindNames):
    def __init__(self, stack, server, options):
        super().__init__(stack, server.addresses[PRIMARY], options)
        self.server = server

    def take_over(self):
        self.server.until_replicated(STANDBY)
        if "old_primary=stopped" in self.old_url:
            self.server.kill()
        self._promote()

    def stop_replicating(self):
        # With two standbys, the set-up promotes the one that has every commit.
        self.server.part(OTHER if OTHER in self.server.processes else STANDBY)

    def fail_over(self):
        self.server.kill()
        self._promote()

    def reunite(self):
        if PRIMARY in self.server.processes and "standby=asynchronous" in self.old_url:
            self.server.kill()  # nothing else stops it from confirming renewals
        if OTHER in self.server.processes:
            self.server.kill(OTHER)
        super().reunite()

    def until_replicated(self):
        if "third" in self.server.processes:
            self.server.until_replicated("third", of=STANDBY)

    def _promote(self):
        self.server.promote()
        if "standby=synchronous" in self.new_url:  # connect() insists on a synchronous standby
            self.server.add_standby(synchronous=True, name="third", of=STANDBY)
        self.move(self.server.addresses[STANDBY])


@contextmanager
def with_standbys(names, options, _, kind=WithStandbys):
    """`names` is the value of synchronous_standby_names."""
    with ExitStack() as stack:
        server = stack.enter_context(postgres(standby="asynchronous", fsync="off"))
        server.addresses |= free_addresses(OTHER, "third")
        if OTHER in names:
            server.add_standby(synchronous=False, name=OTHER)
        if names:
            server.wait_for_standbys(names)
        yield kind(stack, server, options)


class Listed(WithStandbys):
    """The new URL lists both servers, and the deposed primary stays up and first in the list."""

    def __init__(self, stack, server, options):
        super().__init__(stack, server, options)
        hosts = ",".join("{}:{}".format(*server.addresses[name]) for name in (PRIMARY, STANDBY))
        self.new_url = f"postgresql://{USER}@{hosts}/postgres{options}"


class Moving(BehindNames):
    def __init__(self, stack, server, successor, fronts):
        super().__init__(stack, fronts[0])
        self.server, self.successor, self.successor_front = server, successor, fronts[1]

    def retire(self):
        self.server.make_read_only()
        dump = str(self.server.home.path / "dump")
        self.server.run("pg_dump", "--format=custom", "--file", dump, self.server.url())
        self.server.run("pg_restore", "--dbname", self.successor.url(), dump)
        self.move(self.successor_front)


@contextmanager
def moving(_, *, pooled=False):
    with ExitStack() as stack:
        pair = [stack.enter_context(postgres(fsync="off")) for _ in range(2)]
        fronts = [stack.enter_context(pgbouncer(s)).address if pooled else s.addresses[PRIMARY] for s in pair]
        yield Moving(stack, *pair, fronts)


SINGLE = frozenset({"fenced", "survives_partition"})
TOPOLOGIES = (
    Topology("postgresql-single", moving, RETIREMENT + FORGETTING + SLOW, SINGLE),
    Topology("postgresql-pgbouncer", partial(moving, pooled=True), RETIREMENT + FORGETTING + SLOW, SINGLE),
    Topology(
        "postgresql-synchronous",
        partial(with_standbys, STANDBY, "?standby=synchronous"),
        TAKEOVER + LOST_WRITES,
        SINGLE | {"survives_failover"},
    ),
    Topology(
        "postgresql-listed",
        lambda directory: with_standbys(STANDBY, "?standby=synchronous", directory, Listed),
        TAKEOVER,
        SINGLE | {"survives_failover"},
    ),
    Topology(
        "postgresql-one-of-two",
        partial(with_standbys, f"FIRST 1 ({STANDBY}, {OTHER})", "?standby=synchronous"),
        TAKEOVER + LOST_WRITES,
        frozenset({"fenced", "survives_failover"}),
    ),
    Topology(
        "postgresql-one-of-two-stopped",
        partial(with_standbys, f"FIRST 1 ({STANDBY}, {OTHER})", "?standby=synchronous&old_primary=stopped"),
        TAKEOVER,
        SINGLE | {"survives_failover"},
    ),
    Topology(
        "postgresql-two-of-two",
        partial(with_standbys, f"FIRST 2 ({STANDBY}, {OTHER})", "?standby=synchronous"),
        TAKEOVER,
        SINGLE | {"survives_failover"},
    ),
    Topology(
        "postgresql-asynchronous",
        partial(with_standbys, "", "?standby=asynchronous"),
        TAKEOVER + LOST_WRITES,
        frozenset({"fenced"}),
        also_exclusive=LOST_WRITES,
    ),
)
