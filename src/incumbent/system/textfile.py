"""Reads the user's files, up to a size limit. Every function raises InvalidInput, which names `field` and the cause."""

import os
import sys
from pathlib import Path

from incumbent.errors import InvalidInput


def read_bytes(field: str, path: str | os.PathLike[str], *, bytes_max: int) -> bytes:
    try:
        with Path(path).open("rb") as file:
            data = file.read(bytes_max + 1)
    except OSError as error:
        raise InvalidInput(
            field, f"{path} cannot be read: {error.strerror}", "specify a file that this user can read"
        ) from error
    _check_size(field, data, str(path), bytes_max)
    return data


def read_text(field: str, path: str | os.PathLike[str], *, bytes_max: int) -> str:
    """The text of a UTF-8 file, without a byte-order mark. Each line ends with a line feed."""
    return _decode(field, read_bytes(field, path, bytes_max=bytes_max), str(path))


def read_standard_input(field: str, *, bytes_max: int) -> str:
    """Like `read_text`."""
    data = sys.stdin.buffer.read(bytes_max + 1)
    _check_size(field, data, "standard input", bytes_max)
    return _decode(field, data, "standard input")


def _check_size(field: str, data: bytes, source: str, bytes_max: int) -> None:
    if len(data) > bytes_max:
        raise InvalidInput(
            field,
            f"{source} is larger than {bytes_max >> 10} KiB",
            "check that this is the right file, or make it smaller",
        )


def _decode(field: str, data: bytes, source: str) -> str:
    if b"\0" in data:  # valid UTF-8, but no editor writes it
        raise InvalidInput(field, f"{source} contains NUL bytes, so it may be UTF-16", "save it as UTF-8")
    try:
        text = data.decode("utf-8-sig")
    except UnicodeDecodeError as error:
        line = error.object.count(b"\n", 0, error.start) + 1
        raise InvalidInput(field, f"{source} is not UTF-8 (line {line})", "save it as UTF-8") from error
    return text.replace("\r\n", "\n").replace("\r", "\n")
