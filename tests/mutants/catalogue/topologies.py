"""Faults that show that the scenarios on real servers, and their checks, can fail.

Several mechanisms often prevent the same failure, so some of these remove more than the mutants of the unit tests.
"""

from tests.mutants.mutant import Mutant, Scenario

TWO_LEADERS = "was still leading"
SECOND_HOLDER = r"(backup|export): \w+ began at \S+ while"
ENTERED_AFTER_RESTART = "the waiter entered while the block was running"
ENTERED_AFTER_OUTAGE = "a waiter entered while the block was running"
NO_WORK = "the candidates did no work"
TOKENS_FELL = "tokens did not rise"


def mutant(case, name, file, text, instead, failure):
    return Mutant(f"scenario {case}: {name}", f"{file}.py", text, instead, (Scenario(case, failure),))


TOPOLOGIES = (
    # Another server becomes the primary.
    mutant(
        "postgresql-single-retirement",
        "a retired server's read-only default is overridden",
        "engines/postgres/connection",
        " and not self.retired else",
        " else",
        f"{TWO_LEADERS}|old still leads in its first term",
    ),
    mutant(
        "postgresql-one-of-two-takeover",
        "a spare standby is overlooked",
        "engines/postgres/standbys",
        "0 < matching <= needed",
        "0 < matching",
        TWO_LEADERS,
    ),
    mutant(
        "postgresql-asynchronous-lost-write",
        "no wait begins after a promotion",
        "engines/postgres/standbys",
        "self._begin_wait(found)",
        "pass",
        TWO_LEADERS,
    ),
    mutant(
        "redis-one-name-lost-write",
        "no script waits after a failover",
        "engines/redis/scripts/prelude",
        "return left > 0 and left",
        "return false",
        TWO_LEADERS,
    ),
    mutant(
        "redis-one-name-lost-write-late-client",
        "a promoted replica is not recognised",
        "engines/redis/scripts/prelude",
        "replid = at and string.match(",
        "replid = false and string.match(",
        TWO_LEADERS,
    ),
    mutant(
        "redis-one-name-lost-renewals",
        "a failover neither revives sessions nor begins a wait",
        "engines/redis/scripts/prelude",
        "redis.pcall('INFO', 'replication')",
        "''",
        TWO_LEADERS,
    ),
    mutant(
        "postgresql-maintained-switchover",
        "a running block's session is given up after a promotion",
        "leadership/core/keepalive",
        "(Reason.ENGINE_RESET, Reason.REFUSED)",
        "(Reason.REFUSED,)",
        SECOND_HOLDER,
    ),
    mutant(
        "postgresql-patroni-synchronous-standby-stopped",
        "a new process insists on a synchronous standby",
        "engines/postgres/standbys",
        "        if self.decides_guarantees:\n",
        "        if not (to_lead or found.setting):\n"
        "            raise NotAllowed(NO_STANDBY)\n"
        "        if self.decides_guarantees:\n",
        "`run` did no work: .*synchronous_standby_names",
    ),
    # The network fails.
    mutant(
        "etcd-one-address-balancer-forget-all",
        "idle connections are reused after a timeout",
        "net/pool",
        '"""Close the idle connections."""\n        while self._idle:',
        "while self.closed and self._idle:",
        "the leader lost its term",
    ),
    mutant(
        "kubernetes-balancer-forget-all",
        "a renewal waits on a forgotten connection for a whole TTL",
        "leadership/core/keepalive",
        "ResponseTimeout(self._attempt_ns(sent_ns) / NS_PER_S)",
        "ResponseTimeout(self.session.ttl)",
        "the leader lost its term",
    ),
    mutant(
        "postgresql-single-slow-responses",
        "a long lease has a short one's timeout",
        "engines/postgres/engine",
        "renews_independently = True",
        "renews_independently = False",
        "backup: old lost the lock",
    ),
    mutant(
        "mysql-mariadb-pair-link-failure",
        "a server that still replicates takes over",
        "engines/mysql/store",
        'return any(value != b"0" for _, value in status)',
        "return False",
        rf"(?s){SECOND_HOLDER}.*replication has stopped",
    ),
    # The server restarts.
    mutant(
        "redis-plain-restart",
        "no session is revived",
        "engines/redis/scripts/prelude",
        "run = at and not ARGV.importing",
        "run = false and not ARGV.importing",
        ENTERED_AFTER_RESTART,
    ),
    mutant(
        "mysql-plain-restart",
        "the count continues from before the restart",
        "engines/expiry",
        "seen.since_ns = now_ns\n            seen.ends_ns = now_ns + seen.lasts_ns",
        "seen.ends_ns = seen.since_ns + seen.lasts_ns",
        ENTERED_AFTER_RESTART,
    ),
    mutant(
        "postgresql-crash-recovery-restart",
        "no outage restarts the count",
        "engines/expiry",
        "OUTAGES_MAX: Final = 3",
        "OUTAGES_MAX: Final = 0",
        ENTERED_AFTER_RESTART,
    ),
    mutant(
        "kubernetes-store-restart",
        "the downtime counts against the holder",
        "engines/expiry",
        "return self.outages < OUTAGES_MAX and not self.is_abandoned",
        "return False",
        # The waiter can reconnect too late to enter. The application's locks then show the fault.
        f"{ENTERED_AFTER_RESTART}|{SECOND_HOLDER}",
    ),
    mutant(
        "postgresql-plain-restart",
        "a stop is cancelled once the lease is gone",
        "leadership/campaign/stop_timer",
        "        while True:\n",
        "        stop.cancel()\n        while True:\n",
        "the stop that old began at .* did not finish",
    ),
    # The server rejects or delays writes.
    mutant(
        "redis-plain-writes-rejected",
        "no session is revived",
        "engines/redis/outages",
        "if self._outage is None:",
        "if True:",
        ENTERED_AFTER_OUTAGE,
    ),
    mutant(
        "redis-plain-writes-hang",
        "only rejections count as an outage",
        "engines/redis/outages",
        " and self._outage is not None:\n            began_ns = self._outage.began_ns",
        ":\n            return",
        ENTERED_AFTER_OUTAGE,
    ),
    mutant(
        "redis-permissions-writes-rejected",
        "a denial is no outage",
        "engines/redis/outages",
        "self._failed(None)\n\n    async def run(",
        "pass\n\n    async def run(",
        ENTERED_AFTER_OUTAGE,
    ),
    mutant(
        "kubernetes-store-writes-rejected",
        "a read ends the outage",
        "engines/kubernetes/client",
        "observed.sightings.write_failed(observed.now_ns())\n            raise\n        except NotAllowed:",
        "raise\n        except NotAllowed:",
        ENTERED_AFTER_OUTAGE,
    ),
    mutant(
        "local-plain-writes-hang",
        "no session is extended",
        "engines/local/outages",
        "WHERE NOT dead",
        "WHERE 0",
        ENTERED_AFTER_OUTAGE,
    ),
    # Every caller is short-lived.
    mutant(
        "mysql-plain-time-limit",
        "a caller doesn't continue an earlier one's count",
        "engines/overdue",
        "sightings.continue_from_mark(key, silence, now, now_ns)",
        "pass",
        "no caller with a time limit got the lock",
    ),
    mutant(
        "postgresql-plain-sleeping",
        "a first mark never counts",
        "engines/expiry",
        "return self.first_mark\n        return self.mark",
        "pass\n        return self.mark",
        "no short-lived caller got the lock",
    ),
    # MySQL is replaced, or loses data.
    mutant(
        "mysql-maintained-new-identity",
        "a server at the owner's address never takes over",
        "engines/records/restores",
        "self.raw.follows_promotions or self._has_replaced(view)",
        "self.raw.follows_promotions",
        NO_WORK,
    ),
    mutant(
        "mysql-maintained-switchover-cron",
        "a new process ignores the owner's recorded addresses",
        "engines/records/restores",
        "return view.address in meta.addresses",
        "return False",
        "(?s)`run` did no work.*has a replica or a copy",
    ),
    mutant(
        "mysql-maintained-emptied",
        "a client never recovers from a loss",
        "engines/records/restores",
        "and (self._intact.server, view.address) in self._reached",
        "and False",
        NO_WORK,
    ),
    mutant(
        "mysql-maintained-dropped",
        "a dropped table is not created again",
        "engines/mysql/store",
        "if not await self._create_again():",
        "if True:",
        NO_WORK,
    ),
    mutant(
        "mysql-maintained-emptied-cron",
        "a new table's tokens ignore the clock",
        "engines/records/restores",
        "return min(max(0, self.host.wall_ms() - ORIGIN_MS), DAYS_MAX * DAY_MS)",
        "return 0",
        TOKENS_FELL,
    ),
    mutant(
        "mysql-maintained-relaxed-crash-cron",
        "the floor ignores the clock although commits can be lost",
        "engines/records/restores",
        "if meta.epoch and not self.raw.guarantees.linearizable:",
        "if False:",
        TOKENS_FELL,
    ),
)
