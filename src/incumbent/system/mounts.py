"""Finds out whether other hosts can use a directory too. Locks on a shared file system do not exclude processes of other hosts."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final

from incumbent.errors import InvalidInput

MOUNTINFO: Final = Path("/proc/self/mountinfo")
SHARED_DISKS: Final = frozenset({"gfs2", "ocfs2"})
"""These use a block device, as local file systems do, but several hosts can mount it at the same time."""
LOCAL_FILE_SYSTEMS: Final = frozenset(
    {
        *("btrfs", "zfs", "bcachefs", "ext4", "xfs", "jffs2", "ubifs"),
        *("tmpfs", "ramfs", "rootfs", "devtmpfs", "proc", "sysfs"),
        *(
            "overlay",
            "aufs",
            "shiftfs",
            "simfs",
            "fuse.fuse-overlayfs",
            "lxfs",
            "wslfs",
        ),  # used by containers
        *(
            "ecryptfs",
            "fuse.bindfs",
            "fuse.cryfs",
            "fuse.encfs",
            "fuse.gocryptfs",
            "fuse.mergerfs",
            "fuse.securefs",
        ),
    }
)
"""Local file systems without a block device, by name. Every other file system without a block device may be shared: an object store can be
mounted under any name."""


_OCTAL: Final = re.compile(r"\\([0-7]{3})")  # the escapes of mountinfo


def refuse_network_file_system(field: str, directory: Path, mountinfo: Path = MOUNTINFO) -> None:
    """Raises InvalidInput. Locks, shared memory, boot ids and pids have a meaning on one host only (P50)."""
    kind = kind_of(directory, mountinfo)
    if may_be_shared(kind):
        raise InvalidInput(
            field,
            f"{directory} is on a file system that other hosts may write to as well ({kind}), where locks do not hold",
            "name a directory on a local disk",
        )


def may_be_shared(kind: str) -> bool:
    """Whether other hosts may write to a file system of this kind, as `kind_of` returns it."""
    return kind != "" and kind not in LOCAL_FILE_SYSTEMS


def kind_of(directory: Path, mountinfo: Path = MOUNTINFO) -> str:
    """The kind of file system that a directory is on. "" for a local disk, or on a platform that does not tell it."""
    try:
        text = mountinfo.read_text(errors="surrogateescape")
    except OSError:
        return ""  # without /proc the kind is unknown, and only the locks protect
    found, depth = "", -1
    for line in text.splitlines():
        mount, _, rest = line.partition(" - ")
        _, _, device, _, place, *_ = mount.split(" ")
        point = Path(_OCTAL.sub(lambda octal: chr(int(octal[1], 8)), place))
        if directory.is_relative_to(point) and len(point.parts) >= depth:
            kind, depth = rest.split(" ")[0], len(point.parts)
            # The device number 0:… means that there is no block device (proc_pid_mountinfo(5)).
            found = kind if device.startswith("0:") or kind in SHARED_DISKS else ""
    return found
