"""``python -m tests.sim.explore``: try every order of events with three voters, breadth first, within some limits.

The voters run the real core of one protocol. There is no time: any voter may campaign at any moment, also while it hears a leader, so more
can happen than with any real timing. A crash may come before a record is written, before its messages are sent, and before
advance(). Other events between these steps are limited by `--overtakes`. Links keep the order of messages and hold two;
further ones are lost. Worlds that differ only in the names of the voters count as one.

The predicates are checked in each world. The first failure is printed with the shortest way to it.
"""

import argparse
import sys
from dataclasses import fields

from incumbent.ids import DEFAULT_PROTOCOL
from tests.sim.explorer.protocols import EXPLORED
from tests.sim.explorer.search import ExplorationResult, explore, follow
from tests.sim.explorer.world import Budget

STATES_DEFAULT = 1_000_000


def main(arguments: list[str] | None = None) -> int:
    options = _parser().parse_args(arguments)
    budget = Budget(**{field.name: getattr(options, field.name) for field in fields(Budget)})
    if options.way:
        sys.stdout.writelines(f"{line}\n" for line in follow(budget, options.way, options.protocol))
        return 0
    tell = _tell_depth if options.depths else lambda _: None
    found = explore(budget, options.states, tell, protocol=options.protocol)
    sys.stdout.write(_told(found) + "\n")
    if found.violation is None:
        return 0
    sys.stdout.writelines(f"{line}\n" for line in follow(budget, found.way, options.protocol))
    return 1


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="python -m tests.sim.explore", description=__doc__)
    parser.add_argument(
        "--protocol", choices=EXPLORED, default=DEFAULT_PROTOCOL, help=f"({DEFAULT_PROTOCOL})"
    )
    for field in fields(Budget):
        parser.add_argument(
            f"--{field.name}",
            type=int,
            default=field.default,
            metavar="N",
            help=f"{'messages on a link' if field.name == 'link' else field.name}, at most ({field.default})",
        )
    parser.add_argument(
        "--states",
        type=int,
        default=STATES_DEFAULT,
        metavar="N",
        help=f"stop after this many states ({STATES_DEFAULT:,})",
    )
    parser.add_argument("--depths", action="store_true", help="print the progress after each depth on stderr")
    parser.add_argument("--way", type=_numbers, metavar="N,N,…", help="replay only this path, and print it")
    return parser


def _numbers(text: str) -> list[int]:
    return [int(number) for number in text.split(",")]


def _told(found: ExplorationResult) -> str:
    parts = (
        f"{found.states} states, {found.transitions} transitions, depth {found.depth}, at most {found.frontier} at one depth, "
        f"{found.voters} different voters, at most {found.committed} entries committed, {found.seconds:.0f} s, "
        f"{found.states / max(found.seconds, 1e-3):.0f} states/s: "
    )
    if found.violation is not None:
        return f"{parts}violation found; replay it with the same bounds and --way {','.join(map(str, found.way))}"
    return parts + ("to its end" if found.ended else f"stopped at {found.states}")


def _tell_depth(found: ExplorationResult) -> None:
    sys.stderr.write(
        f"depth {found.depth}: {found.states} states, {found.voters} voters, {found.seconds:.0f} s\n"
    )
    sys.stderr.flush()


if __name__ == "__main__":
    sys.exit(main())
