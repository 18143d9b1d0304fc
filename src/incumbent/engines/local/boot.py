"""Identifies the boot and the clock: BOOTTIME values are only comparable within one boot, and with the same offset."""

from dataclasses import dataclass
from pathlib import Path
from typing import Final

from incumbent.system.clock import boot_id
from incumbent.system.linux import is_macos_or_windows

TIME_NAMESPACE: Final = Path("/proc/self/ns/time")
CHILDREN_TIME_NAMESPACE: Final = Path("/proc/self/ns/time_for_children")
TIME_OFFSETS: Final = Path("/proc/self/timens_offsets")
HOST_TIME_NAMESPACE: Final = "time:[4026531834]"
"""The kernel's initial namespace, which always has this number and no offset."""
UNKNOWN_BOOT: Final = "unknown"
"""The id of every boot on macOS and Windows. See `LocalStore.settle` for what replaces it."""


@dataclass(frozen=True, slots=True)
class Boot:
    id: str
    time_namespace: str
    offset_ns: int | None = None  # what that namespace adds to BOOTTIME; None if unknown


def this_boot() -> Boot:
    """Raises Unsupported if the kernel does not identify the boot: times of another boot would look like times of this one."""
    if is_macos_or_windows():
        return Boot(UNKNOWN_BOOT, "")
    try:
        namespace = str(TIME_NAMESPACE.readlink())
    except OSError:
        namespace = ""  # a kernel without time namespaces
    return Boot(boot_id(), namespace, _offset_ns(namespace))


def _offset_ns(namespace: str) -> int | None:
    try:
        if str(CHILDREN_TIME_NAMESPACE.readlink()) != namespace:
            return None  # after unshare(2), the file describes the namespace of future children
        lines = TIME_OFFSETS.read_text().splitlines()
    except OSError:
        return None
    for line in lines:
        match line.split():
            case ["boottime", seconds, nanoseconds]:
                return int(seconds) * 1_000_000_000 + int(nanoseconds)
    return None
