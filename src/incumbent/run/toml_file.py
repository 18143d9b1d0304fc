"""Reads the TOML files of `incumbent run` and `incumbent serve`, with errors that name the file."""

import tomllib
from collections.abc import Container, Iterator
from contextlib import contextmanager
from typing import Any, Final

from incumbent.errors import InvalidInput
from incumbent.system.textfile import read_text

BYTES_MAX: Final = 1024 * 1024


def read_toml(option: str, file: str) -> dict[str, Any]:
    """Raises InvalidInput for `option`. A syntax error has its line."""
    try:
        return tomllib.loads(read_text(option, file, bytes_max=BYTES_MAX))
    except ValueError as error:
        raise InvalidInput(option, f"{file} is not valid TOML: {error}", "correct the syntax") from error
    except RecursionError as error:
        raise InvalidInput(
            option, f"{file} is nested too deeply", "check that this is the right file"
        ) from error


@contextmanager
def errors_in(file: str, *, unless: Container[str] = ()) -> Iterator[None]:
    """Add the file's name to an error about one of its keys. `unless` has the keys that were set elsewhere."""
    try:
        yield
    except InvalidInput as error:
        if error.field in unless:
            raise
        raise InvalidInput(error.field, f"{error.problem} (in {file})", error.fix) from error
