"""An id of this machine that stays the same over reboots."""

from pathlib import Path
from typing import Final

MACHINE_ID: Final = Path("/etc/machine-id")
PID_NAMESPACE: Final = Path("/proc/self/ns/pid")
FIRST_PID_NAMESPACE: Final = "pid:[4026531836]"
"""The namespace of the host itself. Its number is a constant (PROC_PID_INIT_INO, linux/proc_ns.h)."""


def machine_id(path: Path = MACHINE_ID, namespace: Path = PID_NAMESPACE) -> str:
    """The machine id (see machine-id(5)), or "" if there is none that can be trusted.

    Limit: machines that share an id and a disk, such as copies of one image, look like one that was started again.

    In a container there is none: the file comes from the image, and is the same on all hosts that run the image.
    """
    try:
        if str(namespace.readlink()) != FIRST_PID_NAMESPACE:
            return ""
        text = path.read_text().strip()
    except OSError, ValueError:
        return ""
    return text if len(text) == 32 and text.isalnum() else ""
