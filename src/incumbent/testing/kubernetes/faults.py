"""Faults between a client and the fake API server."""

import re
from dataclasses import dataclass
from enum import Enum, auto
from typing import Final

VERBS: Final = ("get", "list", "watch", "create", "update", "delete", "version")


class Harm(Enum):
    """What a `Fault` does to a request."""

    REFUSE = auto()
    """Close the connection without executing the request."""
    # the request is carried out; after `seconds` the connection closes without an answer
    DROP_REPLY = auto()
    """Execute the request, but drop the response."""
    DELAY = auto()
    """Execute the request after `seconds`."""
    DELAY_REPLY = auto()
    """Execute the request, and respond after `seconds`."""
    STATUS = auto()
    """Respond with an error without executing the request."""
    STATUS_AFTER = auto()
    """Execute the request, and then respond with an error."""


@dataclass
class Fault:
    """A fault that affects the next `times` matching requests. Append it to `KubernetesFake.faults`."""

    harm: Harm
    verb: str = ""
    """One of get, list, watch, create, update, delete and version. An empty string matches any."""
    name: str = ""
    """A regular expression for the whole Lease name. An empty string matches any. Lists and watches have an
    empty name.
    """
    times: int = 1
    seconds: float = 0.0
    status: int = 500
    retry_after_s: int | None = None
    skip: int = 0
    """The number of matching requests to let through first."""
    message: str = "a planted fault"

    def strikes(self, verb: str, name: str) -> bool:
        """Whether this request is affected. Counts it."""
        if self.times <= 0 or (self.verb and self.verb != verb):
            return False
        if self.name and re.fullmatch(self.name, name) is None:
            return False
        if self.skip > 0:
            self.skip -= 1
            return False
        self.times -= 1
        return True
