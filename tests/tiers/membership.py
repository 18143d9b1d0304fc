"""The pytest plugin that assigns each test to a tier, and selects tests with `--tier` and `--engine`.

The markers decide: a fast test is in `test`, a `slow` or `timing` one in `ci`, and a `long` one in `all`. The
lists below are the exceptions. Each entry is the beginning of a test's id below `tests/`, with the wildcards `*` and `?`.
"""

import re
from functools import cache

import pytest

from tests.tiers.engines import WORDS, concerns

TIERS = ("test", "ci", "all")
SAMPLE = (
    "engines/test_cluster_conformance_voters.py::test_the_cluster_engine_conforms[raft-",
    "engines/test_cluster_processes.py",
    "engines/test_conformance_local.py",
    "engines/test_etcd_conformance.py::test_the_etcd_engine_conforms[",
    "engines/test_local_forks.py",
    "engines/test_local_processes.py",
    *(
        f"engines/test_one_program.py::*[{engine}]"
        for engine in WORDS
        if engine not in ("kubernetes", "zookeeper")
    ),
    "engines/test_postgres_conformance.py::test_the_postgresql_engine_conforms[",
    "engines/test_redis_conformance.py::*[persistent-",
    "fencing/test_wrong_client.py::*[stopped]",
    "guardian/",
    "releases/test_interface.py::test_flags_settings_and_url_options_are_unchanged",
    "releases/test_names.py::test_released_names_are_unchanged",
    "run/test_command.py::test_all_that_the_command_started_ends_with_it",
    "run/test_command.py::test_one_of_several_jobs_runs_without_waiting",
    "run/test_command.py::test_the_command_has_its_token_from_its_first_instruction",
    "storage/test_power.py",
    "test_readme.py",
)
"""The slow tests in `make test`. They may use only the servers that it fetches."""
GATE = (
    "dashboard/test_browser.py",
    # Fault injection.
    "engines/test_redis_sentinel.py",
    "engines/test_topologies.py::*_hold[postgresql-single-retirement]",
    "engines/test_topologies.py::*_hold[redis-sentinel-lost-write]",
    "engines/test_zookeeper_partitions.py",
    "engines/test_zookeeper_processes.py",
    "incidents/test_incidents.py::*[local-crash_loop]",
    "incidents/test_incidents.py::*[local-hang]",
    "incidents/test_incidents.py::*[postgresql-outage]",
    "torture/",
    # Compatibility with earlier releases.
    "engines/*[*0.?.0",
    "engines/*_old_release",
    "recipes/*/test_upgrade.py",
    "releases/test_interface.py",
    "releases/test_listing.py",
    "releases/test_lock_names_etcd_zookeeper.py",
    "releases/test_mixed.py",
    "releases/test_moved.py",
    "releases/test_stored_engines.py",
)
"""The long tests in `.ci/run`."""
DEFERRED = (
    # The same checks run on another configuration in a shorter tier.
    "engines/test_cluster_conformance_voters.py::*[paxos-",
    "engines/test_cluster_conformance_voters.py::*[zab-",
    "engines/test_redis_conformance.py::*[forgetful-",
    "engines/test_zookeeper_conformance.py::*[one-",
    "engines/test_etcd_moves.py::*_stalled_disk_of_etcds_leader[3.4",
    "engines/test_resuming.py::*_its_own_ttl[kubernetes]",
    "engines/test_resuming.py::*_its_own_ttl[zookeeper]",
    "engines/test_short_lived_clients.py::test_a_dead_holder_is_recognised[*-0.1.0]",
    "node/test_chaos.py::test_promises_are_kept_while_everything_changes[7]",
    *(f"recipes/test_interrupted.py::*[{form}]" for form in ("locked", "reentrant", "semaphore", "try_hold")),
    "releases/test_mixed.py::test_voters_are_upgraded_one_by_one[paxos-0.2.0]",
    "releases/test_mixed.py::test_voters_are_upgraded_one_by_one[zab-0.2.0]",
    "releases/test_mixed.py::test_voters_are_upgraded_one_by_one[raft-0.2.0]",
    "releases/test_stored_engines.py::test_disk_over_the_limit_*[0.1.0",
    "releases/test_stored_engines.py::test_disk_over_the_limit_*[0.2.0",
    *(f"torture/partitions/test_slices.py::*[{engine}]" for engine in ("etcd", "zookeeper")),
    *(f"torture/test_systems.py::*-{engine}]" for engine in ("etcd", "zookeeper")),
    # The tutorials and the fault-injection tests run the same demos.
    "recipes/partition_logs/test_message_log.py::test_no_message_is_lost_or_doubled_while_brokers_fail",
    "recipes/test_cache_example.py::test_no_key_has_two_owners_while_nodes_come_die_and_sleep",
    # These check that other tests are thorough and reliable.
    "consensus/paxos/test_chance.py::test_every_reason_is_given_by_some_walk",
    "engines/test_conformance_pauses.py",
    "leadership/test_overlap.py::test_the_weather_is_bad_enough",
    "test_api.py::test_undocumented_name_and_broken_link_fail_the_manual",
    # These check scale.
    "contrib/test_celery_schedules.py::test_thousand_tasks_due_together_are_all_sent",
    "dashboard/test_browser.py::test_the_benchmark_runs",
    "sim/test_fast.py::test_a_hundred_and_one_voters_elect_and_commit",
    "voter/test_remote.py::test_ten_thousand_connections_disturb_nobody",
    # These mostly wait, and test the server's clock more than our code.
    "engines/test_postgres_processes.py::test_steps_of_the_servers_wall_clock",
    "engines/test_zookeeper_processes.py::test_steps_of_the_servers_wall_clock",
    # Its API server takes minutes to build.
    "contrib/test_kubernetes.py",
)
"""The slow tests that only `make test-all` runs."""


@cache
def pattern(entries):
    alternatives = (re.escape(entry).replace(r"\*", ".*").replace(r"\?", ".") for entry in entries)
    return re.compile(f"tests/(?:{'|'.join(alternatives)})")


def tier_of(test_id, markers):
    if not markers & {"slow", "timing", "long"}:
        return "test"
    if pattern(DEFERRED).match(test_id):
        return "all"
    if "long" in markers:
        return "ci" if pattern(GATE).match(test_id) else "all"
    return "test" if "timing" not in markers and pattern(SAMPLE).match(test_id) else "ci"


def pytest_addoption(parser):
    parser.addoption(
        "--tier", choices=TIERS, help="only the tests of `make test`, `.ci/run` or `make test-all`"
    )
    parser.addoption("--engine", choices=WORDS, help="only the tests that concern this engine")


def is_selected(item, tier, engine):
    if tier and tier != tier_of(item.nodeid, {marker.name for marker in item.iter_markers()}):
        return False
    return not engine or concerns(engine, item.nodeid, item.path)


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config, items):
    selected, others = [], []
    for item in items:
        (selected if is_selected(item, config.option.tier, config.option.engine) else others).append(item)
    config.hook.pytest_deselected(items=others)
    items[:] = selected
