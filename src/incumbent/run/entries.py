"""The file of `incumbent run --config`: a TOML table for each election, with the options of the command line as keys.

url = "etcd://10.0.0.1"

[elections.scheduler]
command = ["./scheduler", "--verbose"]
restart = true
stop_grace = 30
"""

import argparse
import shlex
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final, NamedTuple, NoReturn

from incumbent.errors import InvalidInput
from incumbent.run.options import RunOptions, add_arguments
from incumbent.run.toml_file import errors_in, read_toml

ELECTIONS_MAX: Final = 256
"""Each election has processes of its own."""


class ElectionEntry(NamedTuple):
    """One election. Equal entries need no restart."""

    name: str
    url: str | None  # None: as the environment says
    words: tuple[str, ...]  # after `incumbent run`
    arguments: argparse.Namespace  # the same, parsed
    respawn: bool  # whether to start the supervisor again when it exits


class _Parser(argparse.ArgumentParser):
    def error(self, message: str) -> NoReturn:
        flag, _, problem = message.removeprefix("argument ").partition(": ")
        raise InvalidInput(flag, problem, "see `incumbent run --help` for the allowed values")


def read_entries(file: str, defaults: argparse.Namespace | None = None) -> dict[str, ElectionEntry]:
    """Return the entries by election. Options in `defaults` apply where a table does not set them.

    Raises InvalidInput, which names the file, and the key or the line.
    """
    content = read_toml("--config", file)
    with errors_in(file):
        return _entries(content, defaults)


def _entries(content: dict[str, Any], defaults: argparse.Namespace | None) -> dict[str, ElectionEntry]:
    url, elections = content.pop("url", None), content.pop("elections", {})
    if content:
        raise InvalidInput(
            next(iter(content)),
            "is not allowed at the top level",
            "only url and [elections.NAME] tables are; put each option in its election's table",
        )
    if not isinstance(url, str | None):
        raise InvalidInput("url", "must be a string", 'write url = "etcd://10.0.0.1"')
    if not isinstance(elections, dict) or not elections:
        raise InvalidInput("elections", "must contain at least one table", "add an [elections.NAME] table")
    if len(elections) > ELECTIONS_MAX:
        raise InvalidInput("elections", f"has {len(elections)} tables", f"use at most {ELECTIONS_MAX}")
    entries = {name: _entry(name, table, url, defaults) for name, table in elections.items()}
    token_files: dict[Path, str] = {}
    for name, entry in entries.items():
        path = entry.arguments.token_file
        if path and (other := token_files.setdefault(Path(path).resolve(), name)) != name:
            raise InvalidInput(
                f"elections.{name}.token_file", f"is also used by {other}", "give each election its own file"
            )
    return entries


@contextmanager
def errors_of(election: str) -> Iterator[None]:
    """Add the election's name to an error about its options."""
    try:
        yield
    except InvalidInput as error:
        raise InvalidInput(f"elections.{election}: {error.field}", error.problem, error.fix) from error


def _entry(name: str, table: Any, url: str | None, defaults: argparse.Namespace | None) -> ElectionEntry:
    field = f"elections.{name}"
    if name.startswith("-"):
        raise InvalidInput(field, "looks like an option", "use a name that begins with another character")
    if not isinstance(table, dict):
        raise InvalidInput(field, "must be a table", "put the command and options under [elections.NAME]")
    command = table.get("command")
    if not isinstance(command, list) or not command or not all(isinstance(word, str) for word in command):
        raise InvalidInput(
            f"{field}.command",
            "must be a non-empty list of strings",
            'write command = ["./program", "argument"]',
        )
    parser = _Parser(add_help=False)
    add_arguments(parser)
    flags = {action.dest: action for action in parser._actions}  # noqa: SLF001  - the one list of all options
    options: list[str] = []
    inherited = {key: value for key in flags if key != "config" and (value := getattr(defaults, key, None))}
    for key, value in (inherited | table).items():
        if key in ("command", "url"):
            continue
        if key not in flags or key == "config":
            known = ", ".join(sorted({*flags, "url"} - {"config"}))
            raise InvalidInput(f"{field}.{key}", "is not an option", f"use one of {known}")
        flag = flags[key].option_strings[0]
        if flags[key].nargs == 0:
            if not isinstance(value, bool):
                raise InvalidInput(f"{field}.{key}", f"cannot be {value!r}", "write true or false")
            options += [flag] if value else []
        else:
            options.append(f"{flag}={_text(field, key, value)}")
    url, words = table.get("url", url), (*options, name, "--", *command)
    if not isinstance(url, str | None):
        raise InvalidInput(f"{field}.url", "must be a string", 'write url = "etcd://10.0.0.1"')
    if any("\0" in word for word in (*words, url or "")):
        raise InvalidInput(field, "contains a NUL character", "remove it")
    with errors_of(name):
        given = parser.parse_args(options, argparse.Namespace(program=command, election=name))
        RunOptions.of("", given)  # raises what is wrong with the values
    respawn = table.get("restart", given.once_per is None)
    return ElectionEntry(name, url, words, given, respawn)


def _text(field: str, key: str, value: Any) -> str:
    if key in ("health", "standby"):
        if isinstance(value, list) and value and all(isinstance(word, str) for word in value):
            return shlex.join(value)
        if not isinstance(value, str):
            raise InvalidInput(
                f"{field}.{key}", f"cannot be {value!r}", "write a string or a list of strings"
            )
    if isinstance(value, bool) or not isinstance(value, str | int | float):
        raise InvalidInput(f"{field}.{key}", f"cannot be {value!r}", "write a string or a number")
    return str(value)
