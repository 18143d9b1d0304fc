"""Identifies the boot and the time namespace: BOOTTIME values can be compared only within one of each."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import Final

from incumbent.system.clock import boot_id
from incumbent.system.linux import is_macos_or_windows

TIME_NAMESPACE: Final = Path("/proc/self/ns/time")
UNKNOWN_BOOT: Final = "unknown"
"""The id of every boot on macOS and Windows. See `LocalStore.settle` for what replaces it."""


@dataclass(frozen=True, slots=True)
class Boot:
    id: str
    time_namespace: str


def this_boot() -> Boot:
    """Raises Unsupported if the kernel does not identify the boot: times of another boot would look like times of this one."""
    if is_macos_or_windows():
        return Boot(UNKNOWN_BOOT, "")
    try:
        namespace = str(TIME_NAMESPACE.readlink())
    except OSError:
        namespace = ""  # a kernel without time namespaces
    return Boot(boot_id(), namespace)
