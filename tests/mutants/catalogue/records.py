"""Faults in the record engine, most of which its simulation finds, and in the MySQL store and fence."""

from tests.mutants.mutant import Mutant, suite

MODEL, SESSIONS, GROUPS, RESTORES, CLEANUP, POLLING = (
    f"engines/records/{name}.py" for name in ("model", "sessions", "groups", "restores", "cleanup", "polling")
)
SIMULATION = (
    suite("tests/engines/records/test_simulation.py::test_a_few_seeds"),
    suite("tests/engines/records/test_simulation.py::test_many_seeds"),
)
RECOVERY = (suite("tests/engines/records/test_recovery.py"),)
RARE_ORDERS = (suite("tests/engines/records/test_engine.py"),)
SKIPPING = (suite("tests/engines/records/test_skipping.py"),)


def on_mysql(test):
    return (suite(f"tests/engines/mysql/test_{test}"),)


def of_fence(test):
    return (suite(f"tests/fencing/test_mysql.py::{test}"),)


RECORDS = (
    Mutant(
        "skipping: a claim leaves the mark in its record",
        "engines/records/engine.py",
        "if mine.skippable_in is not None:",
        "if False:",
        SIMULATION,
    ),
    Mutant(
        "skipping: a claim of a record succeeds although a skip came first",
        "engines/records/engine.py",
        "if after.group.find(member) is None or ",
        "if ",
        SKIPPING,
    ),
    Mutant(
        "skipping: a record's mark outlasts its epoch",
        MODEL,
        " and epoch_of(place.revision) == epoch_of(self.revision)",
        "",
        SIMULATION,
    ),
    Mutant(
        "skipping: a record's mark outlasts a restart",
        MODEL,
        "place.skippable_in == run",
        "place.skippable_in is not None",
        SKIPPING,
    ),
    Mutant(
        "skipping: MySQL applies a skip that was decided before a restart",
        "engines/mysql/store.py",
        "if record.run is not None:",
        "if False:",
        on_mysql("skipping.py::test_a_write_for_another_run_changes_nothing"),
    ),
    Mutant(
        "recovery: a server is followed at any address",
        RESTORES,
        "return view.address in meta.addresses",
        "return bool(view.address)",
        RECOVERY,
    ),
    Mutant(
        "recovery: a new owner inherits its predecessor's addresses",
        RESTORES,
        "view.meta.addresses if view.is_owner else ()",
        "view.meta.addresses",
        RECOVERY,
    ),
    Mutant(
        "recovery: a client trusts the address of an earlier owner",
        RESTORES,
        " and meta.era <= known.era:",
        ":",
        RECOVERY,
    ),
    Mutant(
        "recovery: a client trusts an outdated copy's addresses",
        RESTORES,
        "if known.server != meta.server:",
        "if False:",
        RECOVERY,
    ),
    Mutant(
        "recovery: a server takes over while renewals arrive",
        RESTORES,
        "{view.version, *(each.version for each in sessions)}",
        "None",
        RECOVERY,
    ),
    Mutant(
        "recovery: a server takes over while the owner responds",
        RESTORES,
        "            return view\n        self._watch = QuietWatch()\n",
        "            return view\n",
        RECOVERY,
    ),
    Mutant(
        "recovery: a server takes over during a new owner's wait",
        RESTORES,
        "quiet_ns *= 3",
        "quiet_ns *= 1",
        RECOVERY,
    ),
    Mutant(
        "recovery: a former owner takes the elections back immediately",
        RESTORES,
        " or view.server in view.meta.former_servers",
        "",
        RECOVERY,
    ),
    Mutant(
        "recovery: one of several primaries takes over from an idle one",
        RESTORES,
        "if has_peers and not (",
        "if False and not (",
        RECOVERY,
    ),
    Mutant(
        "recovery: an empty server at another address has lost the data",
        RESTORES,
        "(self._intact.server, view.address) in self._reached",
        "bool(view.address)",
        RECOVERY,
    ),
    Mutant(
        "recovery: a client returns to an unrelated server",
        RESTORES,
        "view.server not in self._intact.former_servers",
        "True",
        RECOVERY,
    ),
    Mutant(
        "recovery: lost leases are not awaited", RESTORES, "self.longest_ns if is_lost else 0", "0", RECOVERY
    ),
    Mutant(
        "recovery: a newcomer's table ends the wait",
        RESTORES,
        " and meta.wait_ns is not None\n",
        "\n",
        RECOVERY,
    ),
    Mutant(
        "recovery: a lost incarnation stays lost",
        RESTORES,
        "max(view.meta.incarnation, known.incarnation)",
        "view.meta.incarnation",
        RECOVERY,
    ),
    Mutant(
        "recovery: an earlier response confirms a term",
        RESTORES,
        "view.meta.era < self._recovered",
        "False",
        RECOVERY,
    ),
    Mutant(
        "recovery: a new table starts in epoch 0",
        RESTORES,
        "max(era[1], self._elapsed_ms() // DAY_MS)",
        "era[1]",
        RECOVERY,
    ),
    Mutant(
        "recovery: MySQL's loopback address is the same on every host",
        "engines/mysql/pool.py",
        "socket.gethostname() if is_local",
        "0 if is_local",
        on_mysql("switchovers.py::test_a_server_is_followed_only_at_the_address_of_an_unreachable_owner"),
    ),
    Mutant(
        "recovery: MySQL ignores standby=none",
        "engines/mysql/pool.py",
        "if self.settings.recovers:",
        "if True:",
        on_mysql("switchovers.py::test_a_server_is_followed_only_at_the_address_of_an_unreachable_owner"),
    ),
    Mutant(
        "recovery: all IP addresses of MySQL's name are one address",
        "engines/mysql/pool.py",
        "{connection.ip}",
        "",
        on_mysql("switchovers.py::test_a_name_with_several_addresses_does_not_make_a_replica_the_successor"),
    ),
    Mutant(
        "recovery: a leader stays on MySQL's old primary",
        "engines/mysql/pool.py",
        "if fresh.identity != current.identity and",
        "if False and",
        on_mysql(
            "switchovers.py::test_a_leader_on_an_open_connection_steps_down_before_the_new_server_elects"
        ),
    ),
    Mutant(
        "recovery: a MySQL server that still replicates takes over",
        "engines/mysql/store.py",
        "if await self.is_replicating():",
        "if False:",
        on_mysql(
            "switchovers.py::test_a_side_of_a_mariadb_pair_leads_only_after_a_bump_or_once_it_stops_replicating"
        ),
    ),
    Mutant(
        "recovery: a MySQL server that left its group still belongs to it",
        "engines/mysql/connection.py",
        "SELECT group_replication_get_communication_protocol()",
        "SELECT 1",
        on_mysql("switchovers.py::test_a_groups_new_primary_is_followed_and_a_member_that_left_is_not"),
    ),
    Mutant(
        "a server's downtime counts against a session's record",
        RESTORES,
        "self.sightings.restarted(self.host.clock.now_ns())",
        "pass",
        RARE_ORDERS,
    ),
    Mutant(
        "MySQL doesn't report a server's downtime",
        "engines/mysql/guarantees.py",
        "UUID_SHORT() >> 24",
        "0",
        on_mysql("restores.py::test_the_run_changes_only_with_a_restart"),
    ),
    Mutant(
        "a leave whose write may have succeeded reports that the member was gone",
        GROUPS,
        "changed = None",
        "changed = False",
        RARE_ORDERS,
    ),
    Mutant(
        "an observer of records ends a session after half its TTL",
        SESSIONS,
        "record), view.place, record.lasts_ns, self._now_ns())",
        "record), view.place, record.lasts_ns // 2, self._now_ns())",
        SIMULATION,
        promises=("P10",),
    ),
    Mutant(
        "an observer of records times a session from before its read",
        SESSIONS,
        "record), view.place, record.lasts_ns, self._now_ns())",
        "record), view.place, record.lasts_ns, reading.asked_ns)",
        SIMULATION,
        promises=("P10",),
    ),
    Mutant(
        "a session's record is created with its contents, so a late request revives it",
        SESSIONS,
        "store.write(view, key, SessionRecord(), None",
        "store.write(view, key, SessionRecord(request, lasts_ns, view.meta.era), None",
        SIMULATION,
        promises=("P12",),
    ),
    Mutant(
        "a renewal that met a conflict counts as confirmed",
        SESSIONS,
        "if found is None or found.version != version or reading.view.place != seen.view.place:",
        "if False:",
        SIMULATION,
        promises=("P10",),
    ),
    Mutant(
        "a group's record is created with its first member",
        GROUPS,
        "group_key(name), GroupRecord(name), None)",
        "group_key(name), after if is_idempotent else GroupRecord(name), None)",
        SIMULATION,
        promises=("P2", "P30"),
    ),
    Mutant(
        "a group that is created again ignores the floor",
        GROUPS,
        "before = stored.group.above(stored.view.meta.floor)",
        "before = stored.group",
        SIMULATION,
        promises=("P30",),
    ),
    Mutant(
        "groups are deleted without raising the floor",
        CLEANUP,
        "raise_floor(max(revision for _, revision in groups.values()))",
        "raise_floor(0)",
        SIMULATION,
        promises=("P30",),
    ),
    Mutant(
        "a patrol deletes a group that has a live member",
        CLEANUP,
        "if not any(place.session in live for",
        "if not group.places or not all(place.session in live for",
        (*RARE_ORDERS, *SIMULATION),
        promises=("P10",),
    ),
    Mutant(
        "the records of crashed clients stay",
        CLEANUP,
        "((SESSIONS, self._clean_sessions), (GROUPS, self._clean_groups))",
        "((GROUPS, self._clean_groups),)",
        SIMULATION,
    ),
    Mutant(
        "a guarded write to a record is not checked again after a conflict",
        MODEL,
        "if not is_first or epoch_of",
        "if epoch_of",
        RARE_ORDERS,
        promises=("P33",),
    ),
    Mutant(
        "a client does not recognise its own repeated write",
        GROUPS,
        "if own is not None and is_same_place:",
        "if own is not None and is_same_place and is_idempotent:",
        SIMULATION,
    ),
    Mutant(
        "an error after a conflict is reported as if nothing had been written",
        GROUPS,
        "                if sent:\n",
        "                if False:\n",
        SIMULATION,
    ),
    Mutant(
        "a write is repeated although the record has changed too much to tell its outcome",
        GROUPS,
        "if not is_idempotent:",
        "if False:",
        (*RARE_ORDERS, *SIMULATION),
    ),
    Mutant(
        "joins that conflict on a record don't spread out",
        GROUPS,
        "if len(after.places) > length:",
        "if False:",
        (suite("tests/engines/records/test_busy.py"),),
    ),
    Mutant(
        "a poll does not notice that a session has ended",
        POLLING,
        "each for each in cursor.members if each[1] in live or each[1] not in sessions)",
        "each for each in cursor.members)",
        SIMULATION,
        promises=("P80",),
    ),
    Mutant(
        "a promoted replica keeps the old floor",
        RESTORES,
        "floor=max(view.meta.floor, (epoch << COUNTER_BITS) + self._elapsed_ms())",
        "floor=view.meta.floor",
        SIMULATION,
        promises=("P30",),
    ),
    Mutant(
        "terms start immediately on a promoted replica",
        SESSIONS,
        "            store.check_wait(view, lasts_ns)\n",
        "",
        RECOVERY,
    ),
    Mutant(
        "a session is renewed in a later epoch",
        SESSIONS,
        "        if seen.record.era != seen.view.meta.era:",
        "        if False:",
        RARE_ORDERS,
        promises=("P31",),
    ),
    Mutant(
        "a lower counter in a record is not taken for a restore",
        RESTORES,
        "if counter < acknowledged and",
        "if False and",
        RARE_ORDERS,
        promises=("P31",),
    ),
    Mutant(
        "opening a session leaves the meta record unchanged",
        SESSIONS,
        "                await store.swap_meta(view, view.meta)\n",
        "",
        RARE_ORDERS,
        promises=("P31",),
    ),
    Mutant(
        "an observer takes over a replica",
        RESTORES,
        "if not to_write or (view.is_owner",
        "if (view.is_owner",
        RARE_ORDERS,
    ),
    Mutant(
        "a read-only MySQL confirms a renewal to an administrator",
        "engines/mysql/store.py",
        "if not _WRITABLE.issuperset(flags):",
        "if False:",
        on_mysql("restores.py::test_a_read_only_server_confirms_nothing_even_to_an_administrator"),
    ),
    Mutant(
        "a repeated creation in MySQL has the same version",
        "engines/mysql/store.py",
        "UTC_TIMESTAMP(6)",
        "''",
        on_mysql("connecting.py::test_late_copies_of_a_creation_and_the_next_write_bring_nothing_back"),
        promises=("P12",),
    ),
    Mutant(
        "a write goes to a MySQL server that was not verified",
        "engines/mysql/pool.py",
        "(writes_on and writes_on != connection.identity)",
        "False",
        on_mysql("restores.py::test_a_write_is_not_sent_to_a_server_that_was_not_verified"),
    ),
    Mutant(
        "a write to MySQL without a response is reported as not done",
        "engines/mysql/connection.py",
        "if is_write and code not in _NOT_DONE:",
        "if False:",
        on_mysql("connecting.py::test_a_lost_response_is_an_unknown_outcome_only_for_a_write"),
    ),
    Mutant(
        "the MySQL fence leaves autocommit on, so writes after a deadlock are committed",
        "fencing/mysql.py",
        "self._execute(statement_to_set(settings))",
        'self._execute("begin")',
        of_fence("test_nothing_is_written_after_the_block_has_ended_the_transaction"),
        promises=("P33",),
    ),
    Mutant(
        "the MySQL fence does not change its row for the same token",
        "fencing/mysql.py",
        "checks = checks + 1, ",
        "",
        on_mysql(
            "galera.py::test_a_successor_that_may_have_missed_a_write_with_the_old_token_is_rolled_back"
        ),
        promises=("P33",),
    ),
)
