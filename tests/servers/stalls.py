"""Stall the disk of a server that a test started. Go calls the kernel directly, so a preloaded library won't do."""

import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.servers.packages import NotAvailable, debian

PACKAGES = ("strace", "libunwind8")


@contextmanager
def stalled_disk(pid: int, delay_s: float = 600) -> Iterator[None]:
    """Each `fsync` and `fdatasync` blocks for `delay_s`, or until the context ends. Other threads keep running."""
    root = debian(*PACKAGES)
    libraries = ":".join(map(str, (root / "usr" / "lib").glob("*-linux-*")))
    delay = f"inject=fsync,fdatasync:delay_enter={round(delay_s * 1000)}ms"
    options = ["-f", "-o", os.devnull, "-e", "trace=fsync,fdatasync", "-e", delay]
    with subprocess.Popen(
        [Path(root, "usr", "bin", "strace"), *options, "-p", str(pid)],
        env={"LD_LIBRARY_PATH": libraries},
        stderr=subprocess.PIPE,
        text=True,
    ) as tracer:
        try:
            said = tracer.stderr.readline()
            if "not permitted" in said:
                raise NotAvailable(f"stalling a disk needs permission to trace a process: {said}")
            assert "attached" in said, said
            yield
        finally:
            tracer.terminate()
            tracer.communicate()
