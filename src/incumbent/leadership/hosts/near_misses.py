"""Checks for code that looks locked but isn't."""

import re
from functools import lru_cache
from pathlib import PurePath
from typing import Final
from uuid import UUID

from incumbent.errors import InvalidInput
from incumbent.leadership.support.environment import log

ADDRESS: Final = re.compile(r" at 0x[0-9a-fA-F]+>")
"""As in the default text of objects, functions and methods."""
NAMES_MAX: Final = 1024
"""How many names are remembered, so that each is reported once."""


def warn_of_unused(name: str, _reference: object) -> None:
    """This is a finalizer, which can't raise."""
    log.warning(
        "%s: this context manager was never entered, so nothing is held. Use it in a `with` or `async with` "
        "statement. Without a block, use acquire() of a lock or semaphore, or a BackgroundCampaign",
        name,
    )


def check_stable_name(name: object) -> None:
    """Raise InvalidInput for a name that differs between processes, and report one that only may."""
    text = f"{name}"
    if " at 0x" in text and ADDRESS.search(text):
        raise InvalidInput(
            "name",
            f"{text!r} contains a memory address, which differs between processes",
            "use an attribute, such as order.id",
        )
    check_no_set(name)
    if isinstance(name, (bytes, bytearray)):
        _warn_once(text, "was made from bytes", "pass name.decode()")
    elif text != name and not isinstance(name, (int, UUID, PurePath)):
        _warn_once(text, f"was made from a {type(name).__name__}", "pass a string")


def check_no_set(value: object) -> None:
    """Raise InvalidInput if this name, or part of one, contains a set."""
    if isinstance(value, (set, frozenset)):
        raise InvalidInput("name", "would contain a set, which has no fixed order", "use a sorted list")
    if isinstance(value, dict):
        check_no_set(list(value.items()))
    elif isinstance(value, (tuple, list)):
        for item in value:
            check_no_set(item)


@lru_cache(NAMES_MAX)
def _warn_once(text: str, problem: str, fix: str) -> None:
    log.warning(
        "the name %r %s, so other processes may use a different one; %s, in all processes at the same time",
        text,
        problem,
        fix,
    )
