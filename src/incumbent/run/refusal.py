"""Finds out before standing that COMMAND could not run, or could not be ended."""

from __future__ import annotations

import shutil
import stat
from pathlib import Path
from typing import Final

from incumbent.run.options import EXIT_CANNOT_EXECUTE, EXIT_NOT_FOUND, EXIT_OWN_ERROR
from incumbent.system.cgroup import can_use_cgroups
from incumbent.system.linux import os

CAP_SYS_ADMIN: Final = 21  # linux/capability.h
STARTS_ELSEWHERE: Final = frozenset({"docker", "systemd-run", "tmux"})
"""These have a service start the work, below another parent. Nothing here can prove that it has ended."""


def can_isolate() -> bool:
    """Whether this process has the capability that `--isolate` needs."""
    effective = Path("/proc/self/status").read_bytes().partition(b"CapEff:")[2].split()[0]
    return bool(int(effective, 16) >> CAP_SYS_ADMIN & 1)


def refusal(command: str) -> tuple[int, str] | None:
    """Why this command is not even tried: an exit code, and the reason. None: it can be."""
    path = shutil.which(command)
    if path is None:
        directories = [""] if "/" in command else os.environ.get("PATH", os.defpath).split(os.pathsep)
        if any((Path(directory) / command).exists() for directory in directories):
            return EXIT_CANNOT_EXECUTE, f"{command} is not executable by this user"
        return EXIT_NOT_FOUND, f"{command} was not found"
    status = Path(path).stat()
    if status.st_mode & stat.S_ISUID and os.geteuid() not in (0, status.st_uid) and not can_use_cgroups():
        return (
            EXIT_OWN_ERROR,
            f"{command} runs as another user, so it could not be stopped; use `sudo incumbent run …`",
        )
    return None
