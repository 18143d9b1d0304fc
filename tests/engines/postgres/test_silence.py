"""How the PostgreSQL engine recognises a loss of data, and translates errors. These tests need no server."""

from dataclasses import replace

import psycopg
import pytest

from incumbent.engines.postgres.doctor import _judge
from incumbent.engines.postgres.history import GROUPS_MAX, PostgresHistory
from incumbent.engines.postgres.pool import PostgresHeader
from incumbent.engines.postgres.refusals import refused, translated
from incumbent.engines.postgres.settings import PostgresSettings
from incumbent.errors import (
    EngineError,
    EngineUnavailable,
    IncarnationChanged,
    IncumbentError,
    InvalidInput,
    NotAllowed,
    Overloaded,
)

HEAD = PostgresHeader("uuid", 0, 1, 1000, "monday")


@pytest.mark.parametrize(
    ("head", "says"),
    [
        (replace(HEAD, flushed=999), "went back"),
        (replace(HEAD, timeline=0), "went back"),
        (replace(HEAD, uuid="other", flushed=2000), "created again"),
    ],
)
def test_a_server_that_went_back_is_refused_until_the_incarnation_is_raised(
    head: PostgresHeader, says: str
) -> None:
    """P31: After a restore from an older backup no token is given out twice. P45: PostgreSQL: members lead in the order of
    their commits, and lost connections are noticed."""
    memory = PostgresHistory()
    memory.learn(HEAD)
    floor = memory.position
    memory.look(floor, head)  # in passing is enough
    memory.learn(head)
    ahead = replace(head, timeline=1, flushed=9000)  # it soon looks as if it had gone far enough
    for back in (head, ahead):
        with pytest.raises(IncarnationChanged, match=says):
            memory.check(floor, back)
    memory.learn(ahead)
    bumped = replace(head, incarnation=1)
    memory.check(memory.position, bumped)
    memory.learn(bumped)
    memory.check(memory.position, bumped)
    with pytest.raises(IncarnationChanged):
        memory.check(memory.position, replace(bumped, flushed=500))


def test_a_promotion_alone_is_no_reset() -> None:
    """P45: it may even have a shorter log. What it lacks of a group is noticed there, once."""
    memory = PostgresHistory()
    memory.learn(HEAD)
    memory.learn_group("g", 7)
    promoted = replace(HEAD, timeline=2, flushed=500)
    memory.check(memory.position, promoted)
    with pytest.raises(IncarnationChanged):
        memory.check_group("g", memory.changes("g"), 6)
    memory.check_group("g", memory.changes("g"), 6)
    memory.check_group("other", memory.changes("other"), 0)


def test_answers_may_come_in_any_order() -> None:
    memory = PostgresHistory()
    memory.learn(HEAD)
    floor = memory.position
    memory.learn(replace(HEAD, flushed=2000))
    memory.check(floor, replace(HEAD, flushed=1500))  # asked before, answered after
    memory.learn(replace(HEAD, flushed=1500))
    assert memory.position.rest == (1, 2000)


def test_only_so_many_groups_are_remembered() -> None:
    memory = PostgresHistory()
    for number in range(GROUPS_MAX + 1):
        memory.learn_group(f"g{number}", 1)
    assert (memory.changes("g0"), memory.changes("g1")) == (0, 1)


@pytest.mark.parametrize(
    ("raised", "means"),
    [
        (psycopg.errors.UndefinedTable, IncarnationChanged),
        (psycopg.errors.InvalidCatalogName, InvalidInput),
        (psycopg.errors.InsufficientPrivilege, NotAllowed),
        (psycopg.errors.ReadOnlySqlTransaction, EngineUnavailable),
        (psycopg.errors.DeadlockDetected, EngineUnavailable),
        (psycopg.errors.LockNotAvailable, EngineUnavailable),
        (psycopg.errors.ProgramLimitExceeded, EngineUnavailable),
        (psycopg.errors.IoError, EngineUnavailable),
        (psycopg.errors.InternalError_, EngineUnavailable),
        (psycopg.errors.DiskFull, Overloaded),
        (psycopg.errors.TooManyConnections, Overloaded),
        (psycopg.errors.AdminShutdown, EngineUnavailable),
        (psycopg.OperationalError, EngineUnavailable),
        (psycopg.errors.CheckViolation, EngineError),
        (psycopg.errors.SyntaxError, EngineError),
    ],
)
def test_errors_say_what_they_mean(raised: type[psycopg.Error], means: type[IncumbentError]) -> None:
    assert type(translated(raised("words"))) is means


