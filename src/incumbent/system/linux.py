"""The standard modules, for code that only runs on Linux but must be importable everywhere.

These are the real modules. Type checkers see their real types when they check for Linux, and `Any` for other
platforms, where most of the calls do not exist. Ask `capabilities` before running such code.
"""

import ctypes
import sys
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING and sys.platform != "linux":
    fcntl: Any
    os: Any
    select: Any
    signal: Any
    socket: Any
    termios: Any
    time: Any
else:
    import os
    import select
    import signal
    import socket
    import time

    if sys.platform == "win32":
        fcntl = termios = None
    else:
        import fcntl
        import termios

__all__ = [
    "c_library",
    "fcntl",
    "is_linux",
    "is_macos_or_windows",
    "os",
    "select",
    "signal",
    "signals_named",
    "socket",
    "termios",
    "time",
]


def is_linux() -> bool:
    return sys.platform == "linux"


def is_macos_or_windows() -> bool:
    return sys.platform in ("darwin", "win32")


def signals_named(*names: str) -> frozenset[int]:
    """The signals that this platform has, for constants of a module. `names` leave out the SIG."""
    return frozenset(getattr(signal, f"SIG{name}") for name in names if hasattr(signal, f"SIG{name}"))


def c_library() -> Any:
    """The C library of this process. None on Windows."""
    return None if sys.platform == "win32" else ctypes.CDLL(None, use_errno=True)
