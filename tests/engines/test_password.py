"""Password files are read as people save them, and again after they change."""

from pathlib import Path

import pytest

from incumbent.engines.password import Password
from incumbent.engines.url import EngineUrl
from incumbent.errors import InvalidInput


def password_of(url: str) -> Password:
    parsed = EngineUrl.parse(url)
    return Password.from_url(parsed, parsed.password)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
@pytest.mark.parametrize("ending", ["", "\n", "\r\n", "\r\n\r\n"])
def test_byte_order_marks_and_line_endings_are_dropped(encoding: str, ending: str, tmp_path: Path) -> None:
    file = tmp_path / "password"
    file.write_bytes(f" grün #1 {ending}".encode(encoding))
    assert Password(file=str(file)).current() == " grün #1 "


@pytest.mark.parametrize(
    ("content", "cause"),
    [
        (None, "No such file"),
        (b"\n", "is empty"),
        (b"s3cret\nmore", "several lines"),
        (b"s3cret\xff", "UTF-8"),
    ],
)
def test_errors_name_the_cause(content: bytes | None, cause: str, tmp_path: Path) -> None:
    file = tmp_path / "password"
    if content is not None:
        file.write_bytes(content)
    with pytest.raises(InvalidInput, match=f"password_file: .*{cause}") as raised:
        Password(file=str(file)).current()
    assert "s3cret" not in str(raised.value)


def test_the_previous_password_is_used_while_the_file_is_rewritten(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    file = tmp_path / "password"
    password, seen = Password(file=str(file)), []
    for content in ("0ld", "", "", "n3w"):
        file.write_text(content)
        seen.append(password.current())
    assert seen == ["0ld", "0ld", "0ld", "n3w"]
    assert caplog.text.count("is empty") == 1
    assert "n3w" not in repr(password)


def test_a_url_has_a_password_or_a_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    assert password_of("redis://h").current() is None
    assert password_of("redis://app:pw@h").current() == "pw"
    assert password_of("redis://app@h?password_file=pw").file == str(tmp_path / "pw")
    for url in ("redis://app:pw@h?password_file=pw", "redis://h?password_file="):
        with pytest.raises(InvalidInput, match="password_file"):
            password_of(url)
