"""Builds the small C libraries that tests preload into a process to inject faults."""

import shutil
import subprocess
from pathlib import Path

from tests.servers.packages import NotAvailable

STANDARD = "-std=gnu2x"
"""C23, by the name that Debian 12's own GCC knows too."""


def compiler() -> str:
    """The path of the C compiler. Raises NotAvailable if there is none."""
    found = shutil.which("cc") or shutil.which("gcc")
    if found is None:
        raise NotAvailable("injecting clock and disk faults needs a C compiler")
    return found


def build_library(source: Path, library: Path, *options: str) -> None:
    command = [compiler(), STANDARD, "-shared", "-fPIC", "-O1", *options]
    subprocess.run([*command, "-o", library, source, "-ldl"], check=True)
