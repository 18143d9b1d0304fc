"""Sessions get one more lease after an outage of writes. The database is real, and the clock is moved."""

import secrets
from contextlib import ExitStack, closing, contextmanager

import pytest

from incumbent.engines.local.boot import Boot
from incumbent.engines.local.holder import HolderProcess
from incumbent.engines.local.reference import LocalReference
from incumbent.engines.local.reopening_store import ReopeningStore
from incumbent.engines.local.store import NS
from incumbent.errors import EngineUnavailable, SessionGone
from tests.engines.topologies.local import LocalDirectory, on_a_small_disk

TTL_S = 30
DELAY_S = 1
LEASE_S = TTL_S + DELAY_S
OUTAGE_S = 40
HOUR_S = 3600


class Host(ExitStack):
    def __init__(self, directory):
        super().__init__()
        self.directory = directory
        self.now_s = HOUR_S

    def connect(self, offset_s=0):
        store = ReopeningStore(
            self.directory.path,
            now_ns=lambda: (self.now_s + offset_s) * NS,
            boot=Boot("boot", f"time:[{offset_s}]", offset_s * NS),
            holder=HolderProcess.this_process(),
            busy_timeout_s=0,
        )
        return self.enter_context(closing(store))

    def outage(self, seconds, write):
        """`write` fails at its end."""
        self.now_s += seconds
        with self.directory.delaying_writes(), pytest.raises(EngineUnavailable, match="locked"):
            write()

    def members(self):
        """As a new connection reads them."""
        with closing(self.connect()) as store:
            return members(store)


class Worker:
    """A connection with a session and a member."""

    def __init__(self, host, name, ttl_s=TTL_S):
        self._host = host
        self.store = host.connect()
        session = self.store.run(lambda store: store.open_session(ttl_s, secrets.token_hex(16), DELAY_S))
        self.reference = LocalReference.from_bytes(session.ref)
        self.store.run(lambda store: store.join(self.reference.secret, "g", name.encode()))
        self.connection = self.store._connection
        self.renew()

    def renew(self):
        self.store.run(lambda store: store.renew(self.reference.secret))

    def write(self):
        self.store.run(lambda store: store.write_cells("g", [], None))

    @contextmanager
    def before(self, statement, action):
        """Call `action` once, before a statement that begins like this."""
        pending = [action]

        def trace(sql):
            if pending and sql.lstrip().startswith(statement):
                pending.pop()()

        self.connection.set_trace_callback(trace)
        yield
        assert not pending

    def stalling(self, statement, seconds):
        def pass_time():
            self._host.now_s += seconds

        return self.before(statement, pass_time)


def members(store):
    return [entry.value.decode() for entry in store.run(lambda opened: opened.roster("g")).members]


@pytest.fixture
def host(tmp_path):
    with Host(LocalDirectory(tmp_path)) as host:
        yield host


@pytest.fixture
def holder(host):
    return Worker(host, "holder")


@pytest.fixture
def waiter(host, holder):
    """Its session outlasts every test."""
    return Worker(host, "waiter", HOUR_S)


def check_holder_has_one_lease(host):
    host.now_s += LEASE_S - 1
    assert "holder" in host.members()
    host.now_s += 1
    assert "holder" not in host.members()


@pytest.mark.parametrize("outage_s", [LEASE_S - 1, OUTAGE_S])
@pytest.mark.parametrize("first_write", [Worker.renew, Worker.write])
def test_a_holder_gets_one_lease_after_a_waiters_write_failed(host, waiter, first_write, outage_s):
    host.outage(outage_s, waiter.renew)
    first_write(waiter)
    check_holder_has_one_lease(host)


@pytest.mark.parametrize("statement", ["BEGIN IMMEDIATE", "UPDATE meta", "COMMIT"])
def test_a_holder_gets_one_lease_after_a_transaction_stalled(host, waiter, statement):
    with waiter.stalling(statement, OUTAGE_S):
        waiter.write()
    waiter.write()
    check_holder_has_one_lease(host)


def test_a_holder_gets_one_lease_if_a_renewal_waited_only_for_the_end_of_an_outage(host, waiter):
    host.now_s += OUTAGE_S
    with waiter.stalling("UPDATE session", 1):
        waiter.renew()
    check_holder_has_one_lease(host)


def test_a_holder_gets_one_lease_from_a_process_that_failed_to_connect(host, holder):
    host.outage(OUTAGE_S, host.members)
    assert host.members() == ["holder"]
    check_holder_has_one_lease(host)


