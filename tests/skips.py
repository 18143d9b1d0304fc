"""The pytest plugin that decides when a test may be skipped.

A test is skipped if it raises NotAvailable or FetchFailed, or is marked `linux` and runs elsewhere. With
INCUMBENT_TEST_STRICT=1, which `.ci/run` sets, a skip is a failure unless the test does not apply, or this machine
really lacks what the reason names.
"""

import os
import re
import shutil
import socket
import subprocess
import sys
from functools import cache

import pytest

from tests.servers.packages import ROOT, FetchFailed, NotAvailable, has_debian_packages, is_strict

NOT_APPLICABLE = (
    "does not apply",
    "only Raft has witnesses",
    "the engine does not declare",
    "this service cannot be restarted",
    "this harness cannot kill a client",
    # `make interop` and `make test-versions` run these on the versions that they apply to.
    "only the fake has",
    "needs a real API server",
    "cannot raise revisions",
    "only MySQL caches logins",
    "MariaDB shows every user that it replicates",
)


def has_ipv6():
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        return False
    return True


@cache
def accepted_reasons():
    git = ["git", "-C", ROOT, "cat-file", "-e", "d909ef1"]
    present = {
        "root|pid namespace|can be mounted": os.geteuid() == 0,
        "`ip`|iproute2": shutil.which("ip"),
        "needs Linux": sys.platform == "linux",
        "C compiler": shutil.which("cc") or shutil.which("gcc"),
        "systemd": shutil.which("systemd-analyze"),
        "no IPv6": has_ipv6(),
        "packages of Debian": has_debian_packages(),
        "clone": shutil.which("git") and not subprocess.run(git, capture_output=True, check=False).returncode,
    }
    return re.compile("|".join([*NOT_APPLICABLE, *(what for what, found in present.items() if not found)]))


def reject_needless_skip(report):
    if report.skipped and is_strict() and not hasattr(report, "wasxfail"):
        reason = report.longrepr[2]
        if not accepted_reasons().search(reason):
            report.outcome = "failed"
            report.longrepr = f"{reason}\nThis machine should be able to run this test; see tests/skips.py."
    return report


def pytest_itemcollected(item):
    if item.get_closest_marker("linux") and sys.platform != "linux":
        item.add_marker(pytest.mark.skip(reason="needs Linux"))


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport(item, call):
    report = yield
    missing = NotAvailable if is_strict() else (NotAvailable, FetchFailed)
    if call.excinfo is not None and call.excinfo.errisinstance(missing):
        report.outcome = "skipped"
        report.longrepr = (str(item.path), item.location[1] + 1, f"Skipped: {call.excinfo.value}")
    return reject_needless_skip(report)


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report():
    return reject_needless_skip((yield))
