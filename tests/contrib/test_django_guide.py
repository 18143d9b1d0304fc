"""The views in the Django guide run as pasted, on real servers and under Django's test runner."""

import http.client
import os
import re
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from textwrap import indent

import pytest

from tests.contrib.server import SRC, Server
from tests.examples import ROOT, programs, sections
from tests.servers.mysql import PASSWORD, mysql
from tests.servers.postgres import PRIMARY, USER, postgres
from tests.surroundings.programs import PACKAGES, installed

GUIDE = ROOT / "docs/frameworks/django.md"
REQUESTS = 24
FILES = {
    "bank/__init__.py": "",
    "bank/migrations/__init__.py": "",
    "bank/models.py": """
from django.db import models

class Account(models.Model):
    balance = models.IntegerField()
""",
    "bank/migrations/0001_initial.py": """
from django.db import migrations, models

class Migration(migrations.Migration):
    operations = [
        migrations.CreateModel("Account", [("id", models.AutoField(primary_key=True)), ("balance", models.IntegerField())]),
        migrations.RunSQL("insert into bank_account values (1, 0), (2, 10000)"),
    ]
""",
    "bank/migrations/0002_fence.py": """
from django.db import migrations
from incumbent.fencing.sql import Check

class Migration(migrations.Migration):
    dependencies = [("bank", "0001_initial")]
    operations = [migrations.RunSQL(Check("any").schema)]
""",
    "urls.py": """
import os
import time
from asgiref.sync import sync_to_async
from django.db import connection, transaction
from django.db.backends.signals import connection_created
from django.http import JsonResponse
from django.urls import path
from bank import fenced_views, plain_views, views
from bank.models import Account
from incumbent.contrib.django import client, lock_until_commit

LOCKS = [client.lock("account-1"), client.lock("account-2")]

def commit_slowly(connection, **_):
    commit = connection._commit
    connection._commit = lambda: (time.sleep(0.005), commit())

connection_created.connect(commit_slowly)

def unfenced(request):
    return views.deposit(request, 1)

@transaction.non_atomic_requests
async def asynchronous(request):
    return await sync_to_async(unfenced)(request)

def lost(request):
    response, term = fenced_views.deposit(request, 1), lock_until_commit("account-1", cluster=client)
    client.election(term.election).operations.evict(term.candidate, force=True)
    while term.is_valid:
        time.sleep(0.01)
    return response

def paused(request):
    response = lost(request)
    open("paused", "w").close()
    while os.path.exists("paused"):
        time.sleep(0.01)
    return response

def stale(request):
    with connection.cursor() as cursor:
        cursor.execute("update incumbent_fence set token = 9223372036854775807")
    return fenced_views.deposit(request, 1)

def state(request):
    balances = Account.objects.order_by("pk").values_list("balance", flat=True)
    return JsonResponse([*balances, *(lock.holder() is None for lock in LOCKS)], safe=False)

urlpatterns = [
    path("deposit/<int:pk>", fenced_views.deposit),
    path("interest/<int:pk>", plain_views.add_interest),
    *(path(view.__name__, view) for view in (unfenced, asynchronous, lost, paused, stale, state)),
]
""",
    "bank/tests.py": """
from django.test import TestCase, TransactionTestCase

class Deposits:
    def test_deposits(self):
        self.client.post("/deposit/1", {"amount": 2})
        self.client.post("/deposit/1", {"amount": 3})
        self.client.post("/interest/2")
        self.assertEqual(self.client.get("/state").json(), [5, 10100, True, True])

class Wrapped(Deposits, TestCase): pass
class Committed(Deposits, TransactionTestCase): pass
""",
}
WSGI = "gunicorn --bind 127.0.0.1:0 --workers 2 django.core.wsgi:get_wsgi_application()"
HOSTS = {
    "threads": f"{WSGI} --threads 4",
    "gevent": f"{WSGI} --worker-class gevent",
    "asgi": "uvicorn --port 0 --factory django.core.asgi:get_asgi_application",
}


@pytest.fixture(scope="module")
def database():
    with postgres(fsync="off") as server:
        yield server


@pytest.fixture(scope="module")
def mysql_server():
    with mysql() as server:
        server.grant("django", "ALL", "*.*")
        yield server


@pytest.fixture
def project(request, vendor, tmp_path):
    settings = {"ENGINE": f"django.db.backends.{vendor}", "NAME": "db", "ATOMIC_REQUESTS": True}
    if vendor == "postgresql":
        server = request.getfixturevalue("database")
        server.ask(f'create database "{tmp_path.name}"')
        host, port = server.addresses[PRIMARY]
        settings |= {"NAME": tmp_path.name, "USER": USER, "HOST": host, "PORT": port}
    if vendor == "mysql":
        server = request.getfixturevalue("mysql_server")
        server.ask(f"create database `{tmp_path.name}`")
        host, port = server.addresses[PRIMARY]
        settings |= {
            "NAME": tmp_path.name,
            "USER": "django",
            "PASSWORD": PASSWORD,
            "HOST": host,
            "PORT": port,
        }
    files = FILES | {
        "settings.py": f"""
DATABASES = {{"default": {settings}}}
INSTALLED_APPS = ["incumbent.contrib.django", "bank"]
MIDDLEWARE = ["bank.middleware.LockErrorMiddleware"]
DEFAULT_AUTO_FIELD = "django.db.models.AutoField"
ROOT_URLCONF, ALLOWED_HOSTS, SECRET_KEY = "urls", ["*"], "x"
import logging; logging.basicConfig()
"""
        + "import pymysql; pymysql.install_as_MySQLdb()\n" * (vendor == "mysql")
    }
    files |= {f"bank/{each.name}": each.text for each in programs(GUIDE)}
    (fence,) = sections(GUIDE)["Fencing"]
    files["bank/fenced_views.py"], count = re.subn(
        "    lock_until_commit.*\n", indent(fence, "    "), files["bank/views.py"]
    )
    assert count == 1
    (tmp_path / "bank/migrations").mkdir(parents=True)
    for name, text in files.items():
        for_mysql = text.replace("fencing.sql", "fencing.mysql").replace(', paramstyle="format"', "")
        (tmp_path / name).write_text(for_mysql if vendor == "mysql" else text)
    return Server(tmp_path, INCUMBENT_URL="", DJANGO_SETTINGS_MODULE="settings")


