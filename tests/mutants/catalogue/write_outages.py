"""Faults in how engines allow for a server that serves reads, but rejects or delays writes."""

from tests.mutants.mutant import Mutant, suite

RULES = "tests/engines/test_expiry.py"
KUBERNETES = "tests/engines/kubernetes/test_outages.py"
POSTGRES = "tests/engines/postgres/test_outages.py"
RECORDS = "tests/engines/records/test_engine.py"
REDIS = "tests/engines/redis/test_outages.py"


def mutant(name, file, text, instead, test):
    return Mutant(f"write outage: {name}", f"engines/{file}.py", text, instead, (suite(test),))


WRITE_OUTAGES = (
    mutant("its end gives no time", "expiry", "if self._is_long_gap(seen, now_ns):", "if False:", RULES),
    mutant("failed reads use up the grace", "expiry", " and not self._is_in_write_outage(seen)", "", RULES),
    mutant(
        "reads hide a renewal that hangs", "expiry", "self._silent_since_ns = hung_since_ns", "pass", RULES
    ),
    mutant(
        "Kubernetes takes a full store for a working one",
        "kubernetes/client",
        "Overloaded, Unsupported) as error:",
        "Unsupported) as error:",
        KUBERNETES,
    ),
    mutant(
        "an update that a policy rejects is no failure",
        "kubernetes/client",
        "Overloaded, Unsupported) as error:",
        "Overloaded) as error:",
        KUBERNETES,
    ),
    mutant(
        "an idle client of MySQL keeps its counts",
        "records/engine",
        "self.store.sightings.write_failed(self.store.host.clock.now_ns())",
        "pass",
        RECORDS,
    ),
    mutant("a rejected login on Redis is no failure", "redis/outages", "self.denied()", "pass", REDIS),
    mutant(
        "a denied session on Redis is no failure", "redis/engine", "self._outages.denied()", "pass", REDIS
    ),
    mutant(
        "an admission policy ends the renewals",
        "kubernetes/client",
        "except Unsupported as error:",
        "except () as error:",
        KUBERNETES,
    ),
    *(
        mutant(
            f"Kubernetes ends {whose} without a probe",
            f"kubernetes/{file}",
            f"await ending.probe_if_expired(leases, self._observed, {lease})",
            lease,
            KUBERNETES,
        )
        for whose, file, lease in (
            ("a holder's session", "group_reader", "session"),
            ("its own session", "engine", "lease"),
            ("another library's term", "claims", "election"),
        )
    ),
    mutant(
        "a claim on PostgreSQL counts as a renewal",
        "postgres/engine",
        "if query.renews and reply.found[0] is not None:",
        "if is_write:",
        POSTGRES,
    ),
    mutant(
        "a cancelled renewal on PostgreSQL is no failure",
        "postgres/engine",
        "if query.renews:",
        "if False:",
        POSTGRES,
    ),
    mutant(
        "a revoked permission is never tried again", "expiry", "seen.is_abandoned = False", "pass", POSTGRES
    ),
    mutant(
        "Redis revives no expired session",
        "redis/outages",
        "restore_members(created)",
        "",
        REDIS,
    ),
    mutant(
        "Redis revives a dead session for ever",
        "redis/outages",
        "if revivals >= {OUTAGES_MAX}",
        "if false",
        REDIS,
    ),
    mutant(
        "a renewal on Redis doesn't reset the revivals",
        "redis/scripts/sessions",
        "    forget_revivals('s:' .. ARGV[2])\n",
        "",
        REDIS,
    ),
    mutant(
        "a waiter on Redis doesn't reset the revivals",
        "redis/scripts/members",
        "    forget_revivals('s:' .. string.sub(front, 21))\n",
        "",
        REDIS,
    ),
    mutant(
        "a revival on Redis doesn't reset the revivals",
        "redis/outages",
        "        forget_revivals(name)\n",
        "",
        REDIS,
    ),
    mutant("a read ends one on Redis", "redis/outages", "if continues:", "if False:", REDIS),
    mutant(
        "a cancelled renewal on Redis is no failure",
        "redis/outages",
        "if script is RENEW or script is HELLO:",
        "if False:",
        REDIS,
    ),
    mutant(
        "Redis extends a dead session again and again",
        "redis/outages",
        " or call('HGET', P .. name, 'revived')",
        "",
        REDIS,
    ),
    mutant(
        "every client of Redis revives the sessions",
        "redis/outages",
        " or is_recorded(time, began)",
        "",
        REDIS,
    ),
    mutant(
        "a rejection by Redis counts like a timeout",
        "redis/outages",
        "None if is_rejection else asked_ns",
        "asked_ns",
        REDIS,
    ),
    mutant(
        "a failed connection to Redis is forgotten",
        "redis/engine",
        "engine._outages.open_failed()",
        "pass",
        REDIS,
    ),
    mutant(
        "a rejected session on Kubernetes is no failure",
        "kubernetes/engine",
        "self._observed.sightings.write_failed(self._observed.now_ns())",
        "pass",
        KUBERNETES,
    ),
    mutant(
        "a join on Redis ends the holder's renewals",
        "redis/scripts/members",
        "call('HDEL', KEYS[1], 's:' .. session)\n        return 'session'",
        "return 'session'",
        REDIS,
    ),
)
