"""Settings for all tests. Its being here also puts the repository's root on the path, whichever part is run alone."""

import gc
import signal

import pytest
from hypothesis import HealthCheck, settings

pytest_plugins = [
    "tests.closing",
    "tests.leaks",
    "tests.loops.plugin",
    "tests.skips",
    "tests.tiers.failures",
    "tests.tiers.membership",
    "tests.tiers.pacing",
    "tests.tiers.parts",
]

# No deadline per example: a busy machine is no fault of the code. A failure prints the line that replays it.
settings.register_profile(
    "random",
    settings.get_profile("default"),
    deadline=None,
    print_blob=True,
    suppress_health_check=[HealthCheck.too_slow],
)
# The same examples in every run, with or without CI=true. For new ones, pass --hypothesis-profile=random.
settings.register_profile("incumbent", settings.get_profile("random"), derandomize=True, database=None)
settings.load_profile("incumbent")

# A shell starts what a script runs in its background with these ignored, and children would inherit that: tests that send them to
# a child would wait for ever. Of a handler children inherit nothing, and the tests themselves still do not end.
for number in (signal.SIGINT, signal.SIGQUIT, signal.SIGHUP):
    if signal.getsignal(number) is signal.SIG_IGN:
        signal.signal(number, lambda *_: None)


@pytest.hookimpl(wrapper=True)
def pytest_collection():
    """Finding the tests creates many objects and little garbage, so garbage collection only slows it down."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.enable()


def pytest_collection_finish():
    """A full garbage collection over all imported modules and collected tests would outlast short timeouts."""
    gc.collect()
    gc.freeze()


@pytest.fixture
def no_sigterm_handler(monkeypatch):
    """Hides what earlier tests have left behind, such as a scheduler that they never shut down."""
    from incumbent.leadership.campaign import shutdown

    monkeypatch.setattr(shutdown, "_shutdown", shutdown._Shutdown())
    before = signal.signal(signal.SIGTERM, signal.SIG_DFL)
    yield
    signal.signal(signal.SIGTERM, before)
