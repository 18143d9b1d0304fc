"""A file is replaced as a whole or not at all, and the error says which."""

import errno
import os
import stat
from pathlib import Path

import pytest

from incumbent.system import atomic_file
from incumbent.system.atomic_file import RenameNotDurable, write_atomically


def fail(_: object) -> None:
    raise OSError(errno.EIO, "Input/output error")


@pytest.fixture
def path(tmp_path: Path) -> Path:
    (tmp_path / "data").write_bytes(b"old")
    return tmp_path / "data"


@pytest.mark.parametrize(("durable", "expected"), [(True, [("file", b"old"), ("dir", b"new")]), (False, [])])
def test_the_file_is_synced_before_the_rename_and_the_directory_after(
    path: Path, monkeypatch: pytest.MonkeyPatch, durable, expected
) -> None:
    synced: list[tuple[str, bytes]] = []

    def sync(fd: int) -> None:
        assert os.fstat(fd).st_size == len(b"new")
        synced.append(("file", path.read_bytes()))

    monkeypatch.setattr(atomic_file, "sync", sync)
    monkeypatch.setattr(atomic_file, "fsync_directory", lambda _: synced.append(("dir", path.read_bytes())))
    write_atomically(path, b"n", b"ew", durable=durable)
    assert synced == expected
    assert path.read_bytes() == b"new"


def test_a_leftover_link_is_not_followed(path: Path) -> None:
    other = path.with_name("other")
    other.write_bytes(b"other")
    path.with_name("data.new").symlink_to(other)
    write_atomically(path, b"new", mode=0o600)
    assert (path.read_bytes(), other.read_bytes()) == (b"new", b"other")
    assert stat.S_IMODE(path.lstat().st_mode) == 0o600


@pytest.mark.parametrize(
    ("step", "error", "contents"), [("sync", OSError, b"old"), ("fsync_directory", RenameNotDurable, b"new")]
)
def test_the_error_says_whether_the_file_was_replaced(
    path: Path, monkeypatch: pytest.MonkeyPatch, step: str, error: type[OSError], contents: bytes
) -> None:
    monkeypatch.setattr(atomic_file, step, fail)
    with pytest.raises(error) as raised:
        write_atomically(path, b"new")
    assert (raised.type, raised.value.errno) == (error, errno.EIO)
    assert path.read_bytes() == contents
    assert list(path.parent.iterdir()) == [path]
