"""The environment that COMMAND inherits from the caller of `incumbent run`."""

import os
from pathlib import Path
from typing import Final

PRIVATE_URL: Final = "INCUMBENT_RUN_URL"
"""How `--config` and `manage.py lead` pass the URL. Other users can read arguments, and COMMAND would
inherit INCUMBENT_URL."""
RESPAWNED: Final = "INCUMBENT_RUN_RESPAWNED"
"""Set by `--config` for a supervisor that it starts again when COMMAND exits, which makes COMMAND a service."""
FOR_THE_SUPERVISOR: Final = (PRIVATE_URL, RESPAWNED, "NOTIFY_SOCKET", "WATCHDOG_PID", "WATCHDOG_USEC")


def callers_environment() -> dict[str, str]:
    """Return the variables that this process was started with, except those addressed to the supervisor."""
    try:
        # Python changes `os.environ` at start-up: in the C locale, as under cron, it sets LC_CTYPE.
        entries = os.fsdecode(Path("/proc/self/environ").read_bytes()).split("\0")
    except OSError:  # an interpreter with file capabilities may not read it
        entries = [f"{name}={value}" for name, value in os.environ.items()]
    environment: dict[str, str] = {}
    for name, equals, value in (entry.partition("=") for entry in entries):
        if name and equals and name not in FOR_THE_SUPERVISOR:
            environment.setdefault(name, value)
    return environment
