"""Raises ImportError on import if the installed APScheduler is not one that the adapter supports."""

import re
from contextlib import suppress
from importlib.metadata import PackageNotFoundError, version

with suppress(PackageNotFoundError):  # a frozen program has no metadata
    _installed = version("apscheduler")
    if not (3, 11) <= tuple(map(int, re.findall(r"\d+", _installed)[:2])) < (4,):
        raise ImportError(
            f"incumbent.contrib.apscheduler requires APScheduler 3.11 or a later 3.x, but {_installed} is "
            "installed; run: pip install 'apscheduler>=3.11,<4'"
        )
