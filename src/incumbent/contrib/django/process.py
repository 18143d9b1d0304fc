"""Detects Django processes that load the project but should not run its scheduled jobs."""

import os
import sys
import traceback
from typing import Final

from django.core import management
from django.utils.autoreload import DJANGO_AUTORELOAD_ENV

LOADERS: Final = frozenset({"django.apps.registry", "django.core.checks.registry"})
"""Modules that run project code as a side effect: `AppConfig.ready`, models and the URLconf."""
OTHER_COMMANDS: Final = frozenset({
    "changepassword", "clearsessions", "collectstatic", "createsuperuser", "findstatic", "help", "lead",
    "remove_stale_contenttypes", "shell_plus", "version", "--help", "-h", "--version",
})  # fmt: skip
"""Administrative commands outside `django.core`."""


def why_no_jobs() -> str | None:
    """Return why a scheduler that is being started should not campaign, or None if it should.

    This applies only while an administrative command loads the project. A scheduler started explicitly in
    a shell or a test campaigns. So does one in a project's own command, which may be its worker process.
    """
    argv, loading = None, False
    # sys.argv alone cannot distinguish manage.py from another program that calls django.setup().
    for frame, _ in traceback.walk_stack(sys._getframe()):  # noqa: SLF001
        loading |= frame.f_globals.get("__name__") in LOADERS
        if frame.f_code is management.ManagementUtility.execute.__code__:
            argv = frame.f_locals["self"].argv
    if argv is None or not loading:
        return None
    command = argv[1] if len(argv) > 1 else "help"
    if command in ("runserver", "runserver_plus"):
        is_child = "true" in (os.environ.get(DJANGO_AUTORELOAD_ENV), os.environ.get("WERKZEUG_RUN_MAIN"))
        return None if is_child or "--noreload" in argv else f"this process is the autoreloader of {command}"
    if command in OTHER_COMMANDS or command in management.find_commands(management.__path__[0]):
        return f"this process runs `manage.py {command}`"
    return None
