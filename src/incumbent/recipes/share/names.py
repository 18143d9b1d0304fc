"""Checks the name and the keys that a program passes to a share."""

from collections.abc import Iterable
from itertools import islice
from typing import Final

from incumbent.engines.api import NAME_BYTES_MAX
from incumbent.engines.inputs import check_name
from incumbent.errors import InvalidInput
from incumbent.leadership.hosts.near_misses import check_stable_name

KEYS_MAX: Final = 2000
"""A single async worker can own all keys, so one client must be able to hold this many."""
KEYS_MAX_BY_SCHEME: Final = {"kubernetes": 200}
"""Each key is two Leases there, and every process in the namespace receives them."""
KEY_BYTES_MAX: Final = 256
SHARE_NAME_BYTES_MAX: Final = 256

assert len("share//") + SHARE_NAME_BYTES_MAX + KEY_BYTES_MAX <= NAME_BYTES_MAX


def keys_max(url: str) -> int:
    """Return how many keys a share can have on this engine."""
    return KEYS_MAX_BY_SCHEME.get(url.partition(":")[0], KEYS_MAX)


def checked_keys(keys: object, count_max: int) -> frozenset[str]:
    """Raises InvalidInput. It reads at most one key more than the limit."""
    if isinstance(keys, (str, bytes)) or not isinstance(keys, Iterable):
        problem = f"is a {type(keys).__name__}"
        raise InvalidInput("keys", problem, "pass a list of strings, or a function that returns one")
    found = list(islice(keys, count_max + 1))
    if len(found) > count_max:
        raise InvalidInput(
            "keys",
            f"has more than {count_max} keys, which is the limit on this engine",
            "use a fixed number of shards as the keys, and hash each item to its shard",
        )
    return frozenset(checked_key("keys", key) for key in found)


def checked_key(field: str, key: object) -> str:
    if not isinstance(key, str):
        raise InvalidInput(field, f"has a key of type {type(key).__name__}", "convert each key with str()")
    return _checked_text(field, key, KEY_BYTES_MAX)


def checked_share_name(name: str) -> str:
    if "/" in check_name("name", name):
        raise InvalidInput("name", f"{name!r} contains a slash", "use a hyphen or a dot instead")
    return _checked_text("name", name, SHARE_NAME_BYTES_MAX)


def _checked_text(field: str, text: str, bytes_max: int) -> str:
    """Return a plain string, because a subclass such as an enumeration can be formatted differently."""
    text = str.__str__(text)
    size = len(text.encode(errors="replace"))
    if not 1 <= size <= bytes_max:
        raise InvalidInput(field, f"{text[:40]!r} has {size} bytes", f"use 1 to {bytes_max} bytes of UTF-8")
    check_stable_name(check_name(field, text))
    return text
