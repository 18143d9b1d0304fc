"""Mutants with which `incumbent doctor` or `incumbent cluster` reports a success that it has not seen."""

from typing import Final

from tests.mutants.mutant import Mutant, suite

DOCTORS: Final[tuple[Mutant, ...]] = (
    Mutant(
        "doctor accepts two separate systems in one URL",
        "engines/comparison.py",
        "if len(groups) > 1:",
        "if len(groups) > 2:",
        (suite("tests/engines/test_comparison.py"),),
    ),
    Mutant(
        "doctor takes clusters with one name for the same cluster",
        "engines/cluster/comparison.py",
        "{(hello.cluster, hello.voters)}",
        "{hello.cluster}",
        (suite("tests/engines/cluster/test_comparison.py"),),
    ),
    Mutant(
        "doctor takes a promoted PostgreSQL standby for its former primary",
        "engines/postgres/comparison.py",
        "else {server.database}",
        "else {server.system}",
        (suite("tests/engines/postgres/test_comparison.py"),),
    ),
    Mutant(
        "doctor takes every named lock of MySQL for held",
        "engines/mysql/comparison.py",
        "return holder is not None",
        "return True",
        (
            suite(
                "tests/engines/mysql/test_comparison.py::test_two_unused_servers_with_one_server_id_are_a_fault"
            ),
        ),
    ),
    Mutant(
        "doctor takes a promoted Redis replica for its former primary",
        "engines/redis/comparison.py",
        "^run_id:",
        "^master_replid2?:",
        (suite("tests/engines/redis/test_comparison.py"),),
    ),
    Mutant(
        "doctor looks up an etcd lease where it was granted",
        "engines/etcd/comparison.py",
        "stores[name].granted(",
        "stores[each].granted(",
        (suite("tests/engines/etcd/test_comparison.py"),),
    ),
    Mutant(
        "doctor continues a ZooKeeper session where it was opened",
        "engines/zookeeper/comparison.py",
        "is_known_to(addresses[name])",
        "is_known_to(addresses[each])",
        (suite("tests/engines/zookeeper/test_comparison.py"),),
    ),
    Mutant(
        "digest speaks for nodes that did not respond",
        "cli/cluster/command.py",
        "True if have_all_responded and len",
        "True if len",
        (suite("tests/cli/test_cluster_verbs.py::test_digest_does_not_speak_for_nodes_that_do_not_respond"),),
    ),
)
