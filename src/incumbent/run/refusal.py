"""Explains why COMMAND can't be started or couldn't be stopped, before campaigning where that is possible."""

import errno
import re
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
SCRIPT_HEAD_BYTES: Final = 256
"""How much of a script the kernel reads."""
_INTERPRETER: Final = re.compile(
    rb"#![ \t]*(?P<interpreter>[^ \t\n\0]+)"
    rb"(?=[ \t\n\0])"  # the path is not cut off
    rb"(?:[ \t]+(?P<name>\w[\w.+-]*\r?)[ \t]*\n)?"  # one plain argument, as in `#!/usr/bin/env python3`
)


def can_isolate() -> bool:
    """Whether this process has the capability that `--isolate` needs."""
    effective = Path("/proc/self/status").read_bytes().partition(b"CapEff:")[2].split()[0]
    return bool(int(effective, 16) >> CAP_SYS_ADMIN & 1)


def refusal(command: str) -> tuple[int, str] | None:
    """Why this command is not even tried: an exit code, and the reason. None: it can be."""
    path = shutil.which(command)
    if path is None:
        if _files_named(command):
            return EXIT_CANNOT_EXECUTE, f"{command} is not executable by this user"
        return EXIT_NOT_FOUND, f"{command} was not found"
    status = Path(path).stat()
    if status.st_mode & stat.S_ISUID and os.geteuid() not in (0, status.st_uid) and not can_use_cgroups():
        return (
            EXIT_OWN_ERROR,
            f"{command} runs as another user, so it could not be stopped; use `sudo incumbent run …`",
        )
    return None


def start_failure(command: str, error: int) -> tuple[int, str]:
    """Return the exit code and the cause for the errno of a failed exec."""
    if error != errno.ENOENT:
        return EXIT_CANNOT_EXECUTE, f"{command} cannot be executed: {os.strerror(error)}"
    if not _files_named(command):
        return EXIT_NOT_FOUND, f"{command} was not found"
    unknown = f"{command} exists, but its interpreter or its dynamic loader was not found"
    return EXIT_NOT_FOUND, missing_interpreter(command) or unknown


def missing_interpreter(command: str) -> str | None:
    """Return the cause if the command is a script whose interpreter doesn't exist."""
    causes = [_missing_interpreter_of(path) for path in _files_named(command)]
    # After such a script, exec tries the next directory of PATH.
    return causes[0] if causes and all(causes) else None


def _missing_interpreter_of(path: Path) -> str | None:
    try:
        with path.open("rb") as file:
            found = _INTERPRETER.match(file.read(SCRIPT_HEAD_BYTES))
    except OSError:
        return None  # a program need not be readable
    name = None if found is None else _missing_program(found)
    if name is None:
        return None
    if name.endswith("\r"):
        return f"{path} has Windows line ends (CRLF), so its interpreter was not found; convert it to LF"
    return f"the interpreter {name} of {path} was not found; install it, or correct the #! line"


def _missing_program(line: re.Match[bytes]) -> str | None:
    interpreter: str = os.fsdecode(line["interpreter"])
    if not os.path.exists(interpreter):
        return interpreter
    if Path(interpreter).name != "env" or line["name"] is None:
        return None
    name = os.fsdecode(line["name"])
    return None if _files_named(name) else name


def _files_named(command: str) -> list[Path]:
    directories = [""] if "/" in command else os.environ.get("PATH", os.defpath).split(os.pathsep)
    paths = [Path(directory) / command for directory in directories]
    return [path for path in paths if os.path.exists(path)]
