"""The owner of a data directory: the cluster, the node, the disk's id, the protocol, and the voters with which the cluster was formed.

The disk's id is chosen at random when the directory is created. So a voter whose directory was deleted and recreated
cannot vote under its former identity.
"""

import json
import os
import zlib
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Final

from incumbent.consensus.api import Membership
from incumbent.errors import IdentityMismatch, InvalidInput, StorageCorrupt, StorageFailed
from incumbent.ids import FIRST_PROTOCOL, ClusterName, DiskId, NodeId, make_node_id
from incumbent.storage.files import fsync_directory, lock_file
from incumbent.system.atomic_file import write_atomically
from incumbent.system.open_files import open_file
from incumbent.text import describe_damage

FORMAT: Final = 1
PROTOCOL_FORMAT: Final = 2
"""It also names the protocol. Only disks with another protocol than the first have it, so releases that know only that one refuse them and
open all others."""
FILE_NAME: Final = "identity.json"
LOCK_NAME: Final = "lock"
ASIDE_PREFIX: Final = "aside-"
"""Of subdirectories with journals that are no longer used."""
DISK_ID_BYTES: Final = 6


@dataclass(frozen=True, slots=True)
class Identity:
    """A data directory's owner. While it is open, no other process can open the directory."""

    data_dir: Path
    cluster: ClusterName
    node: str
    disk: DiskId
    # with which the cluster was formed; None before that, and then it never changes
    membership: Membership | None
    lock_fd: int
    protocol: str = FIRST_PROTOCOL  # that wrote the log

    def with_membership(self, membership: Membership) -> Identity:
        """Store the membership with which the cluster was formed. Repeating it with the same membership is allowed. Nodes that were added
        later are not in it.

        Raises IdentityMismatch if another membership is stored; StorageFailed.
        """
        if self.membership is not None and self.membership != membership:
            raise IdentityMismatch(
                "data_dir: the cluster was formed with different voters, and they cannot be changed by "
                "reconfiguring a node"
            )
        formed = replace(self, membership=membership)
        return _store(formed)

    def close(self) -> None:
        """Let another process open the directory."""
        os.close(self.lock_fd)


def open_identity(
    data_dir: Path | str, cluster: ClusterName, node: str, protocol: str = FIRST_PROTOCOL
) -> Identity:
    """Open a node's data directory, or make it. The caller must call `close`.

    Raises, before anything is written: IdentityMismatch if it belongs to another cluster, node or protocol; InvalidInput if it is in use or not a data
    directory; StorageCorrupt if the identity cannot be read.
    """
    path = Path(data_dir)
    make_node_id(node, DiskId("0" * 2 * DISK_ID_BYTES))  # checks the name
    try:
        if _is_ours(path):
            _read(path, cluster, node, protocol)
        lock_fd = _open_lock(path)
    except (OSError, ValueError) as error:
        raise InvalidInput(
            "data_dir", f"{path} cannot be used: {error}", "specify a writable directory"
        ) from error
    try:
        lock_file(lock_fd, path)
        # Read the identity again: the former holder of the lock may have written it, or formed the cluster.
        if not _is_ours(path):
            disk = DiskId(os.urandom(DISK_ID_BYTES).hex())
            return _store(Identity(path, cluster, node, disk, None, lock_fd, protocol))
        disk, membership = _read(path, cluster, node, protocol)
        _make_durable(path)
        return Identity(path, cluster, node, disk, membership, lock_fd, protocol)
    except BaseException:
        os.close(lock_fd)
        raise


def open_existing(data_dir: Path) -> Identity:
    """As `open_identity`, for whichever node owns the directory."""
    try:
        content = json.loads((data_dir / FILE_NAME).read_bytes())
        owner = content["cluster"], str(content["node"]), content.get("protocol", FIRST_PROTOCOL)
    except (OSError, ValueError, KeyError, TypeError, RecursionError) as error:
        problem = f"{data_dir / FILE_NAME} cannot be read ({describe_damage(error)})"
        raise InvalidInput("file", problem, "specify a backup, or a voter's data directory") from error
    return open_identity(data_dir, *owner)


