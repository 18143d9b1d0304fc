"""Stands in an election of kazoo's recipe, `Election`.

    python -m tests.interop.kazoo_candidate HOST:PORT,HOST:PORT PATH NAME SESSION_S

What it prints and obeys is said in tests/interop/candidates.py. Its token is the zxid that created its node.
"""

import sys
import threading
import time

from kazoo.client import KazooClient
from kazoo.exceptions import KazooException
from kazoo.protocol.states import KazooState

PAUSE_S = 0.1


def say(what: str, token: int) -> None:
    print(what, token, time.time_ns(), flush=True)


def main() -> None:
    hosts, path, name, session_s = sys.argv[1:]
    over = threading.Event()
    client = KazooClient(
        hosts, timeout=float(session_s), connection_retry={"max_tries": -1, "max_delay": 0.5}
    )
    client.start()

    def look(state: KazooState) -> None:
        if state != KazooState.CONNECTED:
            over.set()  # kazoo leaves it to its user to stop leading

    client.add_listener(look)

    def obey() -> None:
        for _ in sys.stdin:
            over.set()

    threading.Thread(target=obey, daemon=True).start()

    def lead() -> None:
        over.clear()
        found = client.exists(f"{path}/{election.lock.node}")
        if found is None:
            return
        say("leads", found.czxid)
        over.wait()
        say("ended", found.czxid)

    while True:
        election = client.Election(path, name)
        try:
            election.run(lead)
        except KazooException as lost:
            print(f"{name}: {lost!r}", file=sys.stderr, flush=True)
            time.sleep(PAUSE_S)


if __name__ == "__main__":
    main()
