"""A worker on kazoo's `SetPartitioner`. It takes the arguments of `tests/recipes/share/worker_program.py`, and writes the same log."""

import json
import os
import sys
import time
from pathlib import Path
from urllib.parse import urlsplit

from kazoo.client import KazooClient

TIME_BOUNDARY_S = 1
POLL_S = 0.005


def main() -> None:
    url, directory, name, given = sys.argv[1:]
    log = os.open(Path(directory, "steps"), os.O_WRONLY | os.O_APPEND)
    keys = Path(directory, "keys").read_text().split()
    client = KazooClient(urlsplit(url).netloc, timeout=json.loads(given)["ttl_s"])
    client.start()
    partitioner = client.SetPartitioner("/feeds", keys, identifier=name, time_boundary=TIME_BOUNDARY_S)

    def record(kind: str, owned: list[str], token: int) -> None:
        for key in owned:
            os.write(log, f"{kind} {key} {name} {token} 0 {time.monotonic()}\n".encode())

    while not partitioner.failed:
        partitioner.wait_for_acquire()
        if partitioner.acquired:
            owned = list(partitioner)
            token = time.monotonic_ns()  # kazoo has none, and the log only needs an order
            record("item", owned, token)
            while partitioner.acquired:
                time.sleep(POLL_S)
            record("end", owned, token)
        if partitioner.release:
            partitioner.release_set()


if __name__ == "__main__":
    main()
