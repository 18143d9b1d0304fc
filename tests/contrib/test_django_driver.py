"""A Django project is told when the `postgres` extra changes its database driver."""

import subprocess
import sys

import pytest
from django.db.utils import ConnectionHandler

from incumbent.contrib.django import apps
from incumbent.engines.registry import check_url
from incumbent.errors import Unsupported
from tests.contrib.django_project import set_up_django

CHECK = """
import django
from django.conf import settings
from django.core.management import call_command
database = {"ENGINE": "django.db.backends.postgresql", "NAME": "app"}
settings.configure(INSTALLED_APPS=["incumbent.contrib.django"], DATABASES={"default": database})
django.setup()
call_command("check", fail_level="WARNING")
"""


@pytest.mark.slow
def test_manage_py_check_reports_the_new_driver(tmp_path):
    (tmp_path / "psycopg2.py").touch()
    command = [sys.executable, "-c", CHECK]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    assert "(incumbent.I001) Django uses psycopg 3 instead of psycopg2" in done.stderr


@pytest.mark.slow
@pytest.mark.parametrize(
    ("backend", "installed", "messages"),
    [
        ("postgresql", {"psycopg", "psycopg2"}, 1),
        ("postgresql", {"psycopg"}, 0),
        ("postgresql", {"psycopg2"}, 0),
        ("sqlite3", {"psycopg", "psycopg2"}, 0),
    ],
)
def test_only_a_change_of_driver_is_reported(monkeypatch, backend, installed, messages):
    set_up_django()
    databases = {"default": {"ENGINE": f"django.db.backends.{backend}", "NAME": "app"}}
    monkeypatch.setattr(apps, "connections", ConnectionHandler(databases))
    monkeypatch.setattr(apps, "find_spec", installed.__contains__)
    assert len(apps.check_driver()) == messages


def test_the_installation_hint_mentions_django(monkeypatch):
    monkeypatch.setitem(sys.modules, "psycopg", None)
    with pytest.raises(Unsupported, match="pip install .*Django then uses it instead of psycopg2"):
        check_url("postgresql://localhost/app")
