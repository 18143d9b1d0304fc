"""Processes that take blocking locks with a short TTL, and whose blocks ignore the loss of a term.

    python -m tests.engines.topologies.blocks URL hold|try LOCK...

One line on standard input makes the process connect, and a second one ends its block. It prints its states.
With `try`, it skips a lock that is taken, as `locked(if_taken="skip")` does.
"""

import logging
import sys
from contextlib import ExitStack, suppress

import incumbent
from incumbent.recipes import Lock
from tests.engines.topologies.application import SHORT_TTL_S


def main(url, how, *names):
    input()
    cluster = incumbent.blocking.connect(url, ttl=SHORT_TTL_S)
    with cluster, suppress(incumbent.LeadershipLost), ExitStack() as stack:
        print("connected")
        locks = [Lock(cluster, name) for name in names]
        terms = [
            stack.enter_context(lock.hold() if how == "hold" else lock._hold_unless_taken()) for lock in locks
        ]
        print("skipped" if None in terms else "inside")
        input()


if __name__ == "__main__":
    logging.basicConfig(level=logging.INFO, format=f"%(asctime)s {sys.argv[2:]}: %(message)s")
    main(*sys.argv[1:])
