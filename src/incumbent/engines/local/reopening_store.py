"""Opens the directory, opens it again after it was deleted, and translates the errors of SQLite."""

import os
import sqlite3
from collections.abc import Callable
from pathlib import Path
from typing import Final

from incumbent.engines.local.boot import Boot
from incumbent.engines.local.directory import (
    DATABASE,
    WAKE,
    Identity,
    connect_database,
    create_database,
    damaged,
    first_revision,
    floor_of,
    identity_of,
    inode_of,
    prepare_directory,
    remember_floor,
    require_database,
)
from incumbent.engines.local.forking import Inode, close_at_forks, refuse_inherited
from incumbent.engines.local.holder import HolderProcess
from incumbent.engines.local.lock_files import OwnLockFile
from incumbent.engines.local.outages import notice_outage
from incumbent.engines.local.store import LocalStore
from incumbent.engines.local.wakeups import WakeupSender, WakeupSocket
from incumbent.errors import EngineError, EngineUnavailable, StorageFailed
from incumbent.system import native
from incumbent.text import get_logger

logger = get_logger(__name__)

OPENINGS_MAX: Final = 5
"""How often one call opens the directory again if it is deleted each time."""


class ReopeningStore:
    """Blocking, used by one thread. `on_open` gets a new `WakeupSocket` with every opening; without it there is none. `look`: raise
    NeverUsed instead of creating a database."""

    def __init__(
        self,
        directory: Path,
        *,
        now_ns: Callable[[], int],
        boot: Boot,
        holder: HolderProcess,
        busy_timeout_s: float,
        on_open: Callable[[WakeupSocket], None] | None = None,
        look: bool = False,
    ) -> None:
        self._asked = directory
        self._directory = directory
        self._now_ns = now_ns
        self._boot = boot
        self._holder = holder
        self._lock_file = OwnLockFile()
        self._busy_timeout_s = busy_timeout_s
        self._on_open = on_open
        self._look = look
        self._connection: sqlite3.Connection | None = None
        self._wakeups: WakeupSender | None = None
        self._store: LocalStore | None = None
        self._identity: Identity | None = None
        self.in_use = native.new_lock()
        self.opened: tuple[int, Inode] | None = None
        close_at_forks(self)

    def run[T](self, act: Callable[[LocalStore], T]) -> T:
        """Run `act` on the present database. If the files were deleted during `act`, its result is lost: run it again on new files."""
        with self.in_use:
            return self._run(act)

    def _run[T](self, act: Callable[[LocalStore], T]) -> T:
        for _ in range(OPENINGS_MAX):
            try:
                store = self._ready()
                answer = act(store)
            except sqlite3.Error as error:
                if self._vanished():
                    continue
                notice_outage(self._directory, self._now_ns())
                raise self._translated(error) from error
            except EngineError:
                if self._vanished():
                    continue
                raise
            remember_floor(self._directory, store.revision_seen)
            if not self._vanished():
                return answer
        raise EngineUnavailable(f"{self._directory} was deleted during each attempt to open it")

    def close(self) -> None:
        with self.in_use:
            self.close_files()
            self._lock_file.release()

    def close_files(self) -> None:
        """The caller holds `in_use`. The next call opens the files again."""
        if self._connection is not None:
            self._connection.close()
        if self._wakeups is not None:
            self._wakeups.close()
        self._connection = self._wakeups = self._store = self._identity = self.opened = None

    def _ready(self) -> LocalStore:
        if self._store is not None and self._identity == identity_of(self._directory):
            return self._store
        again = self._store is not None
        self.close_files()
        if self._look:
            require_database(self._asked)
        self._directory = prepare_directory(self._asked, make=not self._look)
        if again:
            logger.warning(
                "%s was deleted or replaced: its sessions have ended, and tokens continue from %d",
                self._directory,
                floor_of(self._directory),
            )
        if not self._look:
            create_database(self._directory, self._holder)
        refuse_inherited(self._directory / DATABASE)
        self._connection = connect_database(self._directory, self._busy_timeout_s)
        self.opened = os.getpid(), inode_of(self._directory / DATABASE)
        self._wakeups = WakeupSender(self._directory / WAKE)
        store = LocalStore(
            self._connection,
            self._directory,
            now_ns=self._now_ns,
            boot=self._boot,
            holder=self._holder,
            lock_file=self._lock_file,
            on_change=self._wakeups.wake_all,
        )
        note = store.settle(floor_of(self._directory), first_revision(self._directory), tidy=not self._look)
        if note is not None:
            logger.warning("%s: %s", self._directory, note)
        self._store, self._identity = store, identity_of(self._directory)
        if self._on_open is not None:
            self._on_open(self._wakeups.bind(quiet=True))
        return store

    def _vanished(self) -> bool:
        return self._store is not None and (
            self._identity is None or self._identity != identity_of(self._directory)
        )

    def _translated(self, error: sqlite3.Error) -> Exception:
        """After these errors SQLite has done nothing, except after a failed read or write, where that is unknown."""
        code = getattr(error, "sqlite_errorcode", sqlite3.SQLITE_ERROR) & 0xFF
        path = self._directory / DATABASE
        match code:
            case sqlite3.SQLITE_BUSY | sqlite3.SQLITE_LOCKED:
                return EngineUnavailable(f"{path} was locked by another process for {self._busy_timeout_s} s")
            case (
                sqlite3.SQLITE_FULL | sqlite3.SQLITE_CANTOPEN | sqlite3.SQLITE_READONLY | sqlite3.SQLITE_PERM
            ):
                return EngineUnavailable(f"{path} cannot be written: {error}")
            case sqlite3.SQLITE_CORRUPT | sqlite3.SQLITE_NOTADB:
                return damaged(path, error)
            case sqlite3.SQLITE_IOERR:
                return StorageFailed(f"{path}: {error}")
            case _:
                return EngineError(f"{path}: {error}")
