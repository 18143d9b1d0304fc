"""Reads text files in the encodings that editors use."""

import codecs
import os
import sys
from pathlib import Path
from typing import Final

from incumbent.errors import InvalidInput

_MARKS: Final = (  # the longer ones first: the mark of UTF-32 begins with that of UTF-16
    (codecs.BOM_UTF8, "utf-8-sig"),
    (codecs.BOM_UTF32_LE, "utf-32"),
    (codecs.BOM_UTF32_BE, "utf-32"),
    (codecs.BOM_UTF16_LE, "utf-16"),
    (codecs.BOM_UTF16_BE, "utf-16"),
)


def read_text(field: str, path: str | os.PathLike[str], *, bytes_max: int) -> str:
    """The text of a file. It is UTF-8 in every locale, unless a byte-order mark says otherwise. Each line ends with a line feed.

    Raises InvalidInput, which names `field` and the cause: unreadable, too large, or another encoding.
    """
    try:
        with Path(path).open("rb") as file:
            data = file.read(bytes_max + 1)
    except OSError as error:
        raise InvalidInput(
            field, f"{path} cannot be read: {error.strerror}", "specify a file that this user can read"
        ) from error
    return _limited_text(field, data, str(path), bytes_max)


def read_standard_input(field: str, *, bytes_max: int) -> str:
    """Like `read_text`."""
    return _limited_text(field, sys.stdin.buffer.read(bytes_max + 1), "standard input", bytes_max)


def _limited_text(field: str, data: bytes, source: str, bytes_max: int) -> str:
    if len(data) > bytes_max:
        raise InvalidInput(
            field,
            f"{source} is larger than {bytes_max >> 10} KiB",
            "check that this is the right file, or make it smaller",
        )
    return decoded(field, data, source)


def decoded(field: str, data: bytes, source: str) -> str:
    """Raises InvalidInput."""
    encoding = next((name for mark, name in _MARKS if data.startswith(mark)), "utf-8")
    try:
        text = data.decode(encoding)
    except UnicodeDecodeError as error:
        line = data.count(b"\n", 0, error.start) + 1
        raise InvalidInput(
            field, f"{source} is not {encoding.upper()} (line {line})", "save it as UTF-8"
        ) from error
    if "\0" in text:
        raise InvalidInput(
            field,
            f"{source} contains NUL characters, so it may be UTF-16 without a byte-order mark",
            "save it as UTF-8",
        )
    return text.replace("\r\n", "\n").replace("\r", "\n")
