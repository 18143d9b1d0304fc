"""Imports an optional library, and explains how to install it if it is missing or too old."""

from __future__ import annotations

import re
from importlib import import_module

from incumbent.errors import Unsupported


def require(module: str, package: str, oldest: str, *, needed_by: str) -> None:
    """Raises Unsupported unless `module` can be imported, and its ``__version__`` is at least `oldest`.

    `package` is what pip installs. The hint names it, and not an extra, because this project is on no index.
    """
    name, hint = package.partition("[")[0], f'pip install "{package}>={oldest}"'
    try:
        import_module(module.partition(".")[0])
        version = str(getattr(import_module(module), "__version__", ""))
    except ImportError as error:
        raise Unsupported(f"{needed_by} needs {name}: {hint}") from error
    if () < _numbers(version) < _numbers(oldest):
        raise Unsupported(f"{needed_by} needs {name} {oldest} or newer, and {version} is installed: {hint}")


def _numbers(version: str) -> tuple[int, ...]:
    return tuple(map(int, re.findall(r"\d+", version)))
