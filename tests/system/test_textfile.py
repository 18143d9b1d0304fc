"""Files as people save them are read as they are meant, or the message names the cause."""

from pathlib import Path

import pytest

from incumbent.errors import InvalidInput
from incumbent.system.textfile import read_text

TEXT = 'name = "Zoë"\nport = 1\n'


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
def test_byte_order_marks_and_line_ends(tmp_path: Path, encoding: str, end: str) -> None:
    file = tmp_path / "file"
    file.write_bytes(TEXT.replace("\n", end).encode(encoding))
    assert read_text("config", file, bytes_max=1000) == TEXT


@pytest.mark.parametrize(
    ("data", "says"),
    [
        (TEXT.encode("latin-1"), r"is not UTF-8 \(line 1\); save it as UTF-8"),
        (b"\n\n\xff", r"\(line 3\)"),
        (b"\xef\xbb\xbf\n\n\xff", r"\(line 3\)"),
        *(
            (TEXT.encode(each), "may be UTF-16; save it as UTF-8")
            for each in ("utf-16", "utf-16-le", "utf-32")
        ),
        (b"x" * 2001, "larger than 1 KiB"),
    ],
)
def test_what_cannot_be_read_names_the_cause(tmp_path: Path, data: bytes, says: str) -> None:
    file = tmp_path / "file"
    file.write_bytes(data)
    with pytest.raises(InvalidInput, match=says) as refused:
        read_text("config", file, bytes_max=2000)
    assert refused.value.field == "config"


def test_a_missing_file_is_named(tmp_path: Path) -> None:
    with pytest.raises(InvalidInput, match="none cannot be read: No such file"):
        read_text("config", tmp_path / "none", bytes_max=1)
