"""Leader election for code that doesn't use asyncio.

The API is the same as that of `incumbent`. Leases are renewed by an event loop in a daemon thread::

    with incumbent.blocking.connect("local:///var/lib/app", ttl=5.0) as cluster:
        with cluster.election("scheduler").campaign() as term:  # waits until elected
            while True:
                term.check()  # raises LeadershipLost
                work(fencing_token=term.token)
"""

from __future__ import annotations

from incumbent import _set_public_paths
from incumbent._public import set_public_module
from incumbent.leadership.blocking.blocking import Cluster, Election, Operations, connect

__all__ = ["Cluster", "Election", "Operations", "connect"]

set_public_module(__name__, (Cluster, Election, Operations, connect))
_set_public_paths()  # of `Term` and the other types that these return