def _open_lock(path: Path) -> int:
    """Make the directory durably if it is missing, and open its lock file."""
    missing = [directory for directory in (path, *path.parents) if not directory.exists()]
    path.mkdir(mode=0o700, parents=True, exist_ok=True)
    for directory in missing:
        fsync_directory(directory.parent)
    return open_file(path / LOCK_NAME, os.O_RDWR | os.O_CREAT, 0o600)


def _make_durable(path: Path) -> None:
    """Sync the directory: a process that was killed may have renamed the file and not synced it."""
    try:
        fsync_directory(path)
    except OSError as error:
        raise StorageFailed(f"syncing {path / FILE_NAME} to disk failed: {error}") from error


def _store(identity: Identity) -> Identity:
    content: dict[str, Any] = {
        "format": FORMAT,
        "cluster": identity.cluster,
        "node": identity.node,
        "disk": identity.disk,
        "voters": None if identity.membership is None else sorted(identity.membership.voters),
        "witnesses": [] if identity.membership is None else sorted(identity.membership.witnesses),
    }
    if identity.protocol != FIRST_PROTOCOL:
        content |= {"format": PROTOCOL_FORMAT, "protocol": identity.protocol}
    text = json.dumps(content | {"crc": _crc(content)}, indent=1)
    try:
        write_atomically(identity.data_dir / FILE_NAME, text.encode(), mode=0o600)
    except OSError as error:
        raise StorageFailed(f"storing {identity.data_dir / FILE_NAME} failed: {error}") from error
    return identity


def _crc(content: dict[str, Any]) -> int:
    """Detects damage: a voter's name with one wrong letter would be another voter."""
    return zlib.crc32(json.dumps(content, sort_keys=True).encode())


def _is_ours(path: Path) -> bool:
    """Whether the directory holds a node's identity. False if it is empty or missing.

    Raises InvalidInput for any other directory.
    """
    if (path / FILE_NAME).exists():
        return True
    if not path.exists():
        return False
    if not path.is_dir():
        raise InvalidInput("data_dir", f"{path} is not a directory", "specify a directory")
    # Accept what a crash during the first start leaves behind, and what an empty mount point holds.
    names = {item.name for item in path.iterdir() if not item.name.startswith(ASIDE_PREFIX)}
    foreign = sorted(names - {LOCK_NAME, f"{FILE_NAME}.new", "lost+found"})
    if foreign:
        raise InvalidInput(
            "data_dir",
            f"{path} is not empty and is not a node's data directory (it contains {foreign[0]})",
            "specify an empty directory, or a node's data directory",
        )
    return False


def _read(path: Path, cluster: ClusterName, node: str, protocol: str) -> tuple[DiskId, Membership | None]:
    file = path / FILE_NAME
    try:
        content = json.loads(file.read_bytes())
        version, crc = content["format"], content.pop("crc", None)
        if version not in (FORMAT, PROTOCOL_FORMAT):
            raise InvalidInput(
                "data_dir", f"{file} has the unsupported format {version}", "use the release that wrote it"
            )
        if crc != _crc(content):
            raise ValueError("its checksum is wrong")
        voters = content["voters"]
        witnesses = frozenset(map(NodeId, content["witnesses"]))
        membership = (
            None if voters is None else Membership(frozenset(map(NodeId, voters)), witnesses=witnesses)
        )
        disk = DiskId(content["disk"])
        written_by = content["protocol"] if version == PROTOCOL_FORMAT else FIRST_PROTOCOL
    except (OSError, ValueError, KeyError, TypeError, AttributeError, RecursionError) as error:
        raise StorageCorrupt(
            f"{file} cannot be read ({describe_damage(error)}); this node must not vote without its identity"
        ) from error
    if content["cluster"] != cluster:
        raise IdentityMismatch(
            f"data_dir: {path} belongs to cluster {content['cluster']!r}, not {cluster!r}; "
            "use that cluster's name or another directory"
        )
    if content["node"] != node:
        raise IdentityMismatch(
            f"data_dir: {path} belongs to node {content['node']!r}, not {node!r}; "
            "use that node's name or another directory"
        )
    if written_by != protocol:
        raise IdentityMismatch(
            f"data_dir: the log in {path} was written with protocol {written_by!r}, not {protocol!r}; start "
            f"the node with protocol {written_by}, or use another directory"
        )
    return disk, membership
