"""``python -m tests.sim.soak``: run very many seeds, in chunks that can be interrupted and resumed.

Each chunk is stored with a hash of the source. After a change of the source the soak begins again, so a clean result is
always one of the present code.
"""

import argparse
import hashlib
import json
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from incumbent.consensus.protocols import PROTOCOLS, protocol_named
from incumbent.ids import DEFAULT_PROTOCOL
from incumbent.sim.run import kind_of_world
from incumbent.sim.run_config import EVENTS_DEFAULT, Gear, RunConfig
from incumbent.sim.survey import Summary, from_json, survey, to_json
from incumbent.system.atomic_file import write_atomically

SEEDS_DEFAULT: Final = 100_000
CHUNK: Final = 200
"""Seeds that have one result: what an interruption costs."""
EVENTS: Final = {Gear.FAST: 1_000, Gear.WHOLE: EVENTS_DEFAULT, Gear.STANDBY: EVENTS_DEFAULT}
"""Events with faults in each run. Until the first violation, eight planted faults of Multi-Paxos and ZAB cost a third more processor time in
runs of 5,000 events (geometric mean). A standby's faults show only after a takeover: runs of 1,000 found none."""
NODES: Final = (3, 5, 5, 3)
"""The voters of one seed after another. A small cluster has more faults in the same number of events, a large one more orders of events."""


def source_hash() -> str:
    """A hash of all modules of incumbent that are loaded, which are those that a run uses."""
    files = {
        name: module.__file__
        for name, module in sys.modules.items()
        if name.partition(".")[0] == "incumbent" and getattr(module, "__file__", None)
    }
    digest = hashlib.sha256()
    for name in sorted(files):
        digest.update(name.encode() + b"\0" + Path(files[name] or "").read_bytes())
    return digest.hexdigest()[:12]


def chunk(first: int, *, jobs: int, events: int, gear: Gear, protocol: str) -> Summary:
    def configs() -> Iterator[RunConfig]:
        for seed in range(first, first + CHUNK):
            nodes = NODES[seed % len(NODES)]
            yield RunConfig(seed=seed, nodes=nodes, events=events, gear=gear, protocol=protocol)

    return survey(configs(), jobs=jobs)


def soak(directory: Path, seeds: int, *, jobs: int, events: int, gear: Gear, protocol: str) -> Summary:
    """Run those of the `seeds` seeds that have no result yet, and return the sum of all."""
    directory.mkdir(parents=True, exist_ok=True)
    whole = Summary()
    for first in range(0, seeds, CHUNK):
        path = directory / f"{gear}-{first:07d}.json"
        if path.exists():
            whole.merge(from_json(json.loads(path.read_text())))
            continue
        done = chunk(first, jobs=jobs, events=events, gear=gear, protocol=protocol)
        write_atomically(path, json.dumps(to_json(done)).encode(), durable=False)
        whole.merge(done)
        sys.stderr.write(f"{gear} {protocol}: {first + CHUNK} of {seeds} seeds, {whole.broken} violations\n")
        sys.stderr.writelines(
            f"{failed.what}\n  replay: {failed.config.command()}\n" for failed in done.violations
        )
    return whole


def main(arguments: list[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.sim.soak", description=__doc__)
    parser.add_argument("--seeds", type=int, default=SEEDS_DEFAULT, help=f"number of seeds ({SEEDS_DEFAULT})")
    parser.add_argument(
        "--gear", type=Gear, choices=tuple(Gear), default=Gear.FAST, help="as for incumbent simulate (fast)"
    )
    parser.add_argument(
        "--protocol", choices=PROTOCOLS, default=DEFAULT_PROTOCOL, help="as for incumbent simulate (raft)"
    )
    parser.add_argument(
        "--events",
        type=int,
        help=f"events with faults in each run ({EVENTS[Gear.FAST]}, other gears {EVENTS_DEFAULT})",
    )
    parser.add_argument("--jobs", type=int, default=1, help="processes (1)")
    parser.add_argument("--dir", type=Path, default=Path(".cache/soak"), help="directory for the results")
    options = parser.parse_args(arguments)
    protocol, events = options.protocol, options.events or EVENTS[options.gear]
    protocol_named(protocol)
    kind_of_world(options.gear)  # both load modules, which the hash must cover
    source = source_hash()
    directory = options.dir if protocol == DEFAULT_PROTOCOL else options.dir / protocol
    whole = soak(
        directory / f"{source}-{events}",
        options.seeds,
        jobs=options.jobs,
        events=events,
        gear=options.gear,
        protocol=protocol,
    )
    stamp = directory / f"last-clean-{options.gear}.txt"
    sys.stdout.write(json.dumps({"events_each": events, **whole.as_json("all", protocol)}, indent=2) + "\n")
    if whole.broken:
        sys.stdout.write("not clean\n")
    else:
        day = time.strftime("%Y-%m-%d %H:%M")
        stamp.write_text(f"{day}: {whole.seeds} seeds of {events} events, source {source}\n")
    sys.stdout.write("last clean: " + (stamp.read_text() if stamp.exists() else "never\n"))
    return 1 if whole.broken else 0


if __name__ == "__main__":
    sys.exit(main())
