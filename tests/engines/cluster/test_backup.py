"""A backup holds every election: it is its owner's alone."""

import zlib
from pathlib import Path

from incumbent.engines.cluster.backup import read_backup, write_backup


def test_a_backup_is_readable_by_its_owner_alone(tmp_path: Path) -> None:
    file = tmp_path / "backup"
    file.with_name("backup.new").write_bytes(b"left by one that was killed")
    write_backup(file, "c", {"index": 1, "term": 1, "bytes": 5, "crc": zlib.crc32(b"state")}, b"state")
    assert file.stat().st_mode & 0o777 == 0o600
    assert read_backup(file).state == b"state"
    assert [path.name for path in tmp_path.iterdir()] == ["backup"]
