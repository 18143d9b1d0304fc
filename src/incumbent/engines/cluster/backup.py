"""Saves a cluster's state in one file, and makes a new cluster from such a file.

    magic | length of the head | head (JSON) | the machine's state

A restored cluster is a new incarnation. No session of the former cluster continues. Every new token is higher than all tokens of the
backup's incarnation, and differs from those of any other restore of the same file.

A restore also writes the file `restored.incarnation` next to the backup, with the highest incarnation that was restored from that
folder. Releases before 0.5.0 ignore it.
"""

import json
import struct
import time
import zlib
from collections.abc import Mapping
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import Any, BinaryIO, Final

import msgspec

from incumbent.consensus.api import DurableRecord, Membership, Saved, Snapshot
from incumbent.consensus.protocols import protocol_named
from incumbent.engines.cluster.layout import INCARNATION_KEY
from incumbent.engines.cluster.members import incarnation_of
from incumbent.errors import IncumbentError, InvalidInput, StorageCorrupt, StorageFailed
from incumbent.ids import (
    DEFAULT_PROTOCOL,
    TOKEN_INCARNATION_MAX,
    ClusterName,
    Index,
    NodeId,
    Revision,
    Term,
    make_node_id,
)
from incumbent.kv.api import LeaseRevoke, PutKey, Range, decode
from incumbent.kv.machine import FIRST_REVISION, Machine
from incumbent.storage.identity import Identity, open_existing, open_identity
from incumbent.storage.log import DIRECTORY, RaftLog, log_exists
from incumbent.system.atomic_file import write_atomically
from incumbent.text import describe_damage

MAGIC: Final = b"INCBAK\x00\x01"
FORMAT: Final = 1
HEAD_BYTES_MAX: Final = 64 * 1024
_LENGTH: Final = struct.Struct("<I")


@dataclass(frozen=True, slots=True)
class Backup:
    path: Path
    cluster: str
    index: Index
    term: Term
    state: bytes  # only the machine can read it


def write_backup(path: Path, cluster: str, taken: Mapping[str, Any], state: bytes) -> None:
    """Write the whole file durably, or nothing. Raises InvalidInput if it exists; StorageFailed."""
    if path.exists():
        raise InvalidInput("file", f"{path} already exists", "choose another file name")
    parts = _parts(cluster, taken, state)
    try:
        # The file holds all elections and their secrets.
        write_atomically(path, *parts, mode=0o600)
    except OSError as error:
        raise StorageFailed(f"writing {path} failed: {error}") from error


def stream_backup(descriptor: int, cluster: str, taken: Mapping[str, Any], state: bytes) -> None:
    """Write the same bytes as `write_backup` to an open file or pipe. Raises StorageFailed."""
    parts = _parts(cluster, taken, state)
    try:
        with open(descriptor, "wb", closefd=False) as stream:
            stream.writelines(parts)
    except OSError as error:
        raise StorageFailed(f"writing the backup failed: {error}") from error


def _parts(cluster: str, taken: Mapping[str, Any], state: bytes) -> tuple[bytes, ...]:
    if len(state) != taken["bytes"] or zlib.crc32(state) != taken["crc"]:
        raise StorageCorrupt("the backup was corrupted in transit; fetch it again")
    head = {"format": FORMAT, "cluster": cluster, "written": time.time()}
    head |= {name: taken[name] for name in ("index", "term", "bytes", "crc")}
    encoded = json.dumps(head).encode()
    return MAGIC, _LENGTH.pack(len(encoded)), encoded, state


def read_backup(path: Path) -> Backup:
    """Read a file of `write_backup`, or a stopped voter's directory. Raises InvalidInput; StorageCorrupt."""
    try:
        if path.is_dir():
            return _read_directory(path)
        with path.open("rb") as file:
            return _read_file(path, file)
    except OSError as error:
        raise InvalidInput(
            "file", f"{path} cannot be read: {error}", "specify a readable backup file"
        ) from error


def _read_file(path: Path, file: BinaryIO) -> Backup:
    """Read the state last, because a wrong or damaged file may not fit in memory."""
    if file.read(len(MAGIC)) != MAGIC:
        raise InvalidInput(
            "file", f"{path} is not a backup", "specify a file created by `incumbent cluster snapshot`"
        )
    try:
        (length,) = _LENGTH.unpack(file.read(_LENGTH.size))
        head = json.loads(file.read(min(length, HEAD_BYTES_MAX)))
        if head["format"] != FORMAT:
            raise InvalidInput(
                "file", f"{path} has the unsupported format {head['format']}", "use the release that wrote it"
            )
        if path.is_file() and path.stat().st_size - file.tell() != head["bytes"]:
            raise ValueError("its length or checksum is wrong")
        state = file.read()
        if len(state) != head["bytes"] or zlib.crc32(state) != head["crc"]:
            raise ValueError("its length or checksum is wrong")
        return Backup(path, head["cluster"], Index(head["index"]), Term(head["term"]), state)
    except (ValueError, KeyError, TypeError, RecursionError, struct.error) as error:
        raise StorageCorrupt(f"{path} is damaged ({describe_damage(error)}); use another backup") from error


