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
lazy import incumbent.blocking as blocking  # noqa: PLR0402  - `from incumbent import` would find this name
lazy from incumbent.client import Client
lazy from incumbent.durations import Duration, TimeDelta
lazy from incumbent.leadership.campaign.preference import Preference
lazy from incumbent.leadership.campaign.shutdown import stop_on_sigterm
lazy from incumbent.leadership.connect import Cluster, connect
lazy from incumbent.leadership.election import Campaign, Election
lazy from incumbent.leadership.events import EventKind, Listener, TermEvent
lazy from incumbent.leadership.hosts.hold import Hold
lazy from incumbent.leadership.hosts.options import Healthy, WorkEnder
lazy from incumbent.leadership.operations import Operations
lazy from incumbent.leadership.reasons import Reason, State
lazy from incumbent.leadership.reports.explanation import Statement, StatementCode
lazy from incumbent.leadership.reports.leader import (
    UNKNOWN,
    Candidate,
    ElectionStatus,
    Leader,
    Sighting,
    Unknown,
)
lazy from incumbent.leadership.reports.recorder import Recorder
lazy from incumbent.leadership.reports.scheduled import ScheduledJob
lazy from incumbent.leadership.reports.summary import ElectionKind, ElectionSummary
lazy from incumbent.leadership.results import Handover, Outcome, ResultCode
lazy from incumbent.leadership.state.control import Control, LeaderReply, LeaderRequest, Paused, Successor
lazy from incumbent.leadership.state.history import Record
lazy from incumbent.leadership.support.environment import Environment
lazy from incumbent.leadership.term import Guard, Term
lazy from incumbent.net.tls import TlsFiles
lazy from incumbent.recipes.ticks import Tick

__version__ = "0.9.0"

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


if not TYPE_CHECKING:  # type checkers would accept any misspelt name otherwise

    def __getattr__(name: str) -> Any:
        is_method = name in ("Lock", "Semaphore", "Schedule", "lock", "locked")
        hint = f"; use incumbent.Client(url).{name.lower()}(name)" if is_method else ""
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}{hint}")