def manage(project, *words):
    with project.running("django", *words) as process:
        assert process.wait(60) == 0, project.log


@contextmanager
def serving(project, host):
    """Yield a function that posts to a path, and returns the status and the body."""
    paths = [SRC, *([installed(PACKAGES)] if host == "gevent" else [])]
    address = re.compile(r"http://127\.0\.0\.1:(\d+)")

    def post(path):
        # The timeout is shorter than MySQL's default wait for a row lock.
        with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=45)) as connection:
            connection.request(
                "POST", path, "amount=1", {"Content-Type": "application/x-www-form-urlencoded"}
            )
            response = connection.getresponse()
            return response.status, response.read().decode()

    start = len(project.log)
    with project.running(*HOSTS[host].split(), PYTHONPATH=os.pathsep.join(map(str, paths))):
        project.wait(lambda _: address.search(project.log, start))
        port = int(address.search(project.log, start)[1])
        yield post


@pytest.mark.timeout(180)
@pytest.mark.parametrize(
    ("vendor", "host"),
    [
        pytest.param("postgresql", "threads", marks=pytest.mark.slow),
        pytest.param("sqlite3", "threads", marks=pytest.mark.long),
        *(pytest.param("mysql", host, marks=pytest.mark.long) for host in HOSTS),
        pytest.param("postgresql", "gevent", marks=pytest.mark.long),
        pytest.param("postgresql", "asgi", marks=pytest.mark.long),
    ],
)
def test_concurrent_requests_lose_no_update(project, host) -> None:
    manage(project, "migrate")
    # Django's async views don't work under gevent.
    unfenced = ["/unfenced"] if host == "gevent" else ["/unfenced", "/asynchronous"]
    with serving(project, host) as post, ThreadPoolExecutor(6) as clients:
        # Separately, because the fence's row lock would hide a lock that is released too early.
        for paths in (unfenced, ["/deposit/1"], ["/interest/2"]):
            responses = clients.map(post, paths * (REQUESTS // len(paths)))
            assert {status for status, _ in responses} == {200}, project.log
        assert post("/stale") == post("/lost") == (503, "Please try again."), project.log
        savings = 10000
        for _ in range(REQUESTS):
            savings += savings // 100
        assert post("/state") == (200, f"[{2 * REQUESTS}, {savings}, true, true]")
    assert "released before the transaction" not in project.log


@pytest.mark.timeout(180)
@pytest.mark.long
@pytest.mark.parametrize(("vendor", "name"), [("mysql", "init_command"), ("postgresql", "options")])
def test_timeout_limits_the_wait_for_a_request_paused_after_its_check(project, name) -> None:
    option = re.search(f'`("{name}": .*?)`', GUIDE.read_text())[1]
    with (project.directory / "settings.py").open("a") as settings:
        settings.write(f'DATABASES["default"]["OPTIONS"] = {{{option}}}')
    manage(project, "migrate")
    marker = project.directory / "paused"
    # Two servers, because a request in the paused one's own process would wait for the lock instead.
    with (
        ThreadPoolExecutor(1) as client,
        serving(project, "threads") as other,
        serving(project, "threads") as post,
    ):
        paused = client.submit(other, "/paused")
        project.wait(lambda _: marker.exists())
        assert post("/deposit/1")[0] == 500
        project.wait(lambda _: "django.db.utils.OperationalError" in project.log)
        marker.unlink()
        assert paused.result() == (503, "Please try again.")
        assert post("/deposit/1") == (200, '{"balance": 1}')


@pytest.mark.timeout(180)
@pytest.mark.long
@pytest.mark.parametrize("vendor", ["sqlite3", "postgresql", "mysql"])
def test_test_runner_passes_and_drops_its_database(project, vendor, request) -> None:
    manage(project, "test", "--noinput")
    assert "Ran 2 tests" in project.log
    assert "released before the transaction" not in project.log
    assert not (project.directory / "db.incumbent").exists()
    if vendor == "postgresql":
        query = "select from pg_database where datname = %s"
        assert request.getfixturevalue("database").ask(query, f"test_{project.directory.name}") == []


@pytest.mark.long
@pytest.mark.parametrize("vendor", ["sqlite3"])
def test_test_runner_uses_the_engine_in_the_settings(project) -> None:
    with (project.directory / "settings.py").open("a") as settings:
        settings.write(f"INCUMBENT_URL = {project.url!r}")
    manage(project, "test")
    assert (project.directory / "election").is_dir()
