"""MySQL alone, moved by a dump, with an asynchronous replica, and as a Galera cluster."""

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
from tests.servers.mysql import GALERA_NODES, PRIMARY, REPLICA, galera, mysql


class BehindNames(Servers):
    """Each URL has a name of its own for the primary, so that the two can move at different times."""

    def __init__(self, stack, server, options=""):
        self.server = server
        self.old, self.new = self.balancers = [
            stack.enter_context(balancer(server.addresses[PRIMARY])) for _ in range(2)
        ]
        self.old_url, self.new_url = (
            server.url().replace(server.host(), b.host) + options for b in self.balancers
        )

    def move(self, address):
        self.new.server = address
        self.new.disconnect()

    def reunite(self):
        self.old.server = self.new.server


class Moving(BehindNames):
    def retire(self):
        self.server.make("successor")
        self.server.start("successor")
        self.server.add_user("successor")
        self.server.ask("SET GLOBAL read_only = ON")
        for (table,) in self.server.ask("SHOW TABLES WHERE Tables_in_app <> 'orders'"):
            self.server.restore(self.server.dump(table), "successor")
        self.move(self.server.addresses["successor"])


class WithReplica(BehindNames):
    def take_over(self):
        self.server.until_replicated()
        self.server.promote()
        self.move(self.server.addresses[REPLICA])

    def retire(self):
        self.server.until_replicated()
        self.server.ask("SET GLOBAL read_only = ON")
        self.server.promote()
        self.move(self.server.addresses[REPLICA])

    def stop_replicating(self):
        self.server.stop_replicating()

    def fail_over(self):
        self.server.kill()
        self.server.promote()
        self.move(self.server.addresses[REPLICA])

    def reunite(self):
        if PRIMARY in self.server.processes and self.server.ask("SELECT @@read_only") == [(0,)]:
            self.server.kill()  # nothing else stops it from confirming renewals
        super().reunite()


class GaleraNodes(BehindNames):
    def take_over(self):
        self.move(self.server.addresses[GALERA_NODES[1]])
        self.server.ask("SET GLOBAL wsrep_provider_options = 'gmcast.isolate=1'")

    def retire(self):
        self.move(self.server.addresses[GALERA_NODES[1]])
        self.server.ask("SET GLOBAL read_only = ON")

    def reunite(self):
        super().reunite()
        self.old.disconnect()

    def until_replicated(self):
        self.server.until_replicated(*GALERA_NODES[1:])


@contextmanager
def running(kind, start, options, _):
    with ExitStack() as stack:
        yield kind(stack, stack.enter_context(start()), options)


TOPOLOGIES = (
    Topology(
        "mysql-single",
        partial(running, Moving, mysql, ""),
        RETIREMENT + FORGETTING + SLOW,
        frozenset({"fenced", "survives_partition"}),
        needs_command=RETIREMENT,
    ),
    Topology(
        "mysql-asynchronous",
        partial(running, WithReplica, partial(mysql, replica=True), "?standby=asynchronous"),
        TAKEOVER + RETIREMENT + LOST_WRITES,
        frozenset({"fenced"}),
        also_exclusive=RETIREMENT + LOST_WRITES,
    ),
    Topology(
        "mysql-galera",
        partial(running, GaleraNodes, galera, "?accept=advisory"),
        TAKEOVER + RETIREMENT,
        frozenset({"fenced", "survives_partition"}),
    ),
)
