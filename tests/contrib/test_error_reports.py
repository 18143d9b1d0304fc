"""The engine's password is in no report of Django or Celery."""

import asyncio
import json
import tomllib
from types import SimpleNamespace
from unittest.mock import patch

import pytest
from celery import Celery
from celery.worker import control
from django.conf import global_settings, settings
from django.test import RequestFactory, override_settings
from django.urls import ResolverMatch
from django.utils.functional import lazystr
from django.views.debug import ExceptionReporter

import incumbent
from incumbent.contrib import celery as celery_adapter
from incumbent.contrib import django as django_adapter
from incumbent.contrib.passwords import MASK
from incumbent.engines import registry
from incumbent.errors import InvalidInput
from tests.contrib.django_project import set_up_django
from tests.contrib.server import Server
from tests.releases.trees import ROOT

SECRET = "hun" + "ter2"  # a report includes lines of this file
URLS = {
    "login": f"redis://app:{SECRET}@db/0",
    "login without a user": f"redis://:a@'{SECRET}@db/0",
    "unescaped login": f"redis://app:a/b#?{SECRET}@db/0",
    "option": f"postgresql://db/app?password={SECRET}&user=app",
    "later option": f"redis://db/0?master_name=jobs&sentinel_password={SECRET}",
    "secret": f"cluster://db:7000?secret={SECRET}",
}
MALFORMED = f"postgresql://app:a/b #{SECRET}@db/app"


def django_reports(fail, error_type=ZeroDivisionError, request=None):
    """Return the HTML and the text of the report about the error that `fail` raises."""
    set_up_django()
    request = request or RequestFactory().get("/")
    request.resolver_match = ResolverMatch(fail, (), {})
    with pytest.raises(error_type) as raised:
        fail()
    reporter = ExceptionReporter(request, raised.type, raised.value, raised.tb)
    with patch.object(global_settings, "SECRET_KEY", "k"):
        return reporter.get_traceback_html() + reporter.get_traceback_text()


def divide():
    return 1 / 0


@pytest.mark.parametrize("url", [*URLS.values(), MALFORMED], ids=[*URLS, "malformed"])
def test_django_hides_the_setting_and_the_variable(url):
    set_up_django()
    with override_settings(INCUMBENT_URL=url, CELERY_INCUMBENT_URL=lazystr(url)):
        report = django_reports(divide, request=RequestFactory().get("/", INCUMBENT_URL=url))
        assert settings.INCUMBENT_URL is url
        assert django_adapter.engine_url() == url
    assert report.count(f"INCUMBENT_URL = '{MASK}'") == 3
    assert SECRET not in report


@pytest.mark.parametrize("url", URLS.values(), ids=URLS)
def test_django_hides_copies_of_the_url(url):
    def view(copy=url, other="still shown"):
        return 1 / 0

    set_up_django()
    with override_settings(QUEUES={"default": [url]}, HOME_PAGE="https://example.com:8443/a@b?page=1"):
        report = django_reports(view, request=RequestFactory().get("/", DATABASE_URL=url))
    assert SECRET not in report
    assert "<pre>&#x27;still shown&#x27;</pre>" in report
    assert "HOME_PAGE = 'https://example.com:8443/a@b?page=1'" in report


def test_django_hides_a_url_in_the_source(tmp_path):
    source = tmp_path / "views.py"
    source.write_text("\n".join(f"({URLS['login']!r}, 1 / {divisor})" for divisor in (1, 0, 1)))
    report = django_reports(lambda: exec(compile(source.read_text(), source, "exec"), {}))
    assert f"redis://app:{MASK}@db/0" in report
    assert SECRET not in report


def test_django_hides_the_variables_of_our_frames():
    report = django_reports(lambda: incumbent.Client(MALFORMED), InvalidInput)
    assert "checked_opener" in report
    assert SECRET not in report


