"""Faults in the rule that a session is renewed for as long as its work runs."""

from tests.mutants.mutant import Mutant, suite

WORK = "tests/leadership/core/test_outlasting_work.py"
CLOSING = "tests/leadership/blocking/test_closing.py"
STOPS = "tests/leadership/core/test_release.py::test_a_"
HEALTHY = "tests/leadership/core/test_healthy_holder.py"
KEPT = "tests/engines/test_retention.py::test_a_session_is_kept_on_a_replica_that_lost_writes_until_a_bump"
MOVED = (
    "tests/engines/test_retention.py::"
    "test_a_session_is_kept_through_two_moves_of_postgresql_until_a_bump[current]"
)
OUTAGE = "tests/engines/postgres/test_outages.py::test_a_holder_has_its_own_ttl_after_the_server"
HANGS = (
    "tests/engines/test_two_ttls.py::test_a_short_lease_renews_on_a_new_connection_while_the_shared_one_hangs"
)
STANDBYS = "tests/engines/postgres/test_standbys.py::"


def mutant(name, file, text, instead, test):
    return Mutant(f"outlasting: {name}", f"{file}.py", text, instead, (suite(test),))


OUTLASTING = (
    mutant(
        "a promotion ends the renewals", "leadership/core/retention", "if is_kept and ", "if False and ", WORK
    ),
    mutant(
        "a kept session gives up its working members",
        "leadership/core/release",
        "frozenset(workers.values())",
        "frozenset()",
        WORK,
    ),
    mutant(
        "a kept session blocks the locks that it has left",
        "leadership/core/retention",
        "(retention.renew(), retention.remove_idle_members())",
        "(retention.renew(),)",
        WORK,
    ),
    mutant("closing ends the renewals", "leadership/core/pool", "return is_renewing", "return False", WORK),
    mutant(
        "closing releases the block of its own thread",
        "leadership/hosts/block",
        "at_exit or self.is_detached or is_dropped",
        "True",
        CLOSING,
    ),
    mutant(
        "closing stops the event loop under a running block",
        "leadership/blocking/connection",
        "self.portal.soon(self.close_when_unused, Context())",
        "self.portal.close()",
        CLOSING,
    ),
    mutant(
        "a stop is cancelled with its task group",
        "leadership/campaign/stop_timer",
        "each.cancel()",
        "stop.cancel()",
        f"{STOPS}stop_continues_after_its_task_group_has_ended",
    ),
    mutant(
        "a stop's own tasks are cancelled",
        "leadership/campaign/stop_timer",
        "if any(each.get_context().get(_stopping) is not self for each in tasks):",
        "if tasks:",
        f"{STOPS}slow_stop_finishes_although_the_lease_is_gone",
    ),
    mutant(
        "request IDs come from a seeded generator",
        "leadership/connect",
        "deadlines, SystemRandom(),",
        "deadlines, __import__('random').Random(os.urandom(16)),",
        "tests/leadership/core/test_request_ids.py",
    ),
    mutant(
        "a long lease has a short one's timeout",
        "leadership/core/keepalive",
        'if not getattr(self._engine, "renews_independently", False):',
        "if True:",
        HEALTHY,
    ),
    mutant(
        "a long lease's renewal blocks an engine that sends one at a time",
        "leadership/core/keepalive",
        'if not getattr(self._engine, "renews_independently", False):',
        "if False:",
        HEALTHY,
    ),
    mutant(
        "a short lease closes the shared connection",
        "engines/renewal_lanes",
        "await asyncio.wait([task])",
        "await task",
        HEALTHY,
    ),
    *(
        mutant(
            f"a short lease waits for a hung connection on {engine}",
            f"engines/{file}",
            text,
            "if False:",
            f"{HANGS}[{engine}-long]",
        )
        for engine, file, text in (
            ("postgresql", "postgres/pool", "if self._urgent and uses_own_connection.get():"),
            ("mysql", "mysql/pool", "if urgent and uses_own_connection.get():"),
            ("redis", "redis/engine", "if uses_own_connection.get():"),
        )
    ),
    mutant(
        "PostgreSQL keeps no session after a loss of writes",
        "engines/postgres/engine",
        "self._ask, queries.retain(own), self._renewals",
        "self._renew, own",
        f"{KEPT}[postgresql]",
    ),
    mutant(
        "PostgreSQL takes another session's member for its own",
        "engines/postgres/queries",
        "if session is not None:",
        "if False:",
        "tests/engines/test_retention.py::test_a_member_whose_join_was_lost_is_not_mistaken_for_one_with_its_revision",
    ),
    mutant(
        "a read ends an outage of writes to records",
        "engines/records/restores",
        "except IncumbentError:\n            self.sightings.write_failed(now_ns())",
        "except IncumbentError:\n            self.sightings.failed()",
        "tests/engines/records/test_overdue.py",
    ),
    mutant(
        "a record is deleted as soon as writes are possible again",
        "engines/records/sessions",
        "if needs_probe and",
        "if False and",
        "tests/engines/records/test_engine.py",
    ),
    mutant(
        "a move of PostgreSQL counts as a bump",
        "engines/postgres/functions",
        "WHERE r_moved AND",
        "WHERE false AND",
        MOVED,
    ),
    mutant(
        "a moved session outlasts a bump",
        "engines/postgres/functions",
        "s.incarnation IN (meta.incarnation, -1 - meta.incarnation)",
        "s.incarnation <= meta.incarnation",
        MOVED,
    ),
    mutant(
        "a renewal leaves its connection to slow calls",
        "net/shared_connections",
        "if urgent and any(self._busy.values())",
        "if False",
        "tests/net/test_shared_connections.py",
    ),
    mutant(
        "ZooKeeper forgets that its server is slow",
        "engines/zookeeper/session_requests",
        "now_s = self._was_slow, False",
        "now_s = False, False",
        "tests/engines/zookeeper/test_visits.py",
    ),
    mutant(
        "ZooKeeper takes a server that refuses for a slow one",
        "engines/zookeeper/session_requests",
        " and longest_s > timeout_s / 2",
        "",
        "tests/engines/zookeeper/test_visits.py",
    ),
    mutant(
        "PostgreSQL removes the members of other sessions",
        "engines/postgres/functions",
        "WHERE session = %s AND team <> ALL",
        "WHERE %s IS NOT NULL AND team <> ALL",
        f"{KEPT}[postgresql]",
    ),
    mutant(
        "a kept record outlasts a bump",
        "engines/records/sessions",
        " or seen.record.era[0] != seen.view.meta.incarnation",
        "",
        f"{KEPT}[mysql]",
    ),
    mutant(
        "a kept record leaves every group",
        "engines/records/engine",
        "if name not in groups:",
        "if True:",
        f"{KEPT}[mysql]",
    ),
    mutant(
        "a kept session on Redis leaves every group",
        "engines/redis/scripts/sessions",
        "kept[ARGV[at]] = true",
        "kept[ARGV[at]] = false",
        f"{KEPT}[redis]",
    ),
    mutant(
        "an outage counts against a holder",
        "engines/expiry",
        "seen.lasts_ns <= limit_ns and",
        "False and",
        "tests/engines/test_expiry.py",
    ),
    mutant(
        "an outage counts against a record",
        "engines/records/restores",
        "self.sightings.failed()\n                raise",
        "raise",
        "tests/engines/records/test_engine.py",
    ),
    mutant(
        "PostgreSQL ends a session with its first request after an outage",
        "engines/postgres/engine",
        "await self._ask(queries.probe(due), pool)",
        "True",
        f"{OUTAGE}[rejects_connections]",
    ),
    mutant(
        "a connection that PostgreSQL has closed is no outage",
        "engines/postgres/pool",
        "self._hosts.on_lost()",
        "pass",
        f"{OUTAGE}[closes_idle_connections]",
    ),
    mutant(
        "a read ends an outage of PostgreSQL",
        "engines/postgres/engine",
        "elif is_write:",
        "elif False:",
        f"{OUTAGE}[only_allows_reads]",
    ),
    mutant(
        "standby=synchronous never waits after a promotion",
        "engines/postgres/standbys",
        "elif self.guarantees.survives_failover:",
        "elif self.decides_guarantees:",
        f"{STANDBYS}test_standby_synchronous_waits_after_a_promotion_unless_a_synchronous_standby_was_seen",
    ),
    mutant(
        "standby=synchronous is declared without a standby",
        "engines/postgres/standbys",
        '"synchronous" if found.setting else "asynchronous"',
        '"synchronous"',
        f"{STANDBYS}test_without_a_synchronous_standby_a_new_process_leads_and_declares_less",
    ),
    mutant(
        "MySQL follows another server although one leader was required",
        "engines/required",
        "settings.requiring(required)",
        "settings",
        "tests/engines/mysql/test_switchovers.py::test_a_client_that_requires_one_leader_in_a_partition_follows_no_other_server",
    ),
)
