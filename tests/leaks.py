"""The pytest plugin that keeps one failure from causing another.

A failed test may leave a socket or a task behind. Warnings are errors here, so its ResourceWarning would fail
whichever test is running when the garbage collector finds it.
"""

import gc
import sys
import warnings

import pytest

FAILED = pytest.StashKey[bool]()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item):
    report = yield
    if report.failed:
        item.stash[FAILED] = True
    return report


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item):
    result = yield
    if item.stash.get(FAILED, False):
        with warnings.catch_warnings(action="ignore"), pytest.MonkeyPatch.context() as patch:
            patch.setattr(sys, "unraisablehook", lambda _: None)
            # pytest keeps the exception here, and with it the test's local variables.
            for name in ("last_exc", "last_type", "last_value", "last_traceback"):
                vars(sys).pop(name, None)
            gc.collect()
    return result
