"""Tells Django the app's name and label, and registers its system check."""

from importlib.util import find_spec
from typing import Any

from django.apps import AppConfig
from django.core import checks
from django.db import connections


class IncumbentConfig(AppConfig):
    """The label "django" is too general for a project's apps."""

    name = "incumbent.contrib.django"
    label = "incumbent"

    def ready(self) -> None:
        checks.register(check_driver)


def check_driver(**_: Any) -> list[Any]:
    """Report that psycopg 3, which the `postgres` extra installs, has taken the place of psycopg2."""
    if not (find_spec("psycopg2") and find_spec("psycopg")):
        return []
    if all(connections[alias].vendor != "postgresql" for alias in connections):
        return []
    # Not a warning, which would fail `check --fail-level WARNING` in a project that works.
    return [
        checks.Info(
            "Django uses psycopg 3 instead of psycopg2, because both are installed.",
            hint="incumbent needs psycopg 3 for postgresql://. Uninstall psycopg2 once you have tested the change, "
            "or uninstall psycopg and use another engine.",
            id="incumbent.I001",
        )
    ]
