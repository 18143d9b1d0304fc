"""Where the simulated nodes are. In a module of its own, because the command line needs only this."""

from enum import StrEnum


class Topology(StrEnum):
    LAN = "lan"
    THREE_REGIONS = "three-regions"
