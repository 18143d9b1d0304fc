"""The configuration of one run: its seed, its size, and its faults."""

from collections.abc import Collection
from dataclasses import dataclass, replace
from enum import StrEnum
from typing import Final

from incumbent.ids import DEFAULT_PROTOCOL
from incumbent.sim.topology import Topology

NODES_DEFAULT: Final = 5
EVENTS_DEFAULT: Final = 5_000


class Gear(StrEnum):
    FAST = "fast"  # pure nodes
    WHOLE = "whole"  # real drivers, engines and leadership code
    STANDBY = "standby"  # the same, and replicas of a state machine that it elects


@dataclass(frozen=True, slots=True, kw_only=True)
class RunConfig:
    """One run. The same configuration always gives the same run."""

    seed: int
    nodes: int = NODES_DEFAULT
    events: int = EVENTS_DEFAULT
    plan: str = "all"
    topology: Topology = Topology.LAN
    skipped: tuple[int, ...] = ()  # numbers of the faults that are left out
    gear: Gear = Gear.FAST
    protocol: str = DEFAULT_PROTOCOL

    def command(self) -> str:
        """The command that repeats this run."""
        parts = [f"incumbent simulate --seed {self.seed} --nodes {self.nodes} --events {self.events}"]
        if self.protocol != DEFAULT_PROTOCOL:
            parts.append(f"--protocol {self.protocol}")
        if self.gear is not Gear.FAST:
            parts.append(f"--gear {self.gear}")
        if self.plan != "all":
            parts.append(f"--faults {self.plan}")
        if self.topology is not Topology.LAN:
            parts.append(f"--topology {self.topology}")
        if self.skipped:
            parts.append(f"--skip {','.join(map(str, self.skipped))}")
        return " ".join(parts)


def without(config: RunConfig, skipped: Collection[int], events: int) -> RunConfig:
    """The same run with more faults left out, or with fewer events."""
    return replace(config, events=events, skipped=tuple(sorted(skipped)))
