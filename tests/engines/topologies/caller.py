"""A process that takes one lock on a `Client` without options, and whose block ignores the loss of its term.

    python -m tests.engines.topologies.caller URL LOCK [TIMEOUT]

A line on standard input ends the block. With a timeout, the block is empty, like that of a cron job. It prints its states.
"""

import logging
import sys
from contextlib import suppress

import incumbent


def hold(client, name):
    with suppress(incumbent.LeadershipLost), client.lock(name):
        print("inside")
        input()


def attempt(client, name, timeout_s):
    try:
        with client.lock(name).hold(timeout=timeout_s):
            outcome = "ran"
    except (incumbent.LockTaken, incumbent.EngineUnavailable) as error:
        outcome = type(error).__name__
    client.close()
    print(outcome)


def main(url, name, timeout=None):
    client = incumbent.Client(url)
    if timeout is None:
        hold(client, name)
    else:
        attempt(client, name, float(timeout))


if __name__ == "__main__":
    logging.basicConfig(format=f"%(asctime)s %(process)d {sys.argv[2:]}: %(message)s")
    main(*sys.argv[1:])
