"""Faults in how many copies a standby needs."""

from tests.mutants.mutant import Mutant, suite

SHARDED = "recipes/standby/sharded.py"


def mutant(name, file, text, instead, test):
    killer = suite(f"tests/recipes/standby/test_minimum.py::test_{test}")
    return Mutant(f"standby minimum: {name}", file, text, instead, (killer,))


STANDBY_MINIMUM = (
    mutant(
        "one copy is the default",
        "recipes/standby/standby.py",
        "minimum: int = MINIMUM",
        "minimum: int = 1",
        "command_waits_for_a_second_replica_by_default",
    ),
    mutant(
        "one copy is the default of shards",
        SHARDED,
        "minimum: int = MINIMUM",
        "minimum: int = 1",
        "shards_need_two_copies_by_default",
    ),
    mutant(
        "too few nodes are accepted",
        SHARDED,
        "if minimum > len(nodes):",
        "if False:",
        "fewer_nodes_than_the_minimum_are_rejected",
    ),
)
