"""Moves a journal that cannot be used into a subdirectory, so that the replica can start again empty.

Nothing is deleted, and the data directory itself is not renamed, because it may be a mount point.
"""

import os
import shutil
from collections.abc import Callable
from itertools import count
from pathlib import Path
from typing import Final

from incumbent.errors import StorageCorrupt, StorageFailed
from incumbent.storage.files import fsync_directory, lock_file
from incumbent.storage.identity import ASIDE_PREFIX, FILE_NAME, LOCK_NAME
from incumbent.text import get_logger

logger = get_logger("incumbent.recipes")

UNFINISHED: Final = f"{ASIDE_PREFIX}unfinished"


def put_aside(directory: Path, *, keep_identity: bool = True) -> Path:
    """Move a closed journal to ``directory/aside-N``, and return that path. Blocking.

    Raises StorageFailed, and InvalidInput if another process has the directory open.
    """
    unfinished = directory / UNFINISHED
    staying = {LOCK_NAME, "lost+found", FILE_NAME}
    try:
        with os.fdopen(os.open(directory / LOCK_NAME, os.O_RDWR | os.O_CREAT, 0o600)) as lock:
            lock_file(lock.fileno(), directory)
            unfinished.mkdir(mode=0o700, exist_ok=True)
            fsync_directory(directory)
            for path in sorted(directory.iterdir()):
                if path.name not in staying and not path.name.startswith(ASIDE_PREFIX):
                    path.rename(unfinished / path.name)
            if (directory / FILE_NAME).exists():
                transfer = shutil.copy if keep_identity else os.rename
                transfer(directory / FILE_NAME, unfinished / FILE_NAME)
            fsync_directory(unfinished)
            aside = next(path for n in count(1) if not (path := directory / f"{ASIDE_PREFIX}{n}").exists())
            unfinished.rename(aside)
            fsync_directory(directory)
    except OSError as error:
        raise StorageFailed(
            f"could not move the journal in {directory} aside: {error}; check the disk and permissions"
        ) from error
    return aside


def open_or_put_aside[T](directory: Path, open_journal: Callable[[], T]) -> T:
    """Return ``open_journal()``. A damaged journal is set aside, and an empty one is opened. Blocking."""
    if os.path.isdir(directory / UNFINISHED):  # noqa: PTH112  - Path.is_dir raises without permission
        put_aside(directory)  # a crash interrupted the move
    try:
        return open_journal()
    except StorageCorrupt as error:
        if isinstance(error.__cause__, PermissionError):
            raise
        damage = str(error).partition("; ")[0]  # the advice after it is for voters
    aside = put_aside(directory, keep_identity=FILE_NAME not in damage)
    logger.warning(
        "the journal is damaged (%s): it was moved to %s, and this replica will copy from the leader",
        damage, aside,
    )  # fmt: skip
    return open_journal()
