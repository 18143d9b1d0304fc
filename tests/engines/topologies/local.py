"""A local directory whose write lock is held by another process, or whose disk is full."""

import shutil
import sqlite3
import subprocess
from contextlib import closing, contextmanager
from functools import partial

import pytest

from incumbent.engines.local.directory import DATABASE
from tests.engines.topologies.topology import WRITES_HANG, WRITES_REJECTED, Servers, Topology
from tests.servers import janitor
from tests.servers.packages import NotAvailable

DISK_MIB = 16


class LocalDirectory(Servers):
    def __init__(self, disk, options=""):
        self.path = disk / "engine"
        self.old_url = f"local://{self.path}{options}"
        self.new_url = self.old_url

    @contextmanager
    def delaying_writes(self):
        """To the others, this is a process that is paused in a write, or whose fsync stalls."""
        with self._connect() as database:
            database.execute("BEGIN IMMEDIATE")
            yield

    @contextmanager
    def rejecting_writes(self):
        """Only for `on_a_small_disk`. The write-ahead log is emptied first, because a full-grown one needs no more space."""
        assert shutil.disk_usage(self.path).total == DISK_MIB * 2**20
        with self._connect() as database:
            assert database.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchone() == (0, 0, 0)
        filler = self.path.with_name("filler")
        with pytest.raises(OSError, match="No space left"):
            filler.write_bytes(bytes(DISK_MIB * 2**20))
        yield
        filler.unlink()

    def _connect(self):
        return closing(sqlite3.connect(self.path / DATABASE, isolation_level=None))


@contextmanager
def plain(directory, options=""):
    yield LocalDirectory(directory, options)


@contextmanager
def on_a_small_disk(directory):
    mount = ["mount", "-t", "tmpfs", "-o", f"size={DISK_MIB}m,mode=700", "none", directory]
    if subprocess.run(mount, capture_output=True, check=False).returncode:
        raise NotAvailable("no file system can be mounted here")
    unmount = ("umount", "--lazy", str(directory))
    cancel_unmount = janitor.run_at_exit(*unmount)
    try:
        yield LocalDirectory(directory)
    finally:
        subprocess.run(unmount, check=True)
        cancel_unmount()


DECLARED = frozenset({"fenced", "survives_partition"})
TOPOLOGIES = (
    Topology("local-plain", plain, WRITES_HANG, DECLARED),
    # As between containers, only expiry frees a dead holder's lock.
    Topology("local-expiry-only", partial(plain, options="?detect_death=no"), WRITES_HANG, DECLARED),
    Topology("local-small-disk", on_a_small_disk, WRITES_REJECTED, DECLARED),
)
