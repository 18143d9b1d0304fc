"""Faults between the clients and the nodes of logs, cache rings and standbys."""

from typing import Final

from tests.mutants.mutant import Mutant, suite

ADDRESSES: Final = "tests/recipes/clients/test_addresses.py"
RESTORED_COPY: Final = suite(f"{ADDRESSES}::test_client_ignores_a_restored_copy_until_its_own_nodes_stop")
REQUESTS: Final = suite("tests/recipes/clients/test_log_requests.py")

DATA_CLIENTS: Final[tuple[Mutant, ...]] = (
    Mutant(
        "a log's client takes any table for its own",
        "recipes/partition_logs/client.py",
        "are_related(table, self.table)",
        "True",
        (RESTORED_COPY,),
    ),
    Mutant(
        "a standby's client takes a restored copy for its own group",
        "recipes/standby/server.py",
        "term.epoch >= first_epoch and term.process",
        "term.process",
        (RESTORED_COPY,),
    ),
    Mutant(
        "a router takes any view for its own",
        "recipes/cache_ring/key_router.py",
        "if self._is_own(view) or",
        "if True or",
        (suite(f"{ADDRESSES}::test_router_follows_another_cache_only_when_its_own_is_gone"),),
    ),
    Mutant(
        "a log executes requests without its lease",
        "recipes/partition_logs/answering.py",
        "or not self._partitions.is_named",
        "",
        (REQUESTS,),
    ),
    Mutant(
        "a log has a request repeated twice for one new epoch",
        "recipes/partition_logs/answering.py",
        ".epoch > request.epoch:",
        ".epoch < 0:",
        (REQUESTS,),
    ),
    Mutant(
        "a member serves while its cluster object closes",
        "recipes/lasting_member.py",
        '            return ""  # the others may learn',
        "            pass  # the others may learn",
        (suite("tests/recipes/clients/test_leaving.py"),),
    ),
)
