"""Files give the same result with every encoding, line end and locale."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from incumbent import Client
from incumbent.cli import main
from incumbent.cli.serve.settings import settings
from incumbent.errors import InvalidInput, StorageCorrupt
from incumbent.storage import identity

HISTORY = (
    '{"event": "elected", "time_ns": 1, "election": "zoë", "candidate": "a", "process": "p", "token": 1, "deadline_ns": 9}\n'
    '{"event": "ended", "time_ns": 2, "election": "zoë", "candidate": "a", "process": "p", "token": 1, "reason": "resigned"}\n'
)
CONFIG = 'node = "a"\npeers = "a=127.0.0.1:1"\nlisten = "127.0.0.1:1"\ndata_dir = "/tmp/zoë"\ncluster = "c"\n'
SAVED = [(encoding, end) for encoding in ("utf-8", "utf-8-sig") for end in ("\n", "\r\n")]


@pytest.mark.parametrize(("encoding", "end"), SAVED)
def test_a_history_is_judged_however_it_was_saved(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], encoding: str, end: str
) -> None:
    file = tmp_path / "history.jsonl"
    file.write_bytes(HISTORY.replace("\n", end).encode(encoding))
    assert main(["check", str(file)]) == 0
    assert capsys.readouterr().out.startswith("1 leaderships")


@pytest.mark.parametrize(("encoding", "end"), SAVED)
def test_a_configuration_is_read_however_it_was_saved(tmp_path: Path, encoding: str, end: str) -> None:
    file = tmp_path / "incumbent.toml"
    file.write_bytes(CONFIG.replace("\n", end).encode(encoding))
    clean = tmp_path / "clean.toml"
    clean.write_text(CONFIG)
    assert settings(str(file), {}, {}) == settings(str(clean), {}, {})


@pytest.mark.parametrize(("command", "text"), [(["check"], HISTORY), (["serve", "--config"], CONFIG)])
def test_utf_16_is_rejected_with_the_fix(tmp_path, capsys, command, text) -> None:
    file = tmp_path / "saved"
    file.write_bytes(text.encode("utf-16"))
    assert main([*command, str(file)]) == 2
    assert "may be UTF-16; save it as UTF-8" in capsys.readouterr().err


@pytest.mark.slow
def test_the_locale_does_not_matter(tmp_path: Path) -> None:
    file = tmp_path / "history.jsonl"
    file.write_bytes(HISTORY.encode())
    environment = os.environ | {"LC_ALL": "C", "PYTHONUTF8": "0", "PYTHONCOERCECLOCALE": "0"}
    for arguments, given in (([str(file)], None), (["-"], HISTORY.encode())):
        command = [sys.executable, "-m", "incumbent", "check", *arguments]
        done = subprocess.run(command, input=given, env=environment, capture_output=True, check=False)
        assert (done.returncode, done.stderr) == (0, b"")


@pytest.mark.parametrize(
    "text",
    ["node = " + "[" * 100_000, "node = " + "{a=" * 100_000, "node" + ".a" * 5000 + " = 1"],
    ids=["arrays", "tables", "keys"],
)
def test_a_deeply_nested_configuration_gives_one_line(tmp_path, capsys, text) -> None:
    file = tmp_path / "incumbent.toml"
    file.write_text(text)
    assert main(["serve", "--config", str(file)]) == 2
    (line,) = capsys.readouterr().err.splitlines()
    assert "nested too deeply" in line


def test_a_deeply_nested_identity_is_reported_as_damage(tmp_path) -> None:
    (tmp_path / identity.FILE_NAME).write_text("[" * 1_000_000)
    with pytest.raises(InvalidInput, match="cannot be read"):
        identity.open_existing(tmp_path)
    with pytest.raises(StorageCorrupt, match="cannot be read"):
        identity.open_identity(tmp_path, "c", "a")


@pytest.mark.slow
@pytest.mark.linux
def test_output_to_a_full_disk_gives_one_line_and_the_exit_code_of_a_failure(tmp_path: Path) -> None:
    url = f"local://{tmp_path}/e"
    command = [sys.executable, "-m", "incumbent", "list", url]
    buffered = os.environ | {"PYTHONUNBUFFERED": ""}
    with Client(url, guardian=False) as client, client.lock("l"), Path("/dev/full").open("w") as full:
        done = subprocess.run(command, env=buffered, stdout=full, stderr=subprocess.PIPE, check=False)
        both = subprocess.run(command, env=buffered, stdout=full, stderr=full, check=False)
    assert done.stderr == b"incumbent: the output cannot be written: [Errno 28] No space left on device\n"
    assert done.returncode == both.returncode == 2
