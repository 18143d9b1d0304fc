"""Faults of the Redis engine. Their killers need a real Redis."""

from typing import Final

from tests.mutants.mutant import Mutant, Suite, suite

SCRIPTS: Final = "engines/redis/scripts"
NODES: Final = "engines/redis/nodes.py"
TAKEN: Final = "nodes.py::test_a_learned_address_that_another_server_has_taken_is_not_used"


def on_redis(*tests: str) -> Suite:
    return suite(*(f"tests/engines/redis/test_{test}" for test in tests))


REDIS: Final[tuple[Mutant, ...]] = (
    Mutant(
        "after a server's downtime, a claim removes the holder",
        f"{SCRIPTS}/prelude.py",
        " or revive() or ",
        " or ",
        (on_redis("restarts.py::test_a_restart_keeps_the_queue_whichever_call_comes_first"),),
    ),
    Mutant(
        "after a server's downtime, a replaced session returns",
        f"{SCRIPTS}/prelude.py",
        "if ended then call('HDEL', KEYS[1], 's:' .. session) end",
        "",
        (on_redis("restarts.py::test_a_session_that_was_removed_before_the_restart_stays_gone"),),
    ),
    Mutant(
        "after a server's downtime, a session returns without a member that 0.4.0 removed",
        f"{SCRIPTS}/prelude.py",
        " == 0 and replid ~= meta[7]",
        " == 0",
        (on_redis("restarts.py::test_nothing_is_revived_after_a_failover_that_release_0_4_0_noticed"),),
    ),
    Mutant(
        "after a server's downtime, an outdated snapshot goes unnoticed",
        "engines/redis/recovery.py",
        "self.revision > head.kept",
        "False",
        (on_redis("restarts.py::test_a_session_from_an_outdated_snapshot_is_not_renewed"),),
    ),
    Mutant(
        "a slot's migration is taken for a server's downtime",
        f"{SCRIPTS}/prelude.py",
        " and not ARGV.importing",
        "",
        (on_redis("cluster.py::test_a_leader_whose_key_has_not_arrived_is_no_dead_one"),),
    ),
    Mutant(
        "who stands on a Redis does not look who came before",
        f"{SCRIPTS}/members.py",
        "if living(group, -1) then\n",
        "if false then\n",
        (
            on_redis(
                "conformance.py::test_the_redis_engine_conforms[persistent-check_a_stand_is_join_and_claim]"
            ),
        ),
        promises=("P7",),
    ),
    Mutant(
        "who stands on a Redis waits for one whose session is over",
        f"{SCRIPTS}/prelude.py",
        "        if not entry or lives(group, entry) then return entry end\n",
        "        if true then return entry end\n",
        (on_redis("failures.py::test_who_stands_alone_among_the_dead_is_first"),),
    ),
    Mutant(
        "who stands on a Redis again joins again",
        f"{SCRIPTS}/members.py",
        "if revision then return answer('ok', revision, claim(",
        "if false then return answer('ok', revision, claim(",
        (on_redis("failures.py::test_a_lost_answer_is_unknown_and_asking_again_settles_it"),),
        promises=("P3",),
    ),
    Mutant(
        "a join that got stuck on its way to a Redis brings back a member that has left",
        f"{SCRIPTS}/members.py",
        "if not fields[2] and pad(fields[3] or fields[4] or '0') > pad(since) then return 'left' end",
        "",
        (on_redis("failures.py::test_a_join_that_arrives_after_a_later_leave_is_void"),),
        promises=("P2",),
    ),
    Mutant(
        "who joins on a Redis is a member before all of it is written",
        f"{SCRIPTS}/members.py",
        """    call('ZADD', P .. 'm:' .. group, 0, pad(revision) .. ':' .. session)
    call('ZADD', P .. 'due', time + lasts, group)
    call('HSET', P .. 'v:' .. group, session, value)
    call('HSET', P .. 's:' .. session, 'g:' .. group, revision)
""",
        """    call('HSET', P .. 's:' .. session, 'g:' .. group, revision)
    call('ZADD', P .. 'm:' .. group, 0, pad(revision) .. ':' .. session)
    call('ZADD', P .. 'due', time + lasts, group)
    call('HSET', P .. 'v:' .. group, session, value)
""",
        (on_redis("refusals.py::test_a_missing_right_is_refused_and_named_and_others_lead"),),
        promises=("P2",),
    ),
    Mutant(
        "who asks where a moving slot of a Redis Cluster goes to takes a session that has not arrived for one that ended",
        "engines/redis/pool.py",
        """                    case "ASK" if script.alone:
""",
        """                    case "ASK":
""",
        (on_redis("cluster.py::test_a_leader_whose_key_has_not_arrived_is_no_dead_one"),),
        promises=("P2",),
    ),
    Mutant(
        "who stands on a Redis that went back leads",
        "engines/redis/engine.py",
        "            scripts.STAND, own.hex(), group, value, _quiet_flag(group), *_cell_arguments(cell), to_lead=True\n",
        "            scripts.STAND, own.hex(), group, value, _quiet_flag(group), *_cell_arguments(cell)\n",
        (on_redis("failures.py::test_data_that_went_back_is_refused_until_the_incarnation_is_raised"),),
        promises=("P31",),
    ),
    Mutant(
        "a session on Redis forgets an evicted mark, so a delayed join succeeds",
        f"{SCRIPTS}/prelude.py",
        " then call('HSET', key, 'left', marks[1]) end",
        " then end",
        (on_redis("storage.py::test_a_delayed_join_stays_void_after_its_mark_was_evicted"),),
        promises=("P2",),
    ),
    Mutant(
        "tokens of a deleted group on Redis follow the clock back",
        f"{SCRIPTS}/members.py",
        "    if pad(floor) > pad(last) then last = floor end\n",
        "",
        (on_redis("storage.py::test_tokens_of_a_deleted_group_rise_after_the_clock_went_back"),),
        promises=("P46",),
    ),
    Mutant(
        "after Redis lost data, a client waits only for its own leases",
        "engines/redis/recovery.py",
        "max(self._own_ms, self._others_ms)",
        "self._own_ms",
        (on_redis("recovery.py::test_the_wait_outlasts_the_longest_lease_of_any_process"),),
        promises=("P46",),
    ),
    Mutant(
        "a process that saw a leader on a Redis leads on when the data was made anew",
        "engines/history.py",
        "        if not used:\n",
        "        if True:\n",
        (on_redis("failures.py::test_the_loss_of_data_in_which_nobody_led_needs_no_bump"),),
        promises=("P31",),
    ),
    Mutant(
        "after a Redis failover, a new member leads without a wait",
        f"{SCRIPTS}/members.py",
        "if wait then return answer('failover', wait) end\n",
        "",
        (on_redis("failover.py::test_a_newcomer_waits_for_the_longest_lease_that_may_be_lost"),),
        promises=("P46",),
    ),
    Mutant(
        "after a Redis failover, a queued member leads without a wait",
        f"{SCRIPTS}/members.py",
        "    if wait then return 'failover', wait end\n",
        "",
        (on_redis("failover.py::test_a_candidate_waits_although_the_holder_expired_on_the_new_primary"),),
        promises=("P46",),
    ),
    Mutant(
        "the wait after a Redis failover ignores the leases of other processes",
        f"{SCRIPTS}/prelude.py",
        "time + math.max(meta[5], lasts or 0)",
        "time + (lasts or 0)",
        (on_redis("failover.py::test_a_newcomer_waits_for_the_longest_lease_that_may_be_lost"),),
        promises=("P46",),
    ),
    Mutant(
        "a Redis failover goes unnoticed although the Sentinels report it",
        f"{SCRIPTS}/prelude.py",
        "if replid == meta[7] and epoch == meta[8] then return end",
        "if replid == meta[7] then return end",
        (on_redis("failover.py::test_without_info_the_epoch_of_the_sentinels_reveals_a_failover"),),
        promises=("P46",),
    ),
    Mutant(
        "a holder keeps a lock that a Redis failover lost",
        "engines/redis/recovery.py",
        "self.revision > head.inherited",
        "self.revision > head.revision",
        (
            on_redis(
                "failover.py::test_a_holder_whose_lock_was_lost_stops_although_the_revision_has_caught_up"
            ),
        ),
        promises=("P46",),
    ),
    Mutant(
        "a holder keeps renewing on the old primary after a Redis failover",
        "engines/redis/replicas.py",
        "                return True\n",
        "                return False\n",
        (on_redis("failover.py::test_a_holder_follows_the_name_and_keeps_a_session_that_lost_nothing"),),
        promises=("P46",),
    ),
    Mutant(
        "only the renewals move to the new primary after a Redis failover",
        "engines/redis/engine.py",
        "old primary\n            self._calls.disconnect()",
        "old primary",
        (on_redis("failover.py::test_a_holder_follows_the_name_and_keeps_a_session_that_lost_nothing"),),
        promises=("P46",),
    ),
    Mutant(
        "the end of a session on Redis blocks the server for as long as it takes",
        f"{SCRIPTS}/sessions.py",
        "        dropped = dropped + 1\n",
        "",
        (on_redis("limits.py::test_the_end_of_a_large_session_is_bounded_and_frees_every_group"),),
    ),
    Mutant(
        "a Redis node with a host name passes with the certificate of another host",
        "engines/redis/connection.py",
        "    except ValueError:\n        return []\n",
        "    except ValueError:\n        pass\n",
        (
            on_redis(
                "connections.py::test_a_reported_ip_address_may_have_the_certificate_of_a_host_in_the_url"
            ),
        ),
    ),
    Mutant(
        "a response that a Redis proxy lost is reported as a failure",
        "engines/redis/connection.py",
        'not in ("ERR", "upstream")',
        '!= "ERR"',
        (on_redis("proxies.py::test_a_response_that_envoy_lost_is_an_unknown_outcome"),),
    ),
    Mutant(
        "independent Redis servers pass for nodes of one cluster",
        NODES,
        "            if not is_only_host:\n",
        "            if False:\n",
        (on_redis("nodes.py::test_hosts_that_are_not_one_cluster_are_rejected[independent]"),),
        promises=("P46",),
    ),
    Mutant(
        "only the first of the Redis nodes in a URL is checked",
        NODES,
        "self._is_compared = len(self._named) == 1",
        "self._is_compared = True",
        (on_redis("nodes.py::test_hosts_that_are_not_one_cluster_are_rejected[mixed]"),),
        promises=("P46",),
    ),
    Mutant(
        "Redis nodes of two clusters pass for one",
        NODES,
        "(ids and self._ids and not is_only_host)",
        "False",
        (
            on_redis(
                "nodes.py::test_hosts_that_are_not_one_cluster_are_rejected[clusters]",
                f"{TAKEN}[True-default-redirects]",
            ),
        ),
        promises=("P46",),
    ),
    Mutant(
        "any cluster at a learned address passes for the known Redis nodes",
        NODES,
        "bool(ids & self._ids) if ids",
        "True if ids",
        (on_redis(f"{TAKEN}[True-default-lost]"),),
        promises=("P46",),
    ),
    Mutant(
        "without CLUSTER SLOTS, any data at a learned address passes for the known Redis nodes",
        NODES,
        " and uuid == self._uuid",
        "",
        (on_redis(f"{TAKEN}[True-restricted-lost]"),),
        promises=("P46",),
    ),
    Mutant(
        "the Redis nodes that a process has learned are forgotten",
        NODES,
        "(*self._named, *self._learned)",
        "self._named",
        (
            on_redis(
                "nodes.py::test_without_cluster_slots_a_process_returns_to_the_node_that_it_was_redirected_to"
            ),
        ),
        promises=("P46",),
    ),
    Mutant(
        "renewals wait for an unresponsive one of the Redis nodes",
        NODES,
        "timeout=NEXT_NODE_S",
        "timeout=None",
        (
            on_redis(
                "nodes.py::test_a_process_and_its_guardian_continue_after_the_loss_of_the_only_node_in_the_url[stop]"
            ),
        ),
        promises=("P46",),
    ),
    Mutant(
        "a holder loses its connection while all Redis nodes are down",
        "engines/redis/pool.py",
        '"READONLY", ',
        '"READONLY", "CLUSTERDOWN", ',
        (on_redis("nodes.py::test_a_holder_keeps_its_connection_while_the_whole_cluster_is_down"),),
        promises=("P46",),
    ),
    Mutant(
        "a holder stays on a partitioned one of the Redis nodes",
        "engines/redis/pool.py",
        "await self._leave_if_partitioned(link)",
        "pass",
        (on_redis("nodes.py::test_a_holder_leaves_a_node_that_alone_reports_the_cluster_as_down"),),
        promises=("P46",),
    ),
    Mutant(
        "old peers: a token that is ahead of the clock is deleted with its group",
        f"{SCRIPTS}/prelude.py",
        "if pad(last) >= pad(now()) then",
        "if false then",
        (on_redis("storage.py::test_tokens_of_a_deleted_group_rise_after_the_clock_went_back"),),
    ),
)