@pytest.mark.parametrize(
    ("words", "means"),
    [
        ('invalid sslmode value: "requier"', InvalidInput),
        ("connection refused", EngineUnavailable),
        ("FATAL:  the database system is starting up", EngineUnavailable),
        ('FATAL:  LDAP authentication failed for user "app"', EngineUnavailable),  # its server may be down
        ('FATAL:  PAM authentication failed for user "app"', NotAllowed),  # an expired token on RDS
        ('FATAL:  password authentication failed for user "app"', NotAllowed),
        ('FATAL:  no pg_hba.conf entry for host "10.0.0.1", user "app"', NotAllowed),
        ('FATAL:  database "app" does not exist', InvalidInput),
    ],
)
def test_what_is_refused_at_the_door_for_good_is_told_apart(words: str, means: type[IncumbentError]) -> None:
    assert type(refused(psycopg.OperationalError(words))) is means


WELL = {
    "shown": "17.5", "version": 170005, "follows": False, "encoding": "UTF8", "durable": True, "names": "a", "age": 200_000_000,
    "senders": 1, "streaming": 1, "synchronous": 1, "hidden": 0, "connected": ["a"],
}  # fmt: skip


@pytest.mark.parametrize(
    ("ill", "found"),
    [
        ({}, []),
        ({"version": 170004}, ["postgresql-unsafe-start"]),
        ({"version": 130020}, ["postgresql-unsafe-start"]),
        ({"version": 180000}, []),
        ({"version": 120022}, ["postgresql-old"]),
        ({"age": 2_000_000_000}, ["postgresql-vacuum"]),
        ({"names": "FIRST 1 (a, b)"}, ["postgresql-spare-standby"]),
        ({"synchronous": 0}, ["postgresql-no-synchronous-standby"]),
        ({"synchronous": 0, "streaming": 0, "hidden": 1}, ["postgresql-hidden-standbys"]),
        (
            {"synchronous": 0, "streaming": 0, "hidden": 1, "names": ""},
            ["postgresql-hidden-standbys", "postgresql-no-synchronous-standby"],
        ),
    ],
)
def test_the_doctor_judges_a_server_whose_standby_may_be_promoted(
    ill: dict[str, object], found: list[str]
) -> None:
    settings = PostgresSettings.parse("postgresql://h/d?standby=synchronous")
    assert [finding.code for finding in _judge(settings, {**WELL, **ill}, pooled=False)] == found


@pytest.mark.parametrize(
    ("url", "says"),
    [
        ("postgresql://h/d?scema=x", "scema"),
        ("postgresql://h/d?schema=Robert'); DROP TABLE", "schema"),
        ("postgresql://h/d?schema=pg_catalog", "schema"),
        ("postgresql://h/d?wakeups=never", "wakeups"),
        ("postgresql://h/d?standby=maybe", "standby"),
        ("postgresql://h/d?timeout=0", "timeout"),
        ("postgresql://h/d?host=/run", "twice"),
    ],
)
def test_a_bad_url_is_refused(url: str, says: str) -> None:
    with pytest.raises(InvalidInput, match=says):
        PostgresSettings.parse(url)


def test_a_url_becomes_libpqs_parameters_and_its_password_is_not_shown() -> None:
    settings = PostgresSettings.parse("postgresql://u:s3cret@a,b:5433/d?sslmode=verify-full")
    assert settings.places == ({"host": "a", "port": "5432"}, {"host": "b", "port": "5433"})
    assert settings.parameters == {
        "sslmode": "verify-full", "user": "u", "password": "s3cret", "dbname": "d", "application_name": "incumbent",
        "keepalives_idle": "30", "keepalives_interval": "10", "keepalives_count": "3",
    }  # fmt: skip
    assert "s3cret" not in settings.shown + repr(settings)
