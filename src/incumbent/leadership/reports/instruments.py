"""Reports every campaign of this process to metrics and tracing, whichever cluster object it belongs to."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final, Protocol, TypeAlias

from incumbent.leadership.events import TermEvent
from incumbent.leadership.reports import tracing
from incumbent.leadership.state.shares import WorkerReport


class CampaignReport(Protocol):
    """Follows one campaign. Called on the event loop, so it must not block."""

    def tell(self, event: TermEvent) -> None: ...

    def close(self) -> None:
        """The campaign is over, with or without a term."""
        ...


Instrument: TypeAlias = Callable[[str, str], CampaignReport]
"""Called with the election and the candidate when a campaign begins."""

INSTRUMENTS: Final = list[Instrument]()
_share_workers: Final = list[tuple[str, Callable[[], WorkerReport]]]()


@contextmanager
def running_share(group: str, report: Callable[[], WorkerReport]) -> Iterator[None]:
    """Include a worker in `share_reports` during the block."""
    _share_workers.append((group, report))
    try:
        yield
    finally:
        _share_workers.remove((group, report))


def share_reports() -> list[tuple[str, WorkerReport]]:
    """Return the group and the current report of each share that this process works for. Any thread can call this."""
    return [(group, report()) for group, report in _share_workers.copy()]


def report_campaign(election: str, candidate: str) -> CampaignReport | None:
    """Start the reports of a campaign. None if the application uses no instrument."""
    if not INSTRUMENTS and not tracing.is_imported():
        return None
    instruments: list[Instrument] = [*INSTRUMENTS]
    with tracing.logged_failure(election):
        if tracing.is_enabled():
            instruments.append(tracing.CampaignSpans)
    return _Reports(instruments, election, candidate) if instruments else None


def declare_election(election: str) -> None:
    """Create the metrics of an election before its first campaign, which an outage may delay indefinitely."""
    _Reports([*INSTRUMENTS], election, "").close()


class _Reports:
    """Calls each report. An error in one is logged, and never affects the election."""

    def __init__(self, instruments: list[Instrument], election: str, candidate: str) -> None:
        self._election = election
        self._reports = list[CampaignReport]()
        for instrument in instruments:
            with tracing.logged_failure(election):
                self._reports.append(instrument(election, candidate))

    def tell(self, event: TermEvent) -> None:
        self._each(lambda report: report.tell(event))

    def close(self) -> None:
        self._each(lambda report: report.close())
        self._reports.clear()

    def _each(self, call: Callable[[CampaignReport], None]) -> None:
        for report in self._reports:
            with tracing.logged_failure(self._election):
                call(report)
