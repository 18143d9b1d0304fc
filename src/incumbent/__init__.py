"""Leader election for Python: exactly one leader, replaced safely, with a fencing token.

    async with incumbent.connect("local:///var/lib/app", ttl=5.0) as cluster:
        async with cluster.election("scheduler").campaign() as term:   # waits until elected
            await work(fencing_token=term.token)                       # cancelled before the lease can expire

`__all__` has all public names. Others are in the `api` modules, `incumbent.recipes`, `incumbent.fencing` and `incumbent.testing`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from incumbent import _moved
from incumbent.errors import (
    EngineError,
    EngineUnavailable,
    IncumbentError,
    InvalidInput,
    LeadershipLost,
    LeaseTooShort,
    NotAllowed,
    OutcomeUnknown,
    Overloaded,
    SessionGone,
    StaleToken,
    Unsupported,
)

if TYPE_CHECKING:
    from incumbent import blocking
    from incumbent.leadership.connect import Cluster, connect
    from incumbent.leadership.election import Election
    from incumbent.leadership.events import EventKind, TermEvent
    from incumbent.leadership.results import Handover, Outcome
    from incumbent.leadership.rules.history import Record
    from incumbent.leadership.rules.leader import UNKNOWN, Candidate, Leader
    from incumbent.leadership.rules.lease import Reason, State
    from incumbent.leadership.rules.preference import Preference
    from incumbent.leadership.term import Term

__version__ = "0.3.0"

_moved.install()

__all__ = [
    "UNKNOWN",
    "Candidate",
    "Cluster",
    "Election",
    "EngineError",
    "EngineUnavailable",
    "EventKind",
    "Handover",
    "IncumbentError",
    "InvalidInput",
    "Leader",
    "LeadershipLost",
    "LeaseTooShort",
    "NotAllowed",
    "Outcome",
    "OutcomeUnknown",
    "Overloaded",
    "Preference",
    "Reason",
    "Record",
    "SessionGone",
    "StaleToken",
    "State",
    "Term",
    "TermEvent",
    "Unsupported",
    "blocking",
    "connect",
]

# These import asyncio, which takes 45 ms, most of the time that the import may take. A program that needs only the errors,
# such as a resource that checks tokens, should not pay for it. So they are imported at their first use.
_HOMES = {
    "UNKNOWN": "rules.leader",
    "Candidate": "rules.leader",
    "Handover": "results",
    "Outcome": "results",
    "Record": "rules.history",
    "Cluster": "connect",
    "Election": "election",
    "EventKind": "events",
    "Leader": "rules.leader",
    "Preference": "rules.preference",
    "Reason": "rules.lease",
    "State": "rules.lease",
    "Term": "term",
    "TermEvent": "events",
    "connect": "connect",
}


if not TYPE_CHECKING:  # type checkers would accept any misspelt name otherwise

    def __getattr__(name: str) -> Any:
        if name not in _HOMES and name != "blocking":
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        from importlib import import_module

        if name == "blocking":
            return import_module("incumbent.blocking")
        # The name is stored, so this runs once for each. Otherwise the import of the module `connect` would hide the function
        # `connect`.
        value = globals()[name] = getattr(import_module(f"incumbent.leadership.{_HOMES[name]}"), name)
        return value


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__})
