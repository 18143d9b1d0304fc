"""Maps keys to shards, and runs one state machine for each key of a shard.

The hash, the names and the encodings are stored data since release 0.5.0, and
`tests/recipes/standby/test_sharded.py` pins them.
"""

from collections.abc import Callable
from functools import lru_cache
from hashlib import blake2b
from typing import Final

import msgspec

from incumbent.engines.api import Engine
from incumbent.errors import InvalidInput
from incumbent.leadership.pruning import SHARDS_CELL
from incumbent.recipes.standby.sequencer import StateMachine, rules_known_to, use_rules
from incumbent.system import callbacks

SHARDS: Final = 6
SHARDS_MAX: Final = 64
KEY_BYTES_MAX: Final = 255
KEYS_CACHED_MAX: Final = 16_384


def shard_names(name: str, shards: int) -> list[str]:
    """They include the count, so no handshake, election or journal is shared between two mappings."""
    if shards not in range(1, SHARDS_MAX + 1):
        raise InvalidInput("shards", f"is {shards!r}", f"pass a whole number from 1 to {SHARDS_MAX}")
    return [f"{name}/{shard}-of-{shards}" for shard in range(shards)]


async def read_shards(engine: Engine, election: str) -> list[str]:
    """The elections of a sharded standby's shards. Empty for any other election."""
    value = (await engine.read_cell(election, SHARDS_CELL)).value
    return shard_names(election, int(value)) if value and value.isdigit() else []


@lru_cache(maxsize=KEYS_CACHED_MAX)
def locate(key: object, shards: int) -> tuple[int, bytes]:
    """The key's shard, and the prefix of its commands and outputs."""
    encoded = key.encode() if isinstance(key, str) and key.isprintable() else b""
    if not 0 < len(encoded) <= KEY_BYTES_MAX:
        raise InvalidInput("key", f"is {key!r:.50}", f"pass a printable string of 1 to {KEY_BYTES_MAX} bytes")
    return int.from_bytes(blake2b(encoded, digest_size=8).digest()) % shards, bytes([len(encoded)]) + encoded


class KeyedMachines:
    """The state machine of one shard. A key's own machine is created at its first command."""

    def __init__(self, make: Callable[[], StateMachine]) -> None:
        self.machines: dict[bytes, StateMachine] = {}  # by the key's prefix
        self._make, self._rules = make, 1
        self.rules_version = rules_known_to(self.new())

    def new(self) -> StateMachine:
        machine = callbacks.call("machine", self._make)
        use_rules(machine, self._rules)
        return machine

    def use_rules(self, version: int) -> None:
        self._rules = version
        for machine in self.machines.values():
            use_rules(machine, version)

    def apply(self, order: bytes, at_ms: int) -> list[bytes]:
        prefix = order[: order[0] + 1]
        if (machine := self.machines.get(prefix)) is None:
            machine = self.machines[prefix] = self.new()
        outputs = machine.apply(order[len(prefix) :], at_ms)
        return [
            prefix + one
            for one in (outputs if type(outputs) is list else callbacks.finished("apply", outputs))
        ]

    def dump(self) -> bytes:
        return msgspec.msgpack.encode(
            {key: callbacks.call("dump", one.dump) for key, one in self.machines.items()}
        )

    def load(self, saved: bytes) -> None:
        self.machines = {}
        for prefix, state in msgspec.msgpack.decode(saved, type=dict[bytes, bytes]).items():
            self.machines[prefix] = self.new()
            callbacks.call("load", self.machines[prefix].load, state)
