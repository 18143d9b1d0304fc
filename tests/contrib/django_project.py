"""A minimal Django project inside the test process. Django can only be configured once."""

from functools import cache

import django
from django.apps import apps
from django.conf import settings
from django.db import connection


@cache
def set_up_django():
    settings.configure(
        INSTALLED_APPS=["django_celery_beat"],
        DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
        TIME_ZONE="UTC",
        LOGGING_CONFIG=None,
    )
    django.setup()
    with connection.schema_editor() as editor:
        for model in apps.get_models():
            editor.create_model(model)


def empty_beat_models():
    """Return django-celery-beat's models, with empty tables."""
    set_up_django()
    from django_celery_beat import models

    with connection.constraint_checks_disabled(), connection.cursor() as cursor:
        for table in connection.introspection.table_names():
            cursor.execute(f"DELETE FROM {table}")
    models.PeriodicTasks.update_changed()  # the scheduler overlooks the change that creates this row
    return models
