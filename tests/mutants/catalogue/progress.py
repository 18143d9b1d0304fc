"""Faults that keep elections safe but stop the work, and faults in the handling of dead holders."""

from tests.mutants.mutant import WHOLE, Mutant, suite

CLIENTS = "tests/engines/test_short_lived_clients.py::"
DEAD_ON_POSTGRES = suite(CLIENTS + "test_a_dead_holder_is_recognised[postgresql-None]")
WRONG_CLOCK = CLIENTS + "test_a_wrong_timestamp_never_ends_a_session"

OF_FREE_LOCK = "tests/recipes/test_free_lock.py"

OF_FLEETS = "tests/engines/test_fleets.py::"
OF_UNUSED = suite("tests/leadership/core/test_unused_sessions.py")

PROGRESS = (
    Mutant(
        "fleet: a distant candidate leads on the queue that it saw when it joined",
        "leadership/campaign/election_wait.py",
        "        self.policy.forget_queue()\n",
        "",
        (suite("tests/leadership/campaign/test_distant.py"),),
    ),
    Mutant(
        "fleet: a candidate on etcd doesn't notice that it is second",
        "engines/transactions/members.py",
        "*ahead[-2:]",
        "*ahead[-1:]",
        (suite(OF_FLEETS + "test_a_named_successor_at_the_back_warms_up_and_takes_over[etcd]"),),
    ),
    Mutant(
        "fleet: every change wakes the whole queue",
        "leadership/campaign/election_wait.py",
        "self.only_as_first or state.is_near(answer.behind, attentive)",
        "True",
        (suite(OF_FLEETS + "test_a_new_candidate_wakes_only_the_front_of_a_long_queue[redis]"),),
    ),
    Mutant(
        "fleet: a session ends as unused although it has a member",
        "leadership/core/keepalive.py",
        "0.0 if self._observers else ",
        "",
        (OF_UNUSED,),
    ),
    Mutant(
        "fleet: a renewal waits behind all calls on a shared connection",
        "net/shared_connections.py",
        "        if self._waiting[True] and not urgent:\n            return None\n",
        "",
        (suite("tests/net/test_shared_connections.py"),),
    ),
    Mutant(
        "fleet: a call borrows the connection for renewals during a stall",
        "net/shared_connections.py",
        " and (urgent or self._renewed_s >= self._silent_since_s)",
        "",
        (suite("tests/net/test_shared_connections.py"),),
    ),
    Mutant(
        "fleet: a renewal waits behind a call that meets a locked row",
        "engines/postgres/pool.py",
        "if self._connections.is_reserved(link) and not self._urgent:",
        "if False:",
        (
            suite(
                "tests/engines/test_connection_limits.py::test_a_holder_with_one_connection_keeps_its_lock_while_another_call_meets_a_locked_row[on_postgresql]"
            ),
        ),
    ),
    Mutant(
        "fleet: any member of etcd confirms a distant place",
        "engines/transactions/distant.py",
        ", then=(Range(self._incarnation_key),)",
        "",
        (suite("tests/engines/etcd/test_fleets.py"),),
    ),
    Mutant(
        "fleet: a cancelled call closes the only connection to PostgreSQL",
        "engines/postgres/pool.py",
        "if self._urgent or not (self._connections.is_reserved(link) or self._connections.is_only_one()):",
        "if True:",
        (
            suite(
                "tests/engines/test_connection_limits.py::test_a_holder_with_one_connection_keeps_its_lock_through_a_burst[postgresql]"
            ),
        ),
    ),
    Mutant(
        "progress: a process leads but does nothing for 10 s",
        "leadership/campaign/campaign.py",
        "        return self._active.term\n",
        "        await asyncio.sleep(10)\n        return self._active.term\n",
        (WHOLE,),
        promises=("P80",),
    ),
    Mutant(
        "progress: a cron job gives up behind a dead holder",
        "leadership/campaign/election_wait.py",
        "            self._allow_for_expiry(ahead)\n",
        "            if self.policy.gives_up:\n                raise BehindAnother\n            self._allow_for_expiry(ahead)\n",
        (DEAD_ON_POSTGRES,),
        promises=("P80",),
    ),
    Mutant(
        "free lock: a try gives up behind members that are giving up",
        "leadership/campaign/giving_up.py",
        " and not _gives_up(member, control)",
        "",
        (
            suite(
                f"{OF_FREE_LOCK}::test_a_member_that_never_finishes_giving_up_delays_a_try_for_a_third_of_the_ttl"
            ),
        ),
    ),
    Mutant(
        "free lock: a try gives up behind a drained candidate",
        "leadership/campaign/election_wait.py",
        "is_taken(ahead, state.control)",
        "is_taken(ahead)",
        (suite(f"{OF_FREE_LOCK}::test_a_try_does_not_give_up_behind_a_candidate_that_may_not_lead"),),
    ),
    Mutant(
        "free lock: a holder keeps the flag with which it was about to give up",
        "leadership/campaign/election_wait.py",
        "await self._set_gives_up(gives_up=not self.policy.gives_up)",
        "await self._set_gives_up(gives_up=True)",
        (suite(f"{OF_FREE_LOCK}::test_a_holder_that_was_about_to_give_up_delays_nobody"),),
    ),
    Mutant(
        "free lock: a try far back watches only the member in front",
        "leadership/campaign/election_wait.py",
        "self.only_as_first or state.is_near(",
        "state.is_near(",
        (suite(f"{OF_FREE_LOCK}::test_a_try_far_back_learns_immediately_what_those_in_front_do"),),
    ),
    Mutant(
        "free lock: a slot counts as taken by a member that is giving up",
        "recipes/slot_search.py",
        "not is_taken(roster.members)",
        "all_expire_in(roster.members) is not None",
        (suite(f"{OF_FREE_LOCK}::test_a_slot_with_only_a_member_that_gives_up_is_not_taken"),),
    ),
    Mutant(
        "free lock: an old response turns away a later task",
        "leadership/campaign/election_wait.py",
        "queue_lock.turn_away(askers)",
        "queue_lock.turn_away(queue_lock.askers)",
        (suite(f"{OF_FREE_LOCK}::test_a_response_from_before_the_release_turns_no_later_task_away"),),
    ),
    Mutant(
        "progress: a timeout is not extended for a dead holder",
        "leadership/campaign/wait_limit.py",
        "        limit.extend(expires_in)",
        "        limit.extend(None)",
        (suite("tests/run/test_able_to_work.py::test_short_wait_outlasts_a_dead_holder_on_postgresql"),),
        promises=("P80",),
    ),
    Mutant(
        "progress: PostgreSQL clients wait for live holders",
        "engines/postgres/queries.py",
        'recently_renewed=words[6] == "1"',
        "recently_renewed=False",
        (suite(CLIENTS + "test_a_live_holder_does_not_delay_anybody[postgresql]"),),
    ),
    Mutant(
        "progress: an old timestamp ends a PostgreSQL session",
        "engines/postgres/engine.py",
        "                members.append(replace(entry, expires_in=max(0, self._left_ns(session.id, now_ns)) / NS))",
        "                await self._call(queries.end_session(session.id))",
        (suite(WRONG_CLOCK + "[postgresql-2001]"),),
        promises=("P17",),
    ),
    Mutant(
        "progress: an old timestamp ends a Kubernetes session",
        "engines/kubernetes/observed.py",
        "        return is_ending(session) or ",
        "        return is_ending(session) or not recently_renewed(session) or ",
        (suite(WRONG_CLOCK + "[kubernetes-2001]"),),
        promises=("P17",),
    ),
)
