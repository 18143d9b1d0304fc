"""``make torture``: failure runs of real processes. Prints a summary of each as JSON; exit status 1 when anything is wrong.

Without an engine it hurts three voters of our own cluster; with one, the servers that users run themselves, and the candidates on them.
`partitions` hurts the brokers of the small Kafka, on one engine after the other.
"""

import argparse
import asyncio
import json
import signal
import sys
import tempfile
import time
from functools import partial
from pathlib import Path
from typing import Any, Final

from incumbent.consensus.protocols import PROTOCOLS
from incumbent.ids import DEFAULT_PROTOCOL
from tests.servers.packages import NotAvailable
from tests.torture.chunks import in_chunks, replay
from tests.torture.engines.worlds import SETTINGS
from tests.torture.partitions.run import on_engines
from tests.torture.partitions.servers import SERVERS
from tests.torture.run import can_run, torture
from tests.torture.systems import SYSTEMS, torture_systems

CLUSTER: Final = "cluster"
ALL: Final = "all"
PARTITIONS: Final = "partitions"
ENGINES: Final = (CLUSTER, *SETTINGS, PARTITIONS)


def of_the_cluster(protocol: str, seconds: float, seed: int) -> dict[str, Any]:
    again = replay(f"{CLUSTER} --protocol {protocol}", seed, seconds)
    sys.stderr.write(f"{CLUSTER}, seed {seed}: {again}\n")
    with tempfile.TemporaryDirectory(prefix="incumbent-torture-") as directory:
        summary = asyncio.run(torture(Path(directory), seconds, seed, protocol))
        if not summary["clean"]:
            sys.stderr.write(f"not clean; again: {again}\n")
            for log in Path(directory).glob("*.log"):
                sys.stderr.write(f"--- {log.name}\n{log.read_text()[-3000:]}\n")
    return summary


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.torture", description=__doc__)
    parser.add_argument(
        "--engine", choices=(*ENGINES, ALL), default=CLUSTER, help="whose servers (cluster), or all in turn"
    )
    parser.add_argument(
        "--protocol", choices=PROTOCOLS, default=DEFAULT_PROTOCOL, help="of our own cluster (raft)"
    )
    parser.add_argument("--minutes", type=float, default=30.0, help="how long, each (30)")
    parser.add_argument("--seed", type=int, default=int(time.time()), help="of the faults (the time)")
    parser.add_argument("--system", choices=SYSTEMS, help="the nodes of an example, on --engine")
    parser.add_argument("--on", choices=SERVERS, help="run `partitions` on this engine only")
    parser.add_argument(
        "--ttl", type=float, default=2.0, help="of the brokers of `partitions`, in seconds (2)"
    )
    options = parser.parse_args()
    if (why := can_run()) is not None:
        sys.stderr.write(f"torture: {why}\n")
        return 2
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that servers and namespaces go, too
    if options.system:
        if options.engine not in (*SERVERS, ALL):
            parser.error(f"--system runs on {', '.join(SERVERS)} or {ALL}")
        summary = torture_systems(options.system, 60 * options.minutes, options.seed, options.engine)
        sys.stdout.write(json.dumps(summary, indent=2) + "\n")
        return 0 if summary["clean"] else 1
    clean, seconds = True, 60 * options.minutes
    partitions = partial(on_engines, [options.on] if options.on else list(SERVERS), options.ttl)
    for engine in ENGINES if options.engine == ALL else (options.engine,):
        try:
            own = {CLUSTER: partial(of_the_cluster, options.protocol), PARTITIONS: partitions}
            run = own.get(engine) or partial(in_chunks, engine)
            summary = run(seconds, options.seed)
        except NotAvailable as reason:
            sys.stderr.write(f"torture: {engine}: {reason}\n")
            return 2
        sys.stdout.write(json.dumps(summary, indent=2) + "\n")
        clean = clean and summary["clean"]
    return 0 if clean else 1


if __name__ == "__main__":
    sys.exit(main())
