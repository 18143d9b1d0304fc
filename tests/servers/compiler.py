"""Builds the small C libraries that tests preload into a process to inject faults."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

from tests.servers.packages import NotAvailable


def compiler() -> str:
    """The path of the C compiler. Raises NotAvailable if there is none."""
    found = shutil.which("cc") or shutil.which("gcc")
    if found is None:
        raise NotAvailable("injecting clock and disk faults needs a C compiler")
    return found


def build_library(source: Path, library: Path, *options: str) -> None:
    subprocess.run(
        [compiler(), "-shared", "-fPIC", "-O1", *options, "-o", library, source, "-ldl"], check=True
    )
