"""Imports an optional library, and explains how to install it if it is missing or too old."""

import re
import sys
from importlib import import_module
from importlib.util import find_spec

from incumbent.errors import Unsupported


def require(
    module: str, package: str, oldest: str, *, needed_by: str, note: str = "", attribute: str = "__version__"
) -> None:
    """Raises Unsupported unless `module` can be imported, and the version in its `attribute` is at least `oldest`.

    `package` is what pip installs. The hint names it, and not an extra, because this project is on no index.
    `note` describes a side effect of installing it.
    """
    name = package.partition("[")[0]
    # Extras such as psycopg's `binary` have no wheels for free-threaded Python.
    wanted = name if "t" in getattr(sys, "abiflags", "") else package
    hint = f'pip install "{wanted}>={oldest}"' + (note and f" ({note})")
    try:
        import_module(module.partition(".")[0])
        version = str(getattr(import_module(module), attribute, ""))
    except ImportError as error:
        raise Unsupported(f"{needed_by} needs {name}: {hint}") from error
    if () < _numbers(version) < _numbers(oldest):
        raise Unsupported(f"{needed_by} needs {name} {oldest} or newer, and {version} is installed: {hint}")


def require_bundled(module: str) -> None:
    """Raises Unsupported if a frozen program lacks this module of incumbent, which is imported by name."""
    if getattr(sys, "frozen", False) and find_spec(module) is None:
        raise Unsupported(
            f"{module} is not in this frozen program: pass --collect-submodules incumbent to PyInstaller"
        )


def _numbers(version: str) -> tuple[int, ...]:
    return tuple(map(int, re.findall(r"\d+", version)))