def _read_directory(path: Path) -> Backup:
    """Apply the whole log, because a voter doesn't store which of its entries were committed."""
    machine, term = Machine(), Term(0)
    with closing(open_existing(path)) as identity, closing(RaftLog(path, identity.disk)) as log:
        saved = log.load() if log_exists(path) else Saved()  # a new log would let the voter vote again
        if saved.snapshot is not None:
            machine.restore(saved.snapshot.index, saved.snapshot.state[:])
            term = saved.snapshot.term
    while (entry := saved.entries.get(Index(machine.applied + 1))) is not None:
        term = protocol_named(identity.protocol).term_after(term, entry)
        if entry.data is None or entry.term != term:
            machine.skip(entry.index)
        else:
            machine.apply(entry.index, term, decode(entry.data))
    if machine.revision == FIRST_REVISION:
        raise InvalidInput("file", f"{path} holds no elections", "use another voter, and not a witness")
    return Backup(path / DIRECTORY, identity.cluster, machine.applied, term, machine.snapshot())


def restore(
    backup: Backup, data_dir: Path, cluster: ClusterName, node: str, protocol: str = DEFAULT_PROTOCOL
) -> NodeId:
    """Make a data directory with the content of the backup. Its node is a cluster of one, and others can be added. The former cluster may
    have had another protocol.

    Raises InvalidInput if the directory is not empty or the file cannot be marked; StorageCorrupt; StorageFailed.
    """
    hard_state = protocol_named(protocol).hard_state_at(backup.term)
    if data_dir.exists() and any(data_dir.iterdir()):
        raise InvalidInput("data_dir", f"{data_dir} is not empty", "specify an empty or new directory")
    machine = Machine()
    try:
        machine.restore(backup.index, backup.state)
    except msgspec.DecodeError as error:
        raise StorageCorrupt(
            f"{backup.path} does not contain a valid cluster state ({error}); use another backup"
        ) from error
    incarnation = _highest_restored(backup.path, _incarnation_of(machine) + _count_restore(backup.path))
    if incarnation > TOKEN_INCARNATION_MAX:
        raise IncumbentError(f"incarnation {incarnation} is too high to fit in a fencing token")
    _begin_anew(machine, backup, incarnation)
    with closing(open_identity(data_dir, cluster, node, protocol)) as identity:
        me = make_node_id(node, identity.disk)
        first = Membership(frozenset({me}))
        snapshot = Snapshot(machine.applied, backup.term, first, machine.snapshot())
        _write_log(identity, data_dir, snapshot, hard_state)
    return me


def _incarnation_of(machine: Machine) -> int:
    return incarnation_of(machine.query(Range(INCARNATION_KEY)).results[0])


def _begin_anew(machine: Machine, backup: Backup, incarnation: int) -> None:
    """End the sessions of the former cluster. Revisions continue from the wall clock in microseconds. So they are higher than all revisions
    that the former cluster has used since, and differ from those of another restore."""
    for lease, _ in list(machine.leases()):
        machine.apply(Index(machine.applied + 1), backup.term, LeaseRevoke(lease))
    machine.raise_revision(Revision(time.time_ns() // 1_000))
    machine.apply(Index(machine.applied + 1), backup.term, PutKey(INCARNATION_KEY, b"%d" % incarnation))


def _write_log(identity: Identity, data_dir: Path, snapshot: Snapshot, hard_state: bytes) -> None:
    """Write the membership last: without it, an unfinished directory takes part in nothing."""
    with closing(RaftLog(data_dir, identity.disk)) as log:
        log.load()
        log.persist([DurableRecord(hard_state, None, [], snapshot)])
    identity.with_membership(snapshot.membership)


def _highest_restored(path: Path, incarnation: int) -> int:
    """Never go below an earlier restore from the same folder. Within one incarnation, the clock keeps tokens rising."""
    record = path.with_name("restored.incarnation")
    try:
        incarnation = max(incarnation, int(record.read_text()) if record.exists() else 0)
        write_atomically(record, b"%d" % min(incarnation, TOKEN_INCARNATION_MAX))
    except (OSError, ValueError) as error:
        raise InvalidInput(
            "file",
            f"{record} cannot be updated, so tokens could fall: {error}",
            "make it writable, and check that it contains only a number",
        ) from error
    return incarnation


def _count_restore(path: Path) -> int:
    """The number of restores of this file, with this one. It is stored beside the file before the restore begins."""
    counter = path.with_name(path.name + ".restores")
    try:
        count = 1 + (int(counter.read_text()) if counter.exists() else 0)
        write_atomically(counter, str(count).encode())
    except (OSError, ValueError) as error:
        raise InvalidInput(
            "file",
            f"{counter} cannot be updated: {error}",
            "copy the backup to a writable directory, and check that this file contains only a number",
        ) from error
    return count
