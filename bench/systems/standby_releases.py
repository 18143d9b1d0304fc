"""Orders per second, and the nodes' CPU time per order, against the nodes of an earlier commit.

The groups take turns, and have the same client. Needs Linux and the git history.
"""

import asyncio
import os
import tempfile
from pathlib import Path
from statistics import median
from typing import Any

from tests.releases.trees import env_of, extract

import incumbent
from bench.support.nodes import running
from bench.support.report import case, parser, show
from bench.systems.standby_symbols import Group


class MeasuredGroup(Group):
    def cpu_s(self) -> float:
        stats = [Path(f"/proc/{one.pid}/stat").read_text() for one in self._running.values()]
        ticks = sum(int(field) for stat in stats for field in stat.rpartition(")")[2].split()[11:13])
        return ticks / os.sysconf("SC_CLK_TCK")


async def compare(
    home: Path, commit: str, rounds: int, seconds: float, *, is_sharded: bool
) -> list[dict[str, Any]]:
    for name in ("old", "new"):
        (home / name).mkdir()
    async with (
        running(home / "old") as old_voters,
        running(home / "new") as new_voters,
        incumbent.connect(old_voters.url) as old_cluster,
        incumbent.connect(new_voters.url) as new_cluster,
    ):
        old = MeasuredGroup(old_cluster, old_voters.url, home / "old/nodes", is_sharded=is_sharded)
        new = MeasuredGroup(new_cluster, new_voters.url, home / "new/nodes", is_sharded=is_sharded)
        old.within = lambda _: ["env", f"PYTHONPATH={env_of(extract(commit))['PYTHONPATH']}"]
        rates: dict[Group, list[float]] = {old: [], new: []}
        times_ms: dict[Group, list[float]] = {old: [], new: []}
        cpu_s = dict.fromkeys((old, new), 0.0)
        async with old.serving(), new.serving():
            for turn in range(rounds):
                for group in (new, old) if turn % 2 else (old, new):
                    before_s = group.cpu_s()
                    rates[group].append(await group.trade(seconds, times_ms[group]))
                    await asyncio.sleep(0.2)  # the followers finish
                    cpu_s[group] += group.cpu_s() - before_s
    cpu_us = {group: used_s * 1e6 / len(times_ms[group]) for group, used_s in cpu_s.items()}
    return [
        case(
            f"{'1,000 symbols' if is_sharded else 'one standby'}: {label}",
            times_ms[group],
            per_second=round(median(rates[group])),
            ratio=round(
                median(ours / theirs for ours, theirs in zip(rates[group], rates[old], strict=True)), 3
            ),
            cpu_us=round(cpu_us[group], 1),
            cpu_ratio=round(cpu_us[group] / cpu_us[old], 3),
        )
        for label, group in ((commit, old), ("this tree", new))
    ]


def main() -> None:
    arguments = parser(__doc__)
    arguments.add_argument("commit", help="such as that of the last release")
    arguments.add_argument("--rounds", type=int, default=20, help="of trading on each")
    arguments.add_argument("--seconds", type=float, default=2.0, help="of one round")
    options, cases = arguments.parse_args(), []
    for is_sharded in (False, True):
        with tempfile.TemporaryDirectory() as home:
            cases += asyncio.run(
                compare(Path(home), options.commit, options.rounds, options.seconds, is_sharded=is_sharded)
            )
    show("standby_releases", cases, as_json=options.json)


if __name__ == "__main__":
    main()
