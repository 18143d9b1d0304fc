"""Reports every campaign of this process to metrics and tracing, whichever cluster object it belongs to."""

from collections.abc import Callable
from typing import Final, Protocol

from incumbent.leadership.events import TermEvent
from incumbent.leadership.reports import tracing
from incumbent.leadership.state.shares import WorkerReport


class CampaignReport(Protocol):
    """Follows one campaign. Called on the event loop, so it must not block."""

    def tell(self, event: TermEvent) -> None: ...

    def close(self) -> None:
        """The campaign is over, with or without a term."""
        ...


type Instrument = Callable[[str, str], CampaignReport]
"""Called with the election and the candidate when a campaign begins."""

INSTRUMENTS: Final = list[Instrument]()
SHARE_INSTRUMENTS: Final = list[Callable[[str, WorkerReport, WorkerReport], None]]()
"""Called with a share's group, and the previous and the new report of one of its workers."""


def report_campaign(election: str, candidate: str) -> CampaignReport | None:
    """Start the reports of a campaign. None if the application uses no instrument."""
    if not INSTRUMENTS and not tracing.is_imported():
        return None
    instruments: list[Instrument] = [*INSTRUMENTS]
    with tracing.logged_failure(election):
        if tracing.is_enabled():
            instruments.append(tracing.CampaignSpans)
    return _Reports(instruments, election, candidate) if instruments else None


class ShareReports:
    """Passes one worker's reports to the instruments, including those that are added later."""

    def __init__(self, group: str) -> None:
        self._group = group
        self._last = dict[object, WorkerReport]()

    def tell(self, report: WorkerReport) -> None:
        for instrument in SHARE_INSTRUMENTS.copy():
            before = self._last.get(instrument)
            if report != before:
                self._last[instrument] = report
                with tracing.logged_failure(self._group):
                    instrument(self._group, before or WorkerReport(), report)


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
