"""Search all worlds breadth first, until all were seen, the limit is reached, or a predicate fails."""

import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import islice

from incumbent.errors import InvalidInput, InvariantViolated
from incumbent.ids import DEFAULT_PROTOCOL
from tests.sim.explorer.world import Budget, World, Worlds


@dataclass(slots=True)
class ExplorationResult:
    states: int = 1
    transitions: int = 0
    depth: int = 0
    frontier: int = 1  # the largest number of worlds at one depth
    voters: int = 0  # different voters in all worlds together
    committed: int = 0  # entries, in the world that has most
    ended: bool = False  # whether all worlds were seen
    violation: str | None = None
    way: list[int] = field(default_factory=list)  # the shortest way to the violation; see `follow`
    seconds: float = 0.0


def explore(
    budget: Budget,
    states_max: int,
    tell: Callable[[ExplorationResult], None] = lambda _: None,
    *,
    protocol: str = DEFAULT_PROTOCOL,
) -> ExplorationResult:
    """Calls `tell` after each depth."""
    search = _Search(Worlds(budget, protocol), states_max)
    search.run(tell)
    return search.found


class _Search:
    def __init__(self, worlds: Worlds, states_max: int) -> None:
        self.found = ExplorationResult()
        self._worlds = worlds
        self._states_max = states_max
        self._before: dict[bytes, bytes | None] = {}  # from the key of a world to that of the world before it

    def run(self, tell: Callable[[ExplorationResult], None]) -> None:
        began = time.monotonic()
        found, first = self.found, self._worlds.first
        key = self._worlds.key(first)
        self._before[key] = None
        layer = [(key, first)]
        while layer and found.violation is None and found.states < self._states_max:
            layer = self._next_layer(layer)
            found.depth += bool(layer)
            found.states = len(self._before)
            found.frontier = max(found.frontier, len(layer))
            found.voters = len(self._worlds.voters.frozen)
            found.committed = self._worlds.committed
            found.seconds = time.monotonic() - began
            tell(found)
        found.ended = not layer and found.violation is None

    def _next_layer(self, layer: list[tuple[bytes, World]]) -> list[tuple[bytes, World]]:
        found, before, worlds = self.found, self._before, self._worlds
        following: list[tuple[bytes, World]] = []
        for key, world in layer:
            # any error of the core is a violation
            try:
                for _, after in worlds.successors(world):
                    found.transitions += 1
                    key_after = worlds.key(after)
                    if key_after in before:
                        continue
                    before[key_after] = key
                    following.append((key_after, after))
                    worlds.check(after)
                    if len(before) >= self._states_max:
                        return following
            except Exception as error:
                found.way, found.violation = self._way(key), _told(error)
                return []
        return following

    def _way(self, key: bytes) -> list[int]:
        """The steps to a world. Worlds that differ only in names were merged, so the way is walked again with the real names."""
        worlds, world = self._worlds, self._worlds.first
        keys: list[bytes] = []
        at: bytes | None = key
        while at is not None:
            keys.append(at)
            at = self._before[at]
        way: list[int] = []
        for wanted in reversed(keys[:-1]):
            steps = enumerate(worlds.successors(world))
            choice, world = next((n, after) for n, (_, after) in steps if worlds.key(after) == wanted)
            way.append(choice)
        return [*way, _first_that_breaks(worlds, world)]


def _first_that_breaks(worlds: Worlds, world: World) -> int:
    count = 0
    # the same error as before
    try:
        for _, after in worlds.successors(world):
            worlds.check(after)
            count += 1
    except Exception:
        return count
    raise AssertionError("the names of voters make a difference")


def _told(error: Exception) -> str:
    return str(error) if isinstance(error, InvariantViolated) else f"{type(error).__name__}: {error}"


def follow(budget: Budget, way: Sequence[int], protocol: str = DEFAULT_PROTOCOL) -> Iterator[str]:
    """Repeat one way, and describe each step and the voter after it. Ends at the error, if there is one. A step is given by its
    number among the possible ones."""
    worlds = Worlds(budget, protocol)
    world = worlds.first
    for number, choice in enumerate(way, start=1):
        try:
            step = next(islice(worlds.successors(world), choice, None), None)
        except Exception as error:
            yield f"{number:3} {worlds.told(worlds.tried)}"
            yield _told(error)
            return
        if step is None:
            raise InvalidInput("way", f"step {number} is not possible", "run the exploration again")
        action, world = step
        yield f"{number:3} {worlds.told(action)}: {worlds.told_voter(world[action.place])}"
        try:
            worlds.check(world)
        except InvariantViolated as violation:
            yield _told(violation)
            return
