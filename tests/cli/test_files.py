"""Files give the same result with every encoding, line end and locale."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from incumbent.cli import main
from incumbent.cli.serve.settings import settings

HISTORY = (
    '{"event": "elected", "time_ns": 1, "election": "zoë", "candidate": "a", "process": "p", "token": 1, "deadline_ns": 9}\n'
    '{"event": "ended", "time_ns": 2, "election": "zoë", "candidate": "a", "process": "p", "token": 1, "reason": "resigned"}\n'
)
CONFIG = 'node = "a"\npeers = "a=127.0.0.1:1"\nlisten = "127.0.0.1:1"\ndata_dir = "/tmp/zoë"\ncluster = "c"\n'
SAVED = [(encoding, end) for encoding in ("utf-8-sig", "utf-16") for end in ("\n", "\r\n")]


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


@pytest.mark.slow
def test_the_locale_does_not_matter(tmp_path: Path) -> None:
    file = tmp_path / "history.jsonl"
    file.write_bytes(HISTORY.encode())
    environment = os.environ | {"LC_ALL": "C", "PYTHONUTF8": "0", "PYTHONCOERCECLOCALE": "0"}
    for arguments, given in (([str(file)], None), (["-"], HISTORY.encode())):
        command = [sys.executable, "-m", "incumbent", "check", *arguments]
        done = subprocess.run(command, input=given, env=environment, capture_output=True, check=False)
        assert (done.returncode, done.stderr) == (0, b"")