def test_an_ender_that_noticed_an_outage_ends_only_its_own_session(host, holder):
    dead = Worker(host, "dead")
    ender = host.connect()

    def end():
        ender.run(lambda store: store.end_session(dead.reference))

    host.outage(OUTAGE_S, end)
    end()
    assert host.members() == ["holder"]


@pytest.mark.slow
@pytest.mark.linux
def test_a_holder_gets_one_lease_after_a_full_disk_accepted_an_empty_transaction(tmp_path):
    with on_a_small_disk(tmp_path) as directory, Host(directory) as host:
        Worker(host, "holder")
        waiter = Worker(host, "waiter")
        with directory.rejecting_writes():
            host.now_s += TTL_S
            assert waiter.store.run(lambda store: store.prune_group("unused", {}))
            with pytest.raises(EngineUnavailable, match="disk is full"):
                waiter.renew()
        waiter.write()
        check_holder_has_one_lease(host)


def test_a_holder_that_renews_between_outages_survives_each(host, holder):
    for _ in range(3):
        host.outage(OUTAGE_S, holder.renew)
        holder.renew()
        host.now_s += 1
        holder.renew()
    check_holder_has_one_lease(host)


def test_a_late_renewal_succeeds_if_a_waiter_extends_the_session_meanwhile(host, holder, waiter):
    host.outage(OUTAGE_S, holder.renew)
    with holder.before("SELECT secret", waiter.write):
        holder.renew()
    check_holder_has_one_lease(host)


def test_a_holder_that_was_paused_with_the_write_lock_keeps_its_session(host, holder):
    with holder.stalling("COMMIT", OUTAGE_S):
        holder.write()
    holder.renew()
    check_holder_has_one_lease(host)


def test_a_holder_that_was_paused_between_writes_loses_its_session(host, holder):
    host.now_s += OUTAGE_S
    with pytest.raises(SessionGone):
        holder.renew()


def test_a_holder_that_was_proven_dead_gets_no_lease(host, holder, monkeypatch):
    monkeypatch.setattr(HolderProcess, "is_dead", lambda *_: True)
    assert host.members() == ["holder"]
    host.outage(OUTAGE_S, host.members)
    assert host.members() == []


def test_a_holder_that_died_during_an_outage_gets_only_its_release_delay(host, holder, monkeypatch):
    host.outage(OUTAGE_S, host.members)
    monkeypatch.setattr(HolderProcess, "is_dead", lambda *_: True)
    assert host.members() == ["holder"]
    host.now_s += DELAY_S
    assert host.members() == []


def test_a_holder_on_another_clock_cannot_renew_after_an_outage(host, holder):
    other = host.connect(offset_s=HOUR_S)
    host.outage(OUTAGE_S, lambda: members(other))
    members(other)
    with pytest.raises(SessionGone):
        holder.renew()


def test_a_dead_holder_expires_on_time_if_a_waiter_renews_between_short_failures(host, waiter):
    for _ in range(LEASE_S):
        host.outage(1, waiter.renew)
        waiter.renew()
    assert members(waiter.store) == ["waiter"]


def test_a_dead_holder_expires_on_time_if_an_outage_ended_early_in_its_lease(host, holder):
    host.outage(1, host.members)
    host.now_s += LEASE_S - 1
    assert host.members() == []


def test_a_dead_holder_expires_within_two_leases_if_each_new_caller_fails_once(host, holder):
    host.outage(LEASE_S, host.members)
    assert host.members() == ["holder"]
    host.outage(LEASE_S, host.members)
    assert host.members() == []


def test_the_record_of_an_ended_session_is_deleted_after_the_next_outage(host, waiter):
    for _ in range(3):
        Worker(host, "holder")
        host.outage(OUTAGE_S, waiter.renew)
        waiter.renew()
        check_holder_has_one_lease(host)
    assert waiter.connection.execute("SELECT count(*) FROM grace").fetchone() == (1,)


def test_a_slow_renewal_opens_no_transaction_if_no_session_is_affected(host, holder):
    """A process that is short of the GIL would hold the write lock for long."""
    statements = []

    def run_slowly(sql):
        statements.append(sql)
        host.now_s += 1

    holder.connection.set_trace_callback(run_slowly)
    holder.renew()
    assert any("grace" in sql for sql in statements)
    assert "BEGIN IMMEDIATE" not in statements


def test_writes_run_no_extra_query_once_a_renewal_has_ended_the_outage(host, holder):
    host.outage(OUTAGE_S, holder.renew)
    holder.renew()
    statements = []
    holder.connection.set_trace_callback(statements.append)
    holder.renew()
    holder.write()
    assert "COMMIT" in statements
    assert not any("grace" in sql for sql in statements)
