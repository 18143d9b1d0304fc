"""Leader election and distributed locks for Python.

At most one process leads or holds a lock at a time, and another takes over if it fails::

    client = incumbent.Client("postgresql://db/app")  # at import time

    with client.lock("order-17") as term:  # or `async with`
        ship(fencing_token=term.token)

    client.election("mail").run(send_mail)  # or `await ….run_async(send_mail)`
    client.schedule("report", every="1h").run(send_report)

See also `incumbent.contrib` (FastAPI, Django, Celery and APScheduler), `incumbent.fencing`, `incumbent.recipes`,
`incumbent.errors` and `incumbent.testing`.
"""

import sys
from typing import TYPE_CHECKING, Any

from incumbent.errors import (
    EngineError,
    EngineUnavailable,
    IncumbentError,
    InvalidInput,
    LeadershipLost,
    LeaseTooShort,
    LockTaken,
    NotAllowed,
    OutcomeUnknown,
    Overloaded,
    RetryLater,
    SessionGone,
    StaleToken,
    Unsupported,
)

if TYPE_CHECKING:
    from incumbent import blocking
    from incumbent.client import Client
    from incumbent.durations import Duration, TimeDelta
    from incumbent.leadership.campaign.preference import Preference
    from incumbent.leadership.campaign.shutdown import stop_on_sigterm
    from incumbent.leadership.connect import Cluster, connect
    from incumbent.leadership.election import Campaign, Election
    from incumbent.leadership.events import EventKind, Listener, TermEvent
    from incumbent.leadership.hosts.hold import Hold
    from incumbent.leadership.hosts.options import Healthy, WorkEnder
    from incumbent.leadership.operations import Operations
    from incumbent.leadership.reasons import Reason, State
    from incumbent.leadership.reports.explanation import Statement, StatementCode
    from incumbent.leadership.reports.leader import (
        UNKNOWN,
        Candidate,
        ElectionStatus,
        Leader,
        Sighting,
        Unknown,
    )
    from incumbent.leadership.reports.recorder import Recorder
    from incumbent.leadership.reports.scheduled import ScheduledJob
    from incumbent.leadership.reports.summary import ElectionKind, ElectionSummary
    from incumbent.leadership.results import Handover, Outcome, ResultCode
    from incumbent.leadership.state.control import Control, LeaderReply, LeaderRequest, Paused, Successor
    from incumbent.leadership.state.history import Record
    from incumbent.leadership.support.environment import Environment
    from incumbent.leadership.term import Guard, Term
    from incumbent.net.tls import TlsFiles
    from incumbent.recipes.ticks import Tick

__version__ = "0.9.0.dev0"

__all__ = [
    "UNKNOWN",
    "Campaign",
    "Candidate",
    "Client",
    "Cluster",
    "Control",
    "Duration",
    "Election",
    "ElectionKind",
    "ElectionStatus",
    "ElectionSummary",
    "EngineError",
    "EngineUnavailable",
    "Environment",
    "EventKind",
    "Guard",
    "Handover",
    "Healthy",
    "Hold",
    "IncumbentError",
    "InvalidInput",
    "Leader",
    "LeaderReply",
    "LeaderRequest",
    "LeadershipLost",
    "LeaseTooShort",
    "Listener",
    "LockTaken",
    "NotAllowed",
    "Operations",
    "Outcome",
    "OutcomeUnknown",
    "Overloaded",
    "Paused",
    "Preference",
    "Reason",
    "Record",
    "Recorder",
    "ResultCode",
    "RetryLater",
    "ScheduledJob",
    "SessionGone",
    "Sighting",
    "StaleToken",
    "State",
    "Statement",
    "StatementCode",
    "Successor",
    "Term",
    "TermEvent",
    "Tick",
    "TimeDelta",
    "TlsFiles",
    "Unknown",
    "Unsupported",
    "WorkEnder",
    "blocking",
    "connect",
    "stop_on_sigterm",
]

# Most of these import asyncio, which a program that needs only the errors should not pay for. So each is imported on first use.
_HOMES = {
    "Campaign": "leadership.election",
    "Candidate": "leadership.reports.leader",
    "Client": "client",
    "Cluster": "leadership.connect",
    "Control": "leadership.state.control",
    "Duration": "durations",
    "Election": "leadership.election",
    "ElectionKind": "leadership.reports.summary",
    "ElectionStatus": "leadership.reports.leader",
    "ElectionSummary": "leadership.reports.summary",
    "Environment": "leadership.support.environment",
    "EventKind": "leadership.events",
    "Guard": "leadership.term",
    "Handover": "leadership.results",
    "Healthy": "leadership.hosts.options",
    "Hold": "leadership.hosts.hold",
    "Leader": "leadership.reports.leader",
    "LeaderReply": "leadership.state.control",
    "LeaderRequest": "leadership.state.control",
    "Listener": "leadership.events",
    "Operations": "leadership.operations",
    "Outcome": "leadership.results",
    "Paused": "leadership.state.control",
    "Preference": "leadership.campaign.preference",
    "Reason": "leadership.reasons",
    "Record": "leadership.state.history",
    "Recorder": "leadership.reports.recorder",
    "ResultCode": "leadership.results",
    "ScheduledJob": "leadership.reports.scheduled",
    "Sighting": "leadership.reports.leader",
    "State": "leadership.reasons",
    "Statement": "leadership.reports.explanation",
    "StatementCode": "leadership.reports.explanation",
    "Successor": "leadership.state.control",
    "Term": "leadership.term",
    "TermEvent": "leadership.events",
    "Tick": "recipes.ticks",
    "TimeDelta": "durations",
    "TlsFiles": "net.tls",
    "UNKNOWN": "leadership.reports.leader",
    "Unknown": "leadership.reports.leader",
    "WorkEnder": "leadership.hosts.options",
    "connect": "leadership.connect",
    "stop_on_sigterm": "leadership.campaign.shutdown",
}


def _set_public_paths() -> None:
    """Give every export that is loaded by now its public path, including those that a program receives and never imports."""
    from incumbent._public import set_public_module

    loaded = (getattr(sys.modules.get(f"{__name__}.{home}"), name, None) for name, home in _HOMES.items())
    set_public_module(__name__, loaded)


if not TYPE_CHECKING:  # type checkers would accept any misspelt name otherwise

    def __getattr__(name: str) -> Any:
        if name not in _HOMES and name != "blocking":
            is_method = name in ("Lock", "Semaphore", "Schedule", "lock", "locked")
            hint = f"; use incumbent.Client(url).{name.lower()}(name)" if is_method else ""
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}{hint}")
        from importlib import import_module

        if name == "blocking":
            return import_module("incumbent.blocking")
        value = globals()[name] = getattr(import_module(f"{__name__}.{_HOMES[name]}"), name)
        _set_public_paths()
        return value


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__})
