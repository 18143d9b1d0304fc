"""The file in which a program finds its fencing token."""

import fcntl
import os
import tempfile
from contextlib import closing
from pathlib import Path

import pytest

from incumbent.errors import InvalidInput
from incumbent.run.token_file import TokenFile


def test_without_a_directory_for_temporary_files_the_option_is_named(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As in a container whose disk is read-only."""
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "none"))
    with pytest.raises(InvalidInput, match="--token-file: .*TMPDIR"):
        TokenFile(None)
    TokenFile(str(tmp_path / "token")).write(7)
    assert (tmp_path / "token").read_text() == "7\n"


def test_directory_is_recreated_and_locked_after_a_cleaner_removed_it():
    with closing(TokenFile(None)) as file:
        file.own.rmdir()
        file.write(7)
        assert file.path.read_text() == "7\n"
        assert file.own.stat().st_mode & 0o777 == 0o755
        fd = os.open(file.own, os.O_RDONLY)
        with pytest.raises(BlockingIOError):
            fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        os.close(fd)
    assert not file.own.exists()


def test_link_in_place_of_the_directory_is_not_followed(tmp_path, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    (tmp_path / "token").write_text("other data")
    with closing(TokenFile(None)) as file:
        file.own.rmdir()
        file.own.symlink_to(tmp_path)
        with pytest.raises(InvalidInput, match="cannot be written"):
            file.write(7)
    assert (tmp_path / "token").read_text() == "other data"
