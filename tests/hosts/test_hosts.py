"""The same small application in every host: concurrent deposits from several processes, protected only by a lock."""

from contextlib import closing
from itertools import count

import psycopg
import pytest

from tests.hosts.checker import check, find_problems
from tests.hosts.hosts import CeleryHost, WebHost
from tests.servers.postgres import PRIMARY, USER, postgres
from tests.servers.redis import redis

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]
SYNC = ("/block", "/decorated")
ASYNC = ("/async/block", "/async/decorated")
TABLE = """
CREATE TABLE bank_account AS SELECT 1 AS id, 0 AS balance;
CREATE FUNCTION pause() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(0.02); RETURN NULL; END';
CREATE CONSTRAINT TRIGGER slow_commit AFTER UPDATE ON bank_account INITIALLY DEFERRED
    FOR EACH ROW EXECUTE FUNCTION pause()
"""
"""Commits are slow, so a lock that is released before its commit loses an update."""
numbers = count()


def cases(names, rows, *, in_ci=()):
    """Parametrize a test with rows by their id. Those that `in_ci` doesn't list are `long`."""
    assert set(in_ci) <= rows.keys()
    return pytest.mark.parametrize(
        names,
        [
            pytest.param(*row, id=key, marks=() if key in in_ci else pytest.mark.long)
            for key, row in rows.items()
        ],
    )


@pytest.fixture(scope="module")
def redis_server(tmp_path_factory):
    with redis(tmp_path_factory.mktemp("redis"), persistent=False) as server:
        yield server


@pytest.fixture(scope="module")
def postgres_server():
    with postgres(fsync="off") as server:
        yield server


@pytest.fixture
def url(redis_server):
    return f"{redis_server.url()}?namespace=host{next(numbers)}&accept=advisory"


@pytest.fixture
def database(postgres_server):
    return Database(postgres_server)


class Database:
    """A Django project's database, which is also its engine."""

    def __init__(self, server):
        name = f"bank{next(numbers)}"
        server.ask(f"CREATE DATABASE {name}")
        self.url = server.url(database=name)
        host, port = server.addresses[PRIMARY]
        self.variables = {"PGDATABASE": name, "PGUSER": USER, "PGHOST": host, "PGPORT": str(port)}
        with psycopg.connect(self.url) as connection:
            connection.execute(TABLE)

    def balance(self):
        with psycopg.connect(self.url) as connection:
            return connection.execute("SELECT balance FROM bank_account").fetchone()[0]


def assert_the_master_used_a_lock(host):
    assert int((host.directory / "migrated").read_text()) == host.processes[0].pid


PATCH_FIRST = ("--config", "python:patch_first")


@cases(
    ("worker", "options", "used"),
    {
        **{worker: (worker, (), "") for worker in ("sync", "gthread", "gevent")},
        **{f"{worker}-preload": (worker, ("--preload",), "") for worker in ("sync", "gthread", "gevent")},
        **{
            f"{worker}-preload-used": (worker, ("--preload",), "1")
            for worker in ("sync", "gthread", "gevent")
        },
        "gevent-patched-preload": ("gevent", ("--preload", *PATCH_FIRST), ""),
        "gevent-patched-preload-used": ("gevent", ("--preload", *PATCH_FIRST), "1"),
    },
    in_ci=("gthread-preload-used", "gevent-preload"),
)
def test_gunicorn(tmp_path, url, worker, options, used):
    with closing(WebHost(tmp_path, url, LOCK_AT_IMPORT=used)) as host:
        host.gunicorn("wsgi_app:application", worker, *options)
        check(host, SYNC)
    if used:
        assert_the_master_used_a_lock(host)


@cases(
    ("options", "used"),
    {
        "lazy-apps": (("--lazy-apps",), ""),
        "fork": ((), ""),
        "fork-used": ((), "1"),
        "fork-hooks": (("--py-call-uwsgi-fork-hooks",), ""),
        "fork-hooks-used": (("--py-call-uwsgi-fork-hooks",), "1"),
    },
)
def test_uwsgi(tmp_path, url, options, used):
    with closing(WebHost(tmp_path, url, LOCK_AT_IMPORT=used)) as host:
        host.uwsgi("wsgi_app", "--threads", "4", *options)
        check(host, SYNC)
    if used:
        assert_the_master_used_a_lock(host)


@pytest.mark.long
def test_uwsgi_with_fork_hooks_lets_the_master_use_the_local_engine(tmp_path):
    with closing(WebHost(tmp_path, f"local://{tmp_path}/locks", LOCK_AT_IMPORT="1")) as host:
        host.uwsgi("wsgi_app", "--threads", "4", "--py-call-uwsgi-fork-hooks")
        check(host, SYNC)
    assert_the_master_used_a_lock(host)


ASYNC_DEPENDENCIES = ("/async/dependency", "/async/dependency-of-sync-handler")


