"""Cgroups of version 2: the kernel kills all their processes at once, and reports when none is left."""

import os
from contextlib import suppress
from pathlib import Path
from typing import Final

MOUNTS = Path("/proc/self/mountinfo")
OWN = Path("/proc/self/cgroup")
UNLIMITED: Final = {
    "memory.max": "max",
    "memory.high": "max",
    "memory.swap.max": "max",
    "cpu.max": "max",
    "cpu.weight": "100",
    "cpuset.cpus": "",
}
"""The files by which runtimes size their heaps and thread pools, each with its first word when nothing is set."""


def own_cgroup() -> Path | None:
    """The directory of the cgroup in which this process is. None: there is no cgroup file system of version 2 here."""
    try:
        lines = OWN.read_text().splitlines()
        mounts = [line.split() for line in MOUNTS.read_text().splitlines()]
    except OSError:
        return None
    inside = next((line.removeprefix("0::") for line in lines if line.startswith("0::")), None)
    for fields in mounts:
        kind, root, directory = fields[fields.index("-") + 1], fields[3], fields[4]
        if kind == "cgroup2" and inside is not None and inside.startswith(root):
            return Path(directory) / inside.removeprefix(root).lstrip("/")
    return None


def can_use_cgroups() -> bool:
    """Whether this process may make cgroups below its own, and move processes into them."""
    above = own_cgroup()
    return above is not None and all(os.access(path, os.W_OK) for path in (above, above / "cgroup.procs"))


def has_limits(cgroup: Path) -> bool:
    """Whether it limits memory or CPU. The limits apply to a cgroup below it too, but a program there can't read them."""
    for name, unlimited in UNLIMITED.items():
        with suppress(OSError):  # this controller is not enabled
            if (cgroup / name).read_text().strip().partition(" ")[0] != unlimited:
                return True
    return False


class Cgroup:
    """One cgroup. A process that joins it stays there with all its descendants, whatever session or parent they choose."""

    def __init__(self, path: Path) -> None:
        self.path = path

    def create(self) -> None:
        """Raises OSError if this process may not create it, or may not move processes into it."""
        if not os.access(self.path.parent / "cgroup.procs", os.W_OK):
            raise PermissionError(f"this user cannot move processes in the cgroup {self.path.parent}")
        self.path.mkdir()
        if not (self.path / "cgroup.kill").exists():
            self.remove()
            raise FileNotFoundError("this kernel has no cgroup.kill, which needs Linux 5.14")

    def join(self, pid: int = 0) -> None:
        """Move a process into it, by default the calling one. It may belong to another user. Raises OSError."""
        (self.path / "cgroup.procs").write_text(str(pid))

    def kill(self) -> None:
        """Kill every process in it, frozen ones too, and those of other users."""
        with suppress(FileNotFoundError):
            (self.path / "cgroup.kill").write_text("1")

    def is_empty(self) -> bool:
        """Whether the kernel says that every process that was in it is dead. Zombies are dead."""
        try:
            return "populated 0" in (self.path / "cgroup.events").read_text()
        except FileNotFoundError:
            return True  # only an empty cgroup can be removed

    def remove(self) -> None:
        """With the cgroups that its processes made inside."""
        for directory, _, _ in os.walk(self.path, topdown=False):
            with suppress(OSError):
                Path(directory).rmdir()
