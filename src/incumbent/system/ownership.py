"""Finds out who owns a directory, and whether other users may write to it."""

import os
import stat
import sys
from dataclasses import dataclass
from pathlib import Path


@dataclass(frozen=True, slots=True, kw_only=True)
class DirectoryAccess:
    owner: str  # a uid, or a security identifier of Windows
    is_trusted: bool  # this user or the superuser owns it
    others_may_write: bool
    protecting_command: (
        str  # locks other users out; "" if the directory is shared on purpose or not this user's
    )


if sys.platform == "win32":
    from incumbent.system import windows

    def is_superuser() -> bool:
        return windows.is_administrator()

    def access_of(directory: Path) -> DirectoryAccess:
        (owner, others_may_write), user = windows.read_access(directory), windows.own_user()
        command = f'icacls "{directory}" /inheritance:r /grant:r *{user}:(OI)(CI)F'
        return DirectoryAccess(
            owner=owner,
            is_trusted=owner in (user, *windows.ADMINISTRATORS),
            others_may_write=others_may_write,
            protecting_command=command if owner == user else "",
        )

else:

    def is_superuser() -> bool:
        return os.geteuid() == 0

    def access_of(directory: Path) -> DirectoryAccess:
        """Raises OSError."""
        status = directory.stat()
        # chmod 700 on a directory such as /tmp would lock all other users out.
        is_private = not status.st_mode & stat.S_ISVTX and status.st_uid == os.geteuid()
        return DirectoryAccess(
            owner=str(status.st_uid),
            is_trusted=status.st_uid in (os.geteuid(), 0),
            others_may_write=bool(status.st_mode & (stat.S_IWGRP | stat.S_IWOTH)),
            protecting_command=f"chmod 700 {directory}" if is_private else "",
        )
