"""Processes that take blocking locks with the default settings, and whose blocks ignore the loss of a term.

    python -m tests.engines.topologies.blocks URL hold|try LOCK...

One line on standard input makes the process connect, and a second one ends its block. It prints its states.
"""

import logging
import sys
from contextlib import ExitStack, suppress

import incumbent
from incumbent.recipes import Lock


def main(url, how, *names):
    input()
    with incumbent.blocking.connect(url) as cluster, suppress(incumbent.LeadershipLost), ExitStack() as stack:
        print("connected")
        locks = [Lock(cluster, name) for name in names]
        terms = [stack.enter_context(lock.hold() if how == "hold" else lock.try_hold(0)) for lock in locks]
        print("skipped" if None in terms else "inside")
        input()


if __name__ == "__main__":
    logging.basicConfig(level=logging.INFO, format=f"%(asctime)s {sys.argv[2:]}: %(message)s")
    main(*sys.argv[1:])
