"""The help of ``incumbent simulate``. Its options and code are in `sim/`."""

from typing import Final

from incumbent.cli.options import CliCommand
from incumbent.sim.options import add_arguments

SIMULATE: Final = CliCommand(
    "simulate",
    "run the consensus algorithm through random faults in simulated time",
    "incumbent simulate --seeds 100",
    "incumbent.sim.command:simulate",
    add_arguments,
)
