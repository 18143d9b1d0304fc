"""The options of ``incumbent simulate``. They are separate from the simulator, so that the command line can be built without
loading it."""

import argparse

from incumbent.errors import InvalidInput
from incumbent.ids import DEFAULT_PROTOCOL
from incumbent.sim.plans import PLANS
from incumbent.sim.run_config import EVENTS_DEFAULT, NODES_DEFAULT, Gear
from incumbent.sim.topology import Topology
lazy from incumbent.consensus.protocols import protocol_named


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--seed", type=int, default=0, metavar="S", help="the first seed (default: 0)")
    parser.add_argument(
        "--seeds",
        type=_positive,
        default=1,
        metavar="N",
        help="number of runs, each with the next seed (default: 1)",
    )
    parser.add_argument(
        "--nodes", type=_positive, default=NODES_DEFAULT, help=f"number of voters (default: {NODES_DEFAULT})"
    )
    parser.add_argument(
        "--protocol",
        type=_protocol,
        metavar="NAME",
        default=DEFAULT_PROTOCOL,
        help=f"the consensus protocol (default: {DEFAULT_PROTOCOL})",
    )
    parser.add_argument(
        "--events",
        type=_positive,
        help=f"number of events during which faults are injected (default: {EVENTS_DEFAULT}, more for large clusters)",
    )
    parser.add_argument(
        "--faults",
        choices=PLANS,
        default="all",
        metavar="PLAN",
        help=f"which faults to inject: {', '.join(PLANS)} (default: all)",
    )
    parser.add_argument(
        "--topology",
        type=Topology,
        choices=tuple(Topology),
        default=Topology.LAN,
        help="the simulated network between the voters (default: lan)",
    )
    parser.add_argument(
        "--gear",
        type=Gear,
        choices=tuple(Gear),
        default=Gear.FAST,
        help="how much to simulate: fast runs only the voters' logic, whole adds the real drivers, engines and "
        "leadership code, and standby also adds standby replicas (default: fast)",
    )
    parser.add_argument(
        "--jobs", type=_positive, default=1, metavar="J", help="number of parallel processes (default: 1)"
    )
    parser.add_argument("--json", action="store_true", help="print the summary as JSON")
    parser.add_argument(
        "--skip",
        type=_numbers,
        default=(),
        metavar="1,4",
        help="skip the faults with these numbers; use with a single seed",
    )
    parser.add_argument("--trace", action="store_true", help="print every event; use with a single seed")
    parser.add_argument(
        "--draw", metavar="FILE.svg", help="draw the first events of one seed as a sequence diagram"
    )
    parser.add_argument(
        "--compare",
        metavar="FILE.svg",
        help="draw an election, a write and a leader crash in all protocols, side by side",
    )
    parser.add_argument("--fail-fast", action="store_true", help="stop at the first violation")
    parser.add_argument(
        "--no-shrink", action="store_true", help="do not reduce a failing run to fewer faults and events"
    )
    parser.add_argument(
        "--cover", action="store_true", help="exit with 3 if some kind of fault or event never occurred"
    )


def _protocol(text: str) -> str:
    try:
        protocol_named(text)
    except InvalidInput as error:
        raise argparse.ArgumentTypeError(str(error)) from error
    return text


def _positive(text: str) -> int:
    number = int(text)
    if number < 1:
        raise argparse.ArgumentTypeError(f"{number} is not a positive number")
    return number


def _numbers(text: str) -> tuple[int, ...]:
    return tuple(int(part) for part in text.split(","))