@cases(
    ("module", "requests", "interruptions"),
    {
        "sync-handlers": ("fastapi_app", SYNC, ()),
        "sync-dependency": ("fastapi_app", ("/dependency",), ()),
        "sync-stream": ("fastapi_app", ("/stream",), ()),
        "sync-stream-disconnect": ("fastapi_app", ("/stream",), ("/stream?endless=1",)),
        "async-handlers": ("fastapi_async_app", ASYNC, ()),
        "async-dependency": ("fastapi_async_app", ASYNC_DEPENDENCIES, ()),
        "async-stream": ("fastapi_async_app", ("/async/stream",), ()),
        "async-stream-disconnect": (
            "fastapi_async_app",
            ("/async/stream",),
            ("/async/stream?endless=1",) * 2,
        ),
        "dependency-of-stream-disconnect": (
            "fastapi_async_app",
            ("/async/dependency-of-stream",),
            ("/async/dependency-of-stream?endless=1",) * 2,
        ),
        "mixed": (
            "fastapi_async_app",
            (*SYNC, *ASYNC, "/dependency", *ASYNC_DEPENDENCIES, "/stream", "/async/stream"),
            (),
        ),
    },
    in_ci=("mixed",),
)
def test_fastapi(tmp_path, url, module, requests, interruptions):
    with closing(WebHost(tmp_path, url)) as host:
        host.uvicorn(f"{module}:app")
        check(host, requests, interruptions=interruptions)


def test_a_fastapi_dependency_outlives_the_thread_that_entered_it(tmp_path, url):
    with closing(WebHost(tmp_path, url, RETIRE_IDLE_THREADS="1")) as host:
        host.uvicorn("fastapi_app:app")
        check(host, ("/dependency",), interruptions=("/retired-thread",))


def start_django(host, module, server):
    if server == "asgi":
        host.uvicorn(f"{module}:asgi")
    else:
        host.gunicorn(f"{module}:wsgi", *server.split())


@cases(
    ("module", "server", "requests"),
    {
        "sync": ("django_app", "sync", SYNC),
        "gthread-preload": ("django_app", "gthread --preload", SYNC),
        "gevent": ("django_app", "gevent", SYNC),
        "gthread-async-views": ("django_async_app", "gthread", SYNC + ASYNC),
        "asgi-sync-views": ("django_app", "asgi", SYNC),
        "asgi-async-views": ("django_async_app", "asgi", ASYNC),
        "asgi-mixed": ("django_async_app", "asgi", SYNC + ASYNC),
    },
    in_ci=("gevent",),
)
def test_django(tmp_path, database, module, server, requests):
    with closing(WebHost(tmp_path, database.url, **database.variables)) as host:
        start_django(host, module, server)
        check(host, requests, balance=database.balance)


@cases(
    ("server",),
    {server.replace(" --", "-"): (server,) for server in ("sync", "gthread --preload", "gevent", "asgi")},
    in_ci=("gthread-preload",),
)
def test_django_with_atomic_requests(tmp_path, database, server):
    with closing(WebHost(tmp_path, database.url, ATOMIC_REQUESTS="1", **database.variables)) as host:
        start_django(host, "django_transaction_app", server)
        check(host, ("/until-commit", "/outside"), interruptions=("/rollback",) * 2, balance=database.balance)


@pytest.mark.long
def test_a_plain_lock_inside_atomic_requests_raises_instead_of_losing_updates(tmp_path, database):
    with closing(WebHost(tmp_path, database.url, ATOMIC_REQUESTS="1", **database.variables)) as host:
        start_django(host, "django_app", "gthread")
        assert host.send(["/decorated"]) == ["status 500 from /decorated"]
        assert database.balance() == 0
    assert "lock_until_commit()" in host.log


@cases(
    ("pool", "used"),
    {
        "prefork": ("prefork", ""),
        "prefork-used": ("prefork", "1"),
        "threads": ("threads", ""),
        "gevent": ("gevent", ""),
    },
    in_ci=("prefork",),
)
def test_celery(tmp_path, redis_server, url, pool, used):
    with closing(CeleryHost(tmp_path, url, redis_server.url(), LOCK_AT_IMPORT=used)) as host:
        host.workers(pool)
        check(host, ("block", "decorated"))
    if used:
        assert_the_master_used_a_lock(host)


@cases(("task",), {"overrun": ("overrun",), "churn": ("churn",)})
def test_celery_soft_time_limits_leave_no_lock_behind(tmp_path, redis_server, url, task):
    with closing(CeleryHost(tmp_path, url, redis_server.url())) as host:
        host.workers("prefork")
        check(host, ("block", "decorated"), interruptions=(task,) * 8)


@cases(
    ("path", "options", "kind"),
    {
        "no-lock": ("/unlocked", ("gthread",), "total"),
        "leaked-lock": ("/leak", ("gthread",), "locks"),
        "traceback": ("/log", ("gthread",), "log"),
        "crash": ("/crash", ("gthread",), "requests"),
        "no-exit": ("/prevent-exit", ("gthread",), "stop"),
        "one-process": ("/block", ("gthread", "--workers", "1"), "processes"),
        "replaced-workers": ("/block", ("sync", "--max-requests", "10"), "workers"),
    },
    in_ci=("no-lock",),
)
def test_the_checker_finds_each_kind_of_problem(tmp_path, url, path, options, kind):
    with closing(WebHost(tmp_path, url)) as host:
        host.gunicorn("faulty_app:application", *options)
        assert kind in find_problems(host, (path,), patience_s=2)
