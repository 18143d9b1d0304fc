"""Finds out whether other hosts can use a directory too. Locks on a shared file system do not exclude processes of other hosts."""

import ctypes
import os
import re
import struct
import sys
from contextlib import suppress
from pathlib import Path
from typing import Final
lazy import subprocess

from incumbent.errors import InvalidInput
from incumbent.system import linux, native
lazy from incumbent.system import windows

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

SHARED_MAGIC_NUMBERS: Final = {
    0x6969: "nfs", 0x517B: "smb", 0xFF534D42: "cifs", 0xFE534D42: "smb2", 0x65735546: "fuse", 0x01021997: "9p",
    0x00C36400: "ceph", 0x5346414F: "afs", 0x6B414653: "afs", 0x01161970: "gfs2", 0x7461636F: "ocfs2",
    0x0BD00BD0: "lustre", 0x47504653: "gpfs", 0x786F4256: "vboxsf",
}  # fmt: skip
"""What statfs(2) reports for them on Linux."""
STATFS_BYTES_MAX: Final = 256
DF_TIMEOUT_S: Final = 30.0

_OCTAL: Final = re.compile(r"\\([0-7]{3})")  # the escapes of mountinfo


def refuse_network_file_system(field: str, directory: Path, mountinfo: Path = MOUNTINFO) -> None:
    """Raises InvalidInput. Locks, shared memory, boot ids and pids have a meaning on one host only."""
    kind = kind_of(directory, mountinfo)
    if may_be_shared(kind):
        raise InvalidInput(
            field,
            f"{directory} is on a file system that other hosts may also write to ({kind}), where file locks "
            "are unreliable",
            "use a directory on a local disk",
        )


def may_be_shared(kind: str) -> bool:
    """Whether other hosts may write to a file system of this kind, as `kind_of` returns it."""
    return kind != "" and kind not in LOCAL_FILE_SYSTEMS


def kind_of(directory: Path, mountinfo: Path = MOUNTINFO) -> str:
    """The kind of file system that a directory is on. "" for a local disk."""
    text = None
    if linux.is_linux():
        with suppress(OSError):
            text = mountinfo.read_text(errors="surrogateescape")
    if text is None:
        existing = next((path for path in (directory, *directory.parents) if path.exists()), directory)
        return _kind_without_proc(existing)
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


def _kind_without_proc(directory: Path) -> str:
    if sys.platform == "win32":
        return windows.drive_kind(directory)
    elif sys.platform == "linux":
        return _kind_by_statfs(directory)
    else:
        return _kind_by_df(directory)


def _kind_by_statfs(directory: Path) -> str:
    found = ctypes.create_string_buffer(STATFS_BYTES_MAX)
    if linux.c_library().statfs(os.fsencode(directory), found) != 0:
        return f"unknown, because statfs fails: {os.strerror(ctypes.get_errno())}"
    return SHARED_MAGIC_NUMBERS.get(struct.unpack_from("@L", found)[0] & 0xFFFF_FFFF, "")


def _kind_by_df(directory: Path) -> str:
    """`df -l` prints a heading, and a line for the directory only if its file system is local."""
    command = ["/bin/df", "-P", "-l", str(directory)]
    try:
        with native.popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as process:
            try:
                listed, _ = process.communicate(timeout=DF_TIMEOUT_S)
            finally:
                process.kill()
    except (OSError, subprocess.TimeoutExpired) as error:
        return f"unknown, because df fails: {error}"
    return "" if len(listed.splitlines()) > 1 else "df does not list it as local"
