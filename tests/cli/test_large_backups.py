"""`cluster restore` of a file that is larger than memory ends with one line."""

import json
import struct
import subprocess
import sys

import pytest

from incumbent.engines.cluster.backup import FORMAT, MAGIC

FILE_BYTES = 16 << 30
WITH_LITTLE_MEMORY = """
import resource, runpy
resource.setrlimit(resource.RLIMIT_AS, (4 << 30, 4 << 30))
runpy.run_module("incumbent", run_name="__main__")
"""

pytestmark = [pytest.mark.slow, pytest.mark.skipif(sys.platform != "linux", reason="needs Linux")]


def head(size):
    encoded = json.dumps({"format": FORMAT, "bytes": size, "crc": 0}).encode()
    return MAGIC + struct.pack("<I", len(encoded)) + encoded


@pytest.mark.parametrize(
    ("start", "message"),
    [(b"", "is not a backup"), (head(5), "is damaged"), (head(FILE_BYTES), "does not fit in memory")],
    ids=["other-file", "wrong-length", "backup"],
)
def test_restore_of_a_file_larger_than_memory_fails_with_one_line(tmp_path, start, message):
    path = tmp_path / "large"
    with path.open("wb") as file:
        file.write(start)
        file.truncate(len(start) + FILE_BYTES)  # sparse
    arguments = ["cluster", "restore", str(path), "--data-dir", str(tmp_path / "data"), "--node", "a"]
    try:
        done = subprocess.run(
            [sys.executable, "-c", WITH_LITTLE_MEMORY, *arguments],
            capture_output=True,
            text=True,
            timeout=50,
            check=False,
        )
    finally:
        path.unlink()
    (line,) = done.stderr.splitlines()
    assert message in line
    assert done.returncode == 2
    assert not (tmp_path / "data").exists()
