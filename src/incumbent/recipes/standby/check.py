"""Whether a state machine is deterministic: the same orders have to give the same outputs and the same state in every process.

check_state_machine(Book, [b"limit a buy 10 100", b"market b sell 5"])
"""

import os
import subprocess
import sys
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from importlib import import_module
from operator import attrgetter
from pathlib import Path
from typing import Final

import msgspec

from incumbent.errors import InvalidInput, StateDiverged
from incumbent.recipes.standby.sequencer import StateMachine, outputs_of, rules_known_to, use_rules
from incumbent.system import callbacks

DUMPS: Final = 32
"""States that are compared in one run. Further runs look between the last two alike and the first two that differ."""
ORDER_MS: Final = 1000
"""Between two orders."""


class _Run(msgspec.Struct, frozen=True):
    machine: str  # module:name
    orders: list[bytes]
    reload: int  # before this order the state is dumped, and loaded into a new machine
    dumps: list[int]  # after how many orders the state is wanted


class _Ran(msgspec.Struct, frozen=True):
    outputs: list[list[bytes]]
    dumps: list[bytes]


def check_state_machine(make: Callable[[], StateMachine], orders: Sequence[bytes]) -> None:
    """Test that a state machine is deterministic. This call blocks.

    The commands are applied in two processes that iterate over sets in different orders. One of them is
    restored from a dump halfway through. If the machine has several versions of its rules, the newest is
    used.

    Args:
        make: An importable class or function that returns a machine in its initial state.
        orders: The commands to apply.

    Raises:
        StateDiverged: The outputs or states differ. The message names the first command after which they do.
        InvalidInput: `make` can't be imported, or it or the machine raised an exception.
    """
    name = f"{make.__module__}:{make.__qualname__}"
    if make.__module__ == "__main__" or "<" in name:
        raise InvalidInput(
            "make", f"{name} cannot be imported by another process", "define it at the top level of a module"
        )
    same, differs = 0, len(orders)
    while True:
        step = max(1, (differs - same) // DUMPS)
        dumps = [*range(same, differs, step), differs]
        runs = [_Run(name, list(orders), at, dumps) for at in (-1, len(orders) // 2)]
        with ThreadPoolExecutor(2) as threads:
            one, two = threads.map(_run, ("1", "2"), runs)
        for number, (order, ours, theirs) in enumerate(zip(orders, one.outputs, two.outputs, strict=True)):
            if ours != theirs:
                raise StateDiverged(
                    f"command {number}, {order!r}, returns {ours} in one process and {theirs} in another"
                )
        found = [at for at, ours, theirs in zip(dumps, one.dumps, two.dumps, strict=True) if ours != theirs]
        if not found:
            return
        if found[0] - same <= 1 or found[0] == dumps[0]:
            what = (
                f"after command {found[0] - 1}, {orders[found[0] - 1]!r},"
                if found[0]
                else "before the first command,"
            )
            raise StateDiverged(f"{what} dump() returns different bytes in two processes")
        same, differs = dumps[dumps.index(found[0]) - 1], found[0]


def _run(seed: str, run: _Run) -> _Ran:
    path = os.pathsep.join(entry or str(Path.cwd()) for entry in sys.path)
    ended = subprocess.run(
        (sys.executable, "-m", __name__),
        input=msgspec.msgpack.encode(run),
        capture_output=True,
        check=False,
        env={**os.environ, "PYTHONPATH": path, "PYTHONHASHSEED": seed},
    )
    if ended.returncode:
        lines = ended.stderr.decode(errors="replace").splitlines() or [f"exit code {ended.returncode}"]
        raise InvalidInput(
            "make",
            f"the state machine failed with {lines[-1]!r}",
            "correct the state machine or the commands",
        )
    return msgspec.msgpack.decode(ended.stdout, type=_Ran)


def _main() -> None:
    answer, sys.stdout = sys.stdout.buffer, sys.stderr  # the machine may print
    run = msgspec.msgpack.decode(sys.stdin.buffer.read(), type=_Run)
    module, _, name = run.machine.partition(":")
    make = attrgetter(name)(import_module(module))

    def made() -> StateMachine:
        machine: StateMachine = callbacks.call("make", make)
        use_rules(machine, rules_known_to(machine))
        return machine

    machine, ran = made(), _Ran([], [])
    for number, order in enumerate([*run.orders, None]):
        if number == run.reload:
            saved = callbacks.call("dump", machine.dump)
            machine = made()
            callbacks.call("load", machine.load, saved)
        if number in run.dumps:
            ran.dumps.append(callbacks.call("dump", machine.dump))
        if order is not None:
            ran.outputs.append(list(outputs_of(machine, order, number * ORDER_MS)))
    answer.write(msgspec.msgpack.encode(ran))


if __name__ == "__main__":
    _main()
