"""The engine's directory: checks it, creates the database, and detects that it was deleted.

    <directory>/incumbent.db (-wal, -shm)   the state
    <directory>/wake/<pid>-<random>-quiet   the wake-up sockets
    <directory>/wake/<label>+<socket>       what each socket's process watches
    <directory>/incumbent.db-alive-<random> locked by a process in a container
    <directory>/new-…                       an unfinished database; linked into place when it is complete

Releases before 0.6.0 ignore the labels, and their own sockets don't end in `-quiet`. Releases before 0.7.0 ignore the files
`incumbent.db-alive-…`.

The database uses WAL with synchronous=FULL: one fsync for each commit, and readers never wait for a writer. A commit was measured at
0.25 ms, and at 0.8 to 1.0 ms with a rollback journal.
"""

import errno
import os
import secrets
import sqlite3
import stat
import time
from contextlib import closing
from pathlib import Path
from typing import Final
from urllib.parse import quote
lazy import shutil
lazy import tempfile

from incumbent.engines.inputs import NeverUsed
from incumbent.engines.local.holder import HolderProcess
from incumbent.engines.local.schema import APPLICATION_ID, FORMAT, SCHEMA
from incumbent.errors import EngineUnavailable, InvalidInput, StorageCorrupt
from incumbent.ids import make_token, split_token
from incumbent.system import native
from incumbent.system.atomic_file import fsync_directory, link_into_place
from incumbent.system.mounts import MOUNTINFO, refuse_network_file_system
from incumbent.system.ownership import access_of, is_superuser
from incumbent.text import get_logger

logger = get_logger(__name__)

DATABASE: Final = "incumbent.db"
WAKE: Final = "wake"
DIRECTORY_BYTES_MAX: Final = 3072
"""A session's reference contains the path, and has at most 4 KiB."""

# The highest revision that this process has seen, by directory. It is kept when an engine is closed, and never lowered, so that
# tokens go on rising if the directory is deleted.
_floors: dict[str, int] = {}
_floors_lock = native.new_lock()

Identity = tuple[tuple[int, int], ...]


def remember_floor(directory: Path, revision: int) -> None:
    with _floors_lock:
        key = str(directory)
        _floors[key] = max(_floors.get(key, 0), revision)


def floor_of(directory: Path) -> int:
    with _floors_lock:
        return _floors.get(str(directory), 0)


