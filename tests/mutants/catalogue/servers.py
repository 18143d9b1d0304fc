"""Mutants with which a plain URL gives two holders: on two primaries, a Redis that evicts, or a server that lost data."""

from typing import Final

from tests.mutants.mutant import Mutant, suite

PRELUDE: Final = "engines/redis/scripts/prelude.py"
RESTORES: Final = "engines/records/restores.py"
ON_POSTGRES: Final = "tests/engines/postgres/test_two_primaries.py::test_"
ON_MYSQL: Final = "tests/engines/mysql/test_two_primaries.py::test_"
EVICTION: Final = "tests/engines/redis/test_eviction.py::test_"
SNAPSHOT: Final = "tests/engines/redis/test_snapshots.py::test_"
RECOVERY: Final = "tests/engines/records/test_recovery.py::test_"
FENCE: Final = "tests/fencing/test_redis.py::test_"
COMPARES_AGAIN: Final = "a_client_compares_again_when_it_may_have_missed_a_promotion"
NEWCOMER_WAITS: Final = "a_newcomer_waits_as_soon_as_another_client_has_noticed_a_loss"

SERVERS: Final[tuple[Mutant, ...]] = (
    Mutant(
        "plain URL: PostgreSQL leads beside a second primary",
        "engines/postgres/comparison.py",
        "refuse_separate(comparison.findings(signs, FIX))",
        "pass",
        (suite(ON_POSTGRES + COMPARES_AGAIN),),
    ),
    Mutant(
        "plain URL: the hosts are not compared again after a failure",
        "engines/single_writer.py",
        "        self._checked = None\n",
        "",
        (suite(ON_POSTGRES + COMPARES_AGAIN),),
    ),
    Mutant(
        "plain URL: MySQL leads beside a second primary",
        "engines/mysql/pool.py",
        "await self._check_single_writer(connection)",
        "pass",
        (suite(ON_MYSQL + COMPARES_AGAIN),),
    ),
    Mutant(
        "plain URL: a promoted MySQL only counts once it has taken over",
        "engines/mysql/comparison.py",
        "if meta.uuid and not store.follows_promotions:",
        "if meta.uuid:",
        (suite(ON_MYSQL + "an_old_primary_that_boots_again_gets_no_leader"),),
    ),
    Mutant(
        "plain URL: an evicted session counts as expired",
        PRELUDE,
        " or undo_eviction('s:' .. string.sub(entry, 21))",
        "",
        (suite(EVICTION + "a_holder_keeps_its_lock_while_the_server_stays_full"),),
    ),
    Mutant(
        "plain URL: a sweep forgets an evicted session",
        "engines/redis/scripts/members.py",
        " and time_left(name, time) <= 0",
        "",
        (suite(EVICTION + "a_sweep_keeps_a_session_that_was_evicted_alone"),),
    ),
    Mutant(
        "plain URL: the engine accepts a Redis that evicts any key",
        "engines/redis/scripts/sessions.py",
        "if policy then return answer('evicts', policy) end",
        "",
        (suite(EVICTION + "a_server_that_can_evict_any_key_needs_accept_advisory"),),
    ),
    Mutant(
        "plain URL: the fence accepts a Redis that evicts any key",
        "fencing/redis.py",
        "if policy then return",
        "if false then return",
        (suite(FENCE + "a_server_that_can_evict_the_fence_is_rejected"),),
    ),
    Mutant(
        "plain URL: the Redis fence returns a script's error as its result",
        "fencing/redis.py",
        "_result(reply), Exception)",
        "_result(reply), KeyError)",
        (suite(FENCE + "an_error_that_a_script_returns_raises"),),
    ),
    Mutant(
        "plain URL: a term starts immediately on a Redis snapshot",
        PRELUDE,
        "    notice_snapshot(lasts)\nend",
        "end",
        (suite(SNAPSHOT + "a_newcomer_waits_for_a_holder_that_the_snapshot_lacks"),),
    ),
    Mutant(
        "plain URL: a Redis client keeps its wait to itself",
        "engines/redis/engine.py",
        "recovery.left_ms(counted)) > 0",
        "recovery.left_ms(counted)) < 0",
        (suite(SNAPSHOT + NEWCOMER_WAITS),),
    ),
    Mutant(
        "plain URL: a newcomer to an emptied table ignores the stored wait",
        RESTORES,
        "if losses := await self._read_losses():",
        "if losses := []:",
        (suite(RECOVERY + NEWCOMER_WAITS),),
    ),
    Mutant(
        "plain URL: a client keeps its wait after a restored table to itself",
        RESTORES,
        "elif view.is_owner and not self._waits_for_loss(view.meta):",
        "elif False:",
        (suite(RECOVERY + NEWCOMER_WAITS),),
    ),
    Mutant(
        "plain URL: a new epoch shortens another client's wait",
        RESTORES,
        "lost_ns, stored_ns)",
        "lost_ns)",
        (suite(RECOVERY + "a_client_that_knew_only_short_leases_does_not_shorten_the_wait"),),
    ),
)
