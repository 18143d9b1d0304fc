"""PURE. The default name of a candidate, ``HOST-PID-RANDOM``, and what it reveals.

Since release 0.4.0 this format is stored data, because the drain of a host finds its candidates by their names.
"""

import re
from typing import Final

_DEFAULT: Final = re.compile(r"(?P<process>(?P<host>.+)-[0-9]+)-[0-9a-f]{8}")


def default_name(host: str, pid: int, random: bytes) -> str:
    """`random` has four bytes. They keep the name unique even if host names and process IDs repeat."""
    return f"{host}-{pid}-{random.hex()}"


def host_of(name: str) -> str:
    """Return the host in a default name, and any other name unchanged."""
    return found["host"] if (found := _DEFAULT.fullmatch(name)) else name


def process_of(name: str) -> str:
    """Return ``HOST-PID`` for a default name, and any other name unchanged."""
    return found["process"] if (found := _DEFAULT.fullmatch(name)) else name


def is_called(candidate: str, name: str) -> bool:
    """Return whether `name` is the candidate's own name or that of its host."""
    return name in (candidate, host_of(candidate))
