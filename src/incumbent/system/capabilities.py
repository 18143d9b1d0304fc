"""Finds out what this process can do, by trying the calls. Features and `incumbent doctor` both ask here.

Each function returns the reason why something is unavailable, or "" if it works.
"""

import os
import sys

from incumbent.errors import Unsupported
from incumbent.system import native
from incumbent.system.clock import BoottimeClock, TimerFd, boot_id
from incumbent.system.helper_call import interpreter
from incumbent.system.linux import is_macos_or_windows
from incumbent.system.process import pid_namespace, read_own_start_ticks
from incumbent.system.shortage import is_shortage
from incumbent.system.syscalls import has_pidfd, memfd_create, pidfd_open, pidfd_send_signal


def why_no_proof_of_death() -> str:
    """For the fast failover."""
    if not is_macos_or_windows() and not has_pidfd():
        return "pidfd_open is missing or forbidden (it needs Linux 5.3)"
    try:
        return "" if pid_namespace(read_own_start_ticks()) else "/proc is not mounted"
    except OSError as error:
        return _unless_temporary("reading /proc", error)


def why_no_guardian() -> str:
    return why_no_proof_of_death() or _why_no_helper()


def why_no_sleep_time() -> str:
    """For leases that expire while the machine sleeps."""
    return "" if BoottimeClock.counts_suspend else "this platform's clock may stop during suspend"


def why_no_watchdog() -> str:
    """For on_stuck="kill"."""
    if reason := _why_not_linux() or why_no_guardian():
        return reason
    try:
        TimerFd().close()
        pidfd = pidfd_open(os.getpid())
        try:
            pidfd_send_signal(pidfd, 0)
        finally:
            native.close(pidfd)
    except OSError as error:
        return _unless_temporary("timerfd_create or pidfd_send_signal", error)
    return ""


def why_no_run() -> str:
    """For `incumbent run`."""
    if reason := _why_not_linux() or why_no_guardian():
        return reason
    try:
        TimerFd().close()
        native.close(memfd_create("incumbent-probe"))
    except OSError as error:
        return _unless_temporary("timerfd_create or memfd_create", error)
    return ""


def why_no_resume() -> str:
    """For `resume=`."""
    try:
        boot_id()
    except Unsupported as error:
        return _why_not_linux() or str(error)
    except OSError as error:
        return _why_not_linux() or _unless_temporary("reading boot_id", error)
    return _why_not_linux()


def _why_not_linux() -> str:
    name = {"darwin": "macOS", "win32": "Windows"}.get(sys.platform, sys.platform)
    return "" if name == "linux" else f"it is not available on {name}"


def _why_no_helper() -> str:
    return "" if interpreter() else "no Python interpreter was found to start a helper process"


def _unless_temporary(calls: str, error: OSError) -> str:
    return "" if is_shortage(error) else f"{calls} fails ({os.strerror(error.errno or 0)})"
