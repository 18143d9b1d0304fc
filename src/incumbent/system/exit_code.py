"""Sets the process's exit code where `sys.exit` can't: after the main code has ended, or while it is exiting with 0."""

import ctypes
import sys
from contextlib import suppress


def force_exit_code(code: int) -> None:
    """Make any normal exit use this code. Python still does all of its clean-up, unlike with `os._exit`.

    The C library's exit handlers run after that, and this registers `_exit` as one. Windows has no such call.
    """
    if sys.platform != "win32":
        with suppress(OSError, AttributeError):  # a static build
            libc = ctypes.CDLL(None)
            libc["__cxa_atexit"](libc["_exit"], ctypes.c_void_p(code), None)
