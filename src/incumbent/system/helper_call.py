"""How a helper process is called: a module of incumbent, in an interpreter of its own."""

import os
import sys
from pathlib import Path

from incumbent.errors import Unsupported


def call_of(module: str, *arguments: str) -> tuple[list[str], dict[str, str]]:
    """The command and the environment that run the module. Raises Unsupported."""
    python = interpreter()
    if not python:
        raise Unsupported(
            "no Python interpreter was found to start a helper process, so "
            "failover after a crash waits for the TTL"
        )
    # The new process gets this process's module path, so it also works when incumbent is not installed.
    paths = [str(Path(path).absolute()) for path in sys.path if path]
    mark, _, own = helper_mark().partition("=")
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join(paths), mark: own}
    if sys.platform == "win32" and python != sys.executable:
        environment["__PYVENV_LAUNCHER__"] = sys.executable  # keeps the virtual environment
    return [python, "-P", "-m", module, *arguments], environment


def interpreter() -> str:
    """The program that runs this Python. "" if there is none, as in a frozen program."""
    if getattr(sys, "frozen", False):
        return ""
    if "python" not in Path(sys.executable or "").name.lower():
        return _installed_interpreter()
    if sys.platform == "win32":
        # In a virtual environment sys.executable only launches the interpreter, which then has another pid.
        return str(getattr(sys, "_base_executable", sys.executable))
    else:
        return sys.executable


def _installed_interpreter() -> str:
    """For a program that embeds Python, such as uWSGI. Its `sys.executable` is the program itself, or empty."""
    name = f"python{sys.version_info.major}.{sys.version_info.minor}{getattr(sys, 'abiflags', '')}"
    for prefix in (sys.prefix, sys.base_prefix):
        for path in (Path(prefix, "bin", name), Path(prefix, "python.exe")):
            if os.access(path, os.X_OK):
                return str(path)
    return ""


def helper_mark() -> str:
    """A line in the environment of each helper of this process. It tells them from processes that this process adopted."""
    return f"INCUMBENT_HELPER_OF={os.getpid()}"
