"""Builds uWSGI from its source on PyPI."""

import sys
from pathlib import Path
from typing import Final

from tests.servers import lazy_imports
from tests.servers.compiler import compiler
from tests.servers.packages import _once, _run, conda

VERSION: Final = "2.0.31"
PYTHON: Final = "3.14"
"""The newest for which conda-forge has a library to embed."""


def programs() -> Path:
    """The `bin` folder with `uwsgi` and the Python that it embeds."""
    folder = conda("python", PYTHON, libpython=PYTHON)
    libraries = folder.parent / "lib"
    lazy_imports.install(libraries / f"python{PYTHON}/site-packages")

    def build(directory: Path) -> None:
        variables = [f"CC={compiler()}", f"LDFLAGS=-L{libraries} -Wl,-rpath,{libraries}"]
        # A cached build would be linked to the library of another checkout.
        install = [sys.executable, "-m", "uv", "pip", "install", "--quiet", "--no-cache"]
        _run(
            ["env", *variables, *install, "--python", str(folder / "python"), f"uwsgi=={VERSION}"], directory
        )

    _once(f"uwsgi-{VERSION}-python-{PYTHON}", build)
    return folder
