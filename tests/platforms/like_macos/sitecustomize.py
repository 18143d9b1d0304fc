"""With this folder on PYTHONPATH, Python on Linux takes the code paths for macOS, and loses what macOS lacks."""

import asyncio  # noqa: F401  - the standard library must see the real platform
import ctypes.util  # noqa: F401
import os
import select
import signal
import socket
import sys
import sysconfig
import time
import urllib.request  # noqa: F401
import uuid  # noqa: F401

LINUX_ONLY = {
    os: ("fdatasync", "memfd_create", "pidfd_open", "posix_fadvise", "timerfd_create", "waitid"),
    select: ("epoll",),
    signal: ("pidfd_send_signal", "sigtimedwait", "sigwaitinfo"),
    socket: ("SO_PEERCRED", "TCP_KEEPIDLE", "TCP_USER_TIMEOUT"),
    time: ("CLOCK_BOOTTIME",),
}
OPENING = ("open", "os.listdir", "os.scandir")


def hide_linux(event, arguments):
    if event in OPENING and str(arguments[0]).startswith(("/proc", "/sys/")):
        raise FileNotFoundError(2, "No such file or directory", arguments[0])
    if event == "ctypes.dlsym" and arguments[1] in ("prctl", "syscall"):
        raise AttributeError(arguments[1])


sysconfig.get_config_vars()
for module, names in LINUX_ONLY.items():
    for name in names:
        vars(module).pop(name, None)
sys.platform = "darwin"
sys.addaudithook(hide_linux)
