"""Faults in what `Client` adds to the blocking cluster."""

from tests.mutants.mutant import Mutant, suite

CLIENT = "tests/test_client.py"
RUN = "tests/leadership/blocking/test_run_async.py"
LIFESPANS = (
    "tests/contrib/test_lifespan_client.py::test_shutdown_finishes_the_running_job_and_starts_no_other"
)
DEAD = "tests/engines/test_client_timeouts.py::test_a_dead_holder_"
NODES = "tests/recipes/test_nodes_on_a_client.py"
WAYS = "tests/test_ways_to_connect.py"
LIMITS = "tests/leadership/campaign/test_client_timeouts.py"
RAISES = f"{DEAD}raises_retry_later_and_is_gone_at_that_time[postgresql]"


def mutant(name, file, text, instead, test):
    return Mutant(f"client: {name}", f"{file}.py", text, instead, (suite(test),))


CLIENTS = (
    mutant("its lease is short", "client", "ttl: Duration = 30.0", "ttl: Duration = 5.0", CLIENT),
    mutant(
        "connect has a short lease",
        "leadership/connect",
        "ttl: Duration = 30.0",
        "ttl: Duration = 5.0",
        WAYS,
    ),
    mutant("commands and integrations have a short lease", "durations", "Final = 30.0", "Final = 5.0", WAYS),
    mutant(
        "try_hold reports an outage as a taken lock",
        "recipes/lockable",
        "raise_on_outage: bool = True",
        "raise_on_outage: bool = False",
        "tests/recipes/test_try_hold.py",
    ),
    mutant(
        "its data systems outlive it",
        "leadership/blocking/connection",
        "second.close(within_s or DRAIN_S_MAX)",
        "pass",
        f"{NODES}::test_a_cache_node_serves_no_key_once_its_client_is_closed",
    ),
    mutant(
        "the end of an event loop interrupts the closing of a node's connection",
        "leadership/blocking/loop_connection",
        "if not self._cluster.done() and not",
        "if not",
        f"{NODES}::test_the_end_of_the_event_loop_gives_up_the_term",
    ),
    mutant(
        "a stored job is duplicated when its client's TTL changes",
        "contrib/apscheduler/job_ids",
        "opener.args[:1] if",
        "opener.args if",
        "tests/releases/test_pickles.py::test_stored_job_keeps_its_id_when_its_program_drops_the_ttl",
    ),
    mutant(
        "closing releases another task's lock",
        "leadership/blocking/blocking",
        " if each[1].task is task]",
        "]",
        CLIENT,
    ),
    mutant(
        "finished work runs again after a loss",
        "leadership/blocking/shared_campaign",
        "return self._hold.was_cancelled or was_told(self._term)",
        "return self._run.body_was_told",
        RUN,
    ),
    mutant(
        "on_stuck misses the application's loop",
        "leadership/hosts/body",
        "self.host or (self.cancellation, loop_thread)",
        "(self.cancellation, loop_thread)",
        RUN,
    ),
    mutant(
        "a shutdown cancels a job",
        "contrib/lifespan_task",
        "self._has_work_left() and",
        "False and",
        LIFESPANS,
    ),
    mutant(
        "a skip without a timeout loses its run",
        "recipes/lockable",
        "outlasts_dead=True",
        "outlasts_dead=False",
        RAISES,
    ),
    mutant(
        "a skip yields to a waiter that gives up",
        "leadership/campaign/timed_wait",
        " or contest.context.dead_holders.expires_in(contest.groups) is None:",
        " or True:",
        RAISES,
    ),
    mutant(
        "a timeout is extended without a bound",
        "leadership/campaign/timed_wait",
        "if self._status.now_s() >= self._latest_s:",
        "if False:",
        LIMITS,
    ),
    mutant(
        "a dead holder is only reported after the time for an outage",
        "leadership/campaign/timed_wait",
        "self._obstacle.retry_after > SOON_S",
        "False",
        LIMITS,
    ),
    mutant(
        "a dead holder in one slot hides the free ones",
        "leadership/campaign/timed_wait",
        " and self._dead_wait.is_waiting:",
        ":",
        "tests/recipes/test_semaphore_free_slots.py::test_an_obstacle_in_the_familiar_slot_does_not_delay_a_caller",
    ),
    mutant(
        "a dead holder is not watched",
        "leadership/state/dead_holders",
        "self.saw(group, await self._read(group))",
        "pass",
        f"{DEAD}expires_without_a_second_call[mysql]",
    ),
    mutant(
        "a membership's lease is the limit for outages",
        "recipes/membership",
        "ttl=self._context.lease_ttl",
        "ttl=self._context.outage_s",
        "tests/test_client_ttl.py",
    ),
    mutant(
        "the lease of running jobs is the limit for outages",
        "contrib/running_jobs",
        "context.lease_ttl",
        "context.outage_s",
        "tests/test_client_ttl.py",
    ),
    mutant(
        "the lease of running jobs ignores the scheduler's TTL",
        "contrib/job_leader",
        "running, self._ttl_s)",
        "running, None)",
        "tests/test_client_ttl.py",
    ),
)
