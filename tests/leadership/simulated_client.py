"""A `Client` in simulated time. `HostLoops` makes the one event loop stand for the client's and the application's."""

import asyncio
import os
from contextlib import contextmanager
from functools import partial
from types import SimpleNamespace
from unittest.mock import patch

from incumbent import Client
from incumbent.leadership.blocking.connection import Connection
from incumbent.leadership.connect import context_of
from incumbent.leadership.hosts import shared_hold
from incumbent.leadership.hosts.blocked_loops import BlockWatch
from incumbent.system.portal import LOOK_S, Portal
from incumbent.system.timers import Timers


class SimulatedPortal(Portal):
    def __init__(self, loops, host, loop):
        self.loop = loop
        self.jobs = set()
        self.looks = Timers(LOOK_S)
        self.closed = False
        self.thread = SimpleNamespace(is_current=False)
        self.soon = partial(loops.call_soon_on, host)
        self._pid = os.getpid()


class HostLoop:
    """One host's event loop, as another thread sees it."""

    def __init__(self, loops, host):
        self.call_soon_threadsafe = partial(loops.call_soon_on, host)

    def is_running(self):
        return True


def client_of(cluster, loops, host=None):
    """Return a client whose background event loop is that of `host`. Only its async methods work."""
    context = context_of(cluster)
    connection = Connection(None, context.outage_s)
    connection.cluster = cluster
    connection.status = context.engine_status
    connection._portals[None] = SimulatedPortal(loops, host, context.loop)
    client = Client.__new__(Client)
    client._connection = lambda: connection
    return client


@contextmanager
def watching_hosts(loops):
    """Make clients watch the event loop of each block's host."""
    by_host = {}
    asyncio.get_running_loop().set_task_factory(None)  # an eager task would start without a host

    def watch(name, block, _, body):
        host = loops.host_of(block.task)
        return BlockWatch(name, block, by_host.setdefault(host, HostLoop(loops, host)), body)

    with patch.object(shared_hold, "BlockWatch", watch):
        yield