def first_revision(directory: Path) -> int:
    """The first revision of a new database, and of an old one after a reboot: the wall clock in µs, or the highest revision that this
    process has seen. So tokens are not given out twice after the directory was deleted, or after a power cut with a disk that lost
    commits, even by a process that never saw them. Nothing else reads the wall clock."""
    floor = floor_of(directory)
    return max(floor + 1, make_token(split_token(floor)[0], time.time_ns() // 1000))


def prepare_directory(directory: Path, *, mountinfo: Path = MOUNTINFO, make: bool = True) -> Path:
    """Check the directory, and create it if it is missing, unless `make` is false. Returns its real path.

    Raises InvalidInput before anything is written.
    """
    if len(os.fsencode(directory)) > DIRECTORY_BYTES_MAX:
        raise InvalidInput(
            "url", "the directory's path is too long", f"use at most {DIRECTORY_BYTES_MAX} bytes"
        )
    real = directory.resolve()
    refuse_network_file_system("url", real, mountinfo)
    try:
        if make:
            real.mkdir(mode=0o700, parents=True, exist_ok=True)
        elif not os.access(nearest(real), os.W_OK | os.X_OK):
            raise PermissionError(errno.EACCES, os.strerror(errno.EACCES))
        elif not real.exists():
            return real
        access = access_of(real)
    except FileExistsError as error:
        raise InvalidInput("url", f"{real} is not a directory", "specify a directory") from error
    except OSError as error:
        raise InvalidInput(
            "url", f"{real} cannot be used: {error.strerror}", "specify a writable directory"
        ) from error
    if not access.is_trusted and not is_superuser():
        raise InvalidInput(
            "url", f"{real} belongs to another user", "specify a directory that this user owns"
        )
    if access.others_may_write:
        own = f"use a dedicated directory, such as {real / 'incumbent'}"
        private = access.protecting_command and _is_ours(real)
        raise InvalidInput(
            "url", f"other users may write to {real}", f"run: {access.protecting_command}" if private else own
        )
    refuse_foreign_database(real / DATABASE)
    return real


def is_used(directory: Path) -> bool:
    """Whether elections were ever held in this directory."""
    return (directory / DATABASE).exists()


def nearest(directory: Path) -> Path:
    """The directory, or the nearest existing one above it."""
    return next(path for path in (directory, *directory.parents) if path.is_dir())


def temporary_beside(directory: Path) -> Path:
    """Create an empty directory on the disk of `directory`. Raises InvalidInput."""
    try:
        return Path(tempfile.mkdtemp(prefix=".incumbent-doctor-", dir=nearest(directory)))
    except OSError as error:
        raise InvalidInput(
            "url", f"{directory} cannot be used: {error.strerror}", "specify a writable directory"
        ) from error


def remove_temporary(directory: Path) -> None:
    try:
        shutil.rmtree(directory)
    except OSError as error:
        logger.warning("could not remove the temporary directory %s; delete it by hand: %s", directory, error)


def require_database(directory: Path) -> None:
    """Raises NeverUsed if no election was ever held in this directory."""
    if not is_used(directory):
        raise NeverUsed(str(directory))


def refuse_directory_of_others(directory: Path) -> None:
    """Raises InvalidInput when another user owns the directory: that user could decide who leads.

    `prepare_directory` refuses it too, except for root: an operator who is root may look at the elections of any service, and
    change them. Only a candidate must not depend on another user.
    """
    access = access_of(directory)
    if not access.is_trusted:
        raise InvalidInput(
            "url",
            f"user {access.owner} owns {directory}, and could decide who leads",
            "run this process as that user, or use a directory that root owns",
        )


def refuse_foreign_database(path: Path) -> None:
    """Raises InvalidInput if the file's header is not that of our database. Writes nothing, and takes no lock.

    SQLite must read the header: a process that closes any descriptor of a file loses all its POSIX locks on that file, also those of
    other connections. SQLite delays the close for that reason.
    """
    try:
        if not stat.S_ISREG(path.lstat().st_mode):
            raise InvalidInput("url", f"{path} is not a regular file", "use a dedicated directory")
        with closing(sqlite3.connect(f"file:{quote(str(path))}?mode=ro&immutable=1", uri=True)) as connection:
            # During another process's checkpoint, the header can count more pages than the file has. This tolerates that.
            connection.execute("PRAGMA writable_schema = ON")
            (application,) = connection.execute("PRAGMA application_id").fetchone()
            (version,) = connection.execute("PRAGMA user_version").fetchone()
    except FileNotFoundError:
        return
    except OSError as error:
        raise InvalidInput("url", f"{path} cannot be read: {error.strerror}", "check its owner") from error
    except sqlite3.Error as error:
        raise InvalidInput("url", f"{path} cannot be read: {error}", "use a dedicated directory") from error
    if application != APPLICATION_ID:
        raise InvalidInput("url", f"{path} was not written by incumbent", "use a dedicated directory")
    if version != FORMAT:
        raise InvalidInput(
            "url",
            f"{path} has format {version}, but this version reads format {FORMAT}",
            "use the same version everywhere",
        )


def create_database(directory: Path, holder: HolderProcess) -> None:
    """Create an empty database if there is none.

    It is built under another name and then linked into place. So no process ever sees half of it, and of two processes one wins.
    """
    final = directory / DATABASE
    sweep_unfinished(directory, holder.namespace)
    if final.exists():
        return
    made = directory / f"new-{_tag(holder)}-{secrets.token_hex(8)}"
    os.close(os.open(made, os.O_CREAT | os.O_EXCL | os.O_WRONLY, 0o600))
    revision = first_revision(directory)
    try:
        with closing(sqlite3.connect(made, isolation_level=None)) as connection:
            connection.execute("PRAGMA synchronous = EXTRA")
            connection.execute("PRAGMA fullfsync = ON")
            connection.execute(f"PRAGMA application_id = {APPLICATION_ID}")
            connection.execute(f"PRAGMA user_version = {FORMAT}")
            connection.executescript(SCHEMA)
            connection.execute(
                "INSERT INTO meta (id, uuid, revision, forgotten, boot, time_namespace) VALUES (1, ?, ?, ?, '', '')",
                (secrets.token_bytes(16), revision, revision),
            )
            connection.execute("PRAGMA journal_mode = WAL")
        link_into_place(made, final)
    except FileExistsError:
        return  # another process was faster
    except FileNotFoundError as error:
        raise EngineUnavailable(f"{directory} was deleted while its database was being created") from error
    finally:
        made.unlink(missing_ok=True)
    fsync_directory(directory)


def sweep_unfinished(directory: Path, here: str) -> None:
    """Delete unfinished databases of processes that died."""
    for path in directory.glob("new-*"):
        parts = path.name.split("-")
        if len(parts) < 5 or not (parts[2].isdigit() and parts[3].isdigit()):
            continue
        if HolderProcess(int(parts[2]), int(parts[3]), _namespace_from(parts[1])).is_dead(here):
            path.unlink(missing_ok=True)


def connect_database(directory: Path, busy_timeout_s: float) -> sqlite3.Connection:
    """Open the existing database. Raises StorageCorrupt if it is damaged, EngineUnavailable if it is locked."""
    path = directory / DATABASE
    refuse_foreign_database(path)
    connection = sqlite3.connect(
        f"file:{quote(str(path))}?mode=rw", uri=True, isolation_level=None, timeout=busy_timeout_s,
        check_same_thread=False,  # the thread that forks the process closes it
    )  # fmt: skip
    try:
        connection.execute("PRAGMA synchronous = FULL")
        connection.execute("PRAGMA fullfsync = ON")  # on macOS, fsync stops at the drive's cache
        connection.execute("PRAGMA trusted_schema = OFF")
        findings = [row[0] for row in connection.execute("PRAGMA quick_check(1)")]
    except sqlite3.Error:
        connection.close()
        raise
    if findings != ["ok"]:
        connection.close()
        raise damaged(path, findings[0])
    return connection


def damaged(path: Path, finding: object) -> StorageCorrupt:
    what = " ".join(str(finding).split())
    fix = "stop every process that uses it, then move the directory away"
    return StorageCorrupt(f"url: {path} is damaged ({what}); {fix}")


def identity_of(directory: Path) -> Identity | None:
    """Identifies the three files of the database; None if one is missing. They belong together: without its -wal file the database is
    an older one, and a process that has the deleted file open would go on alone."""
    try:
        return tuple(inode_of(f"{directory}{os.sep}{DATABASE}{suffix}") for suffix in ("", "-wal", "-shm"))
    except OSError:
        return None


def _is_ours(directory: Path) -> bool:
    """Whether the directory has only files of this engine."""
    return all(path.name.startswith((DATABASE, WAKE, "new-")) for path in directory.iterdir())


def inode_of(path: Path | str) -> tuple[int, int]:
    status = os.stat(path)  # noqa: PTH116  - every call needs several, and building a Path is slow
    return status.st_dev, status.st_ino


def _tag(holder: HolderProcess) -> str:
    namespace = "".join(c for c in holder.namespace if c.isdigit())
    return f"{namespace or '0'}-{holder.pid}-{holder.start_ticks}"


def _namespace_from(digits: str) -> str:
    return "" if digits == "0" else f"pid:[{digits}]"
