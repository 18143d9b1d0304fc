"""Measures how many events a second the simulator's fast gear runs with every check on, and its memory for each seed.

Each sample is one seed of 5,000 events and its healing, on one core. Memory is looked at before the first and after the last.
"""

import resource
import time

from bench.support.report import case, parser, percentile, show
from incumbent.sim.run import run
from incumbent.sim.run_config import RunConfig

TARGET_PER_S = 50_000


def peak_mib() -> float:
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024


def measure(nodes: int, seeds: int) -> dict[str, object]:
    run(RunConfig(seed=0, nodes=nodes))  # once for the bytecode
    samples, events = [], 0
    before_mib = peak_mib()
    for seed in range(1, seeds + 1):
        began = time.process_time()
        report = run(RunConfig(seed=seed, nodes=nodes))
        samples.append((time.process_time() - began) * 1e3)
        events += report.events
    rate = events / (sum(samples) / 1e3)
    return case(
        f"{nodes} voters, {round(rate)} events/s",
        samples,
        events_per_second=round(rate),
        target_per_second=TARGET_PER_S,
        p50_events_per_second=round(events / seeds / (percentile(sorted(samples), 50) / 1e3)),
        memory_grown_mib=round(peak_mib() - before_mib, 1),
    )


def main() -> None:
    arguments = parser(__doc__)
    arguments.add_argument("-n", type=int, default=200, help="seeds of each size (default 200)")
    options = arguments.parse_args()
    show("simulator", [measure(nodes, options.n) for nodes in (3, 5, 7)], as_json=options.json)


if __name__ == "__main__":
    main()
