"""How a helper process is called: a module of incumbent, in an interpreter of its own."""

from __future__ import annotations

import os
import sys
from pathlib import Path

from incumbent.errors import Unsupported


def call_of(module: str, *arguments: str) -> tuple[list[str], dict[str, str]]:
    """The command and the environment that run the module. Raises Unsupported."""
    if not sys.executable or getattr(sys, "frozen", False):
        raise Unsupported(
            "no Python interpreter is known to start another process with; only the TTL protects"
        )
    # The new process gets this process's module path, so it also works when incumbent is not installed.
    paths = [str(Path(path).absolute()) for path in sys.path if path]
    mark, _, own = helper_mark().partition("=")
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join(paths), mark: own}
    return [sys.executable, "-P", "-m", module, *arguments], environment


def helper_mark() -> str:
    """A line in the environment of each helper of this process. It tells them from processes that this process adopted."""
    return f"INCUMBENT_HELPER_OF={os.getpid()}"
