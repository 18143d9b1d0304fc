"""The interface through which the fault-injection tests use `incumbent.Recorder`."""

from incumbent.leadership.events import TermEvent
from incumbent.leadership.reports import recorder as public

CLOCK = public.CLOCK
process_name = public.Recorder.process_name


class ClosableRecorder(public.Recorder):
    def close(self) -> None:
        """A recorder keeps no file open."""


Recorder = ClosableRecorder


class TermRecorder:
    """A listener for programs that read the clock and check their term themselves."""

    def __init__(self, recorder: public.Recorder) -> None:
        self._recorder = recorder

    def __call__(self, event: TermEvent) -> None:
        self._recorder(event)

    def acting(self, election: str, candidate: str, token: int, *, time_ns: int) -> None:
        self._recorder._acting(election, candidate, token, time_ns)  # noqa: SLF001
