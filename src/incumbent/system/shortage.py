"""Recognizes errors that only mean that the process has no descriptor or memory to spare at the moment."""

import errno
from typing import Final

_TEMPORARY: Final = (errno.EMFILE, errno.ENFILE, errno.ENOMEM)


def is_shortage(error: BaseException | None) -> bool:
    """Whether this error or its cause can pass by itself. It then shows nothing about what the platform supports."""
    while error is not None and not isinstance(error, OSError):
        error = error.__cause__
    return error is not None and error.errno in _TEMPORARY