@pytest.mark.slow
def test_django_hides_the_variables_of_the_driver(tmp_path):
    def connect():
        url = f"postgresql://app:{SECRET}@/app?host={tmp_path}&sslmode=wrong"
        asyncio.run(registry.connect(url))

    report = django_reports(connect, InvalidInput)
    assert "psycopg/connection_async.py" in report
    assert SECRET not in report


def test_django_shows_the_variables_of_a_locked_view(tmp_path):
    with incumbent.Client(tmp_path, guardian=False) as client:

        @client.locked("view")
        def view():
            order = "ORDER".lower() * 2
            return order, 1 / 0

        assert "orderorder" in django_reports(view)


@pytest.mark.parametrize("url", [*URLS.values(), MALFORMED], ids=[*URLS, "malformed"])
@pytest.mark.parametrize("namespace", [None, "CELERY"])
def test_celery_hides_the_setting(url, namespace):
    app = Celery("shop", broker="memory://", set_as_current=False)
    name = "CELERY_INCUMBENT_URL" if namespace else "incumbent_url"
    app.config_from_object({name: url, "QUEUES": [URLS["login"]], "colour": "green"}, namespace=namespace)
    state = SimpleNamespace(app=app)
    for report in (app.bugreport(), json.dumps(control.report(state)), json.dumps(control.conf(state))):
        assert name in report
        assert "green" in report
        assert SECRET not in report
    assert celery_adapter._engine_url(app) is url


TASKS = """
import os
from celery import Celery
app = Celery("shop", broker="memory://")
app.conf.update(beat_scheduler="incumbent.contrib.celery:Scheduler", incumbent_url=os.environ["INCUMBENT_URL"])
"""
PROJECT_FILE = tomllib.loads((ROOT / "pyproject.toml").read_text())
ENTRY_POINT = PROJECT_FILE["project"]["entry-points"]["celery.commands"]["incumbent"]


@pytest.mark.slow
def test_celery_command_hides_the_setting_of_an_app_that_never_imports_incumbent(tmp_path):
    (tmp_path / "tasks.py").write_text(TASKS)
    metadata = tmp_path / "plugin-1.dist-info"  # the installed metadata may be older than the source
    metadata.mkdir()
    (metadata / "METADATA").write_text("Name: plugin\nVersion: 1\n")
    (metadata / "entry_points.txt").write_text(f"[celery.commands]\nincumbent = {ENTRY_POINT}\n")
    server = Server(tmp_path, INCUMBENT_URL=URLS["login"])
    with server.running("celery", "--app", "tasks", "report") as process:
        assert process.wait(40) == 0, server.log
    assert f"incumbent_url: '{MASK}'" in server.log
    assert SECRET not in server.log


SETTINGS = """
import os
import django
INSTALLED_APPS = ["incumbent.contrib.django"]
INCUMBENT_URL = os.environ["INCUMBENT_URL"]
ADMINS = ["ops@example.com" if django.VERSION >= (6,) else ("Ops", "ops@example.com")]
ALLOWED_HOSTS, ROOT_URLCONF, SECRET_KEY = ["*"], "__main__", "k"
EMAIL_BACKEND = "django.core.mail.backends.console.EmailBackend"
"""
PROJECT = """
import os, celery, django
from django.test import Client
from django.urls import path
django.setup()
urlpatterns = [path("", lambda request: 1 / 0)]
Client(raise_request_exception=False).get("/", **os.environ)
app = celery.Celery("shop", broker="memory://")
app.config_from_object("django.conf:settings", namespace="CELERY")
print(app.bugreport())
"""


@pytest.mark.slow
def test_installed_app_hides_the_password_in_the_mail_and_in_celery(tmp_path):
    (tmp_path / "settings.py").write_text(SETTINGS)
    (tmp_path / "project.py").write_text(PROJECT)
    server = Server(tmp_path, INCUMBENT_URL=URLS["login"], DJANGO_SETTINGS_MODULE="settings")
    with server.running("project") as process:
        assert process.wait(40) == 0, server.log
    assert "To: ops@example.com" in server.log
    assert f"INCUMBENT_URL: '{MASK}'" in server.log
    assert SECRET not in server.log
