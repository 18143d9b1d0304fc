"""A private engine for the locks of a project's tests.

An engine in the test database would keep Django from dropping that database, and an in-memory one cannot hold it.
"""

import atexit
import shutil
import sys
import tempfile
from functools import cache
from urllib.parse import quote

from incumbent.leadership.blocking.blocking import close_all
from incumbent.system.fork import OwningProcess


def is_under_test() -> bool:
    """Whether `setup_test_environment()` is in effect, as under ``manage.py test`` and pytest-django."""
    # Not `mail.outbox`, which the locmem email backend also creates in a real deployment.
    return hasattr(getattr(sys.modules.get("django.test.utils"), "_TestState", None), "saved_data")


@cache
def temporary_url() -> str:
    """Return the URL of a directory that is removed when this process exits."""
    directory, owner = tempfile.mkdtemp(prefix="incumbent-tests-"), OwningProcess()

    @atexit.register
    def remove() -> None:
        if owner.is_current:
            close_all()  # which would otherwise run later, and find the directory deleted
            shutil.rmtree(directory, ignore_errors=True)

    return f"local://{quote(directory)}"
