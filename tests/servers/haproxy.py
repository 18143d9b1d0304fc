"""HAProxy from Debian, with a configuration that the test provides."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from tests.servers.packages import debian, libraries

PACKAGES: Final = (
    "haproxy",
    "liblua5.3-0",
    "libopentracing-c-wrapper0",
    "libopentracing1",
    "libpcre2-8-0",
    "libssl3",
)


@contextmanager
def haproxy(directory: Path, configuration: str) -> Iterator[None]:
    """Runs while the block does. It may not be listening yet when the block begins."""
    tree = debian(*PACKAGES)
    file = directory / "haproxy.cfg"
    file.write_text(configuration)
    # Without -n it sizes its tables by the limit on open files, which can be a billion in a container.
    command = [str(tree / "usr/sbin/haproxy"), "-db", "-n", "100", "-f", str(file)]
    with subprocess.Popen(command, env={"LD_LIBRARY_PATH": libraries(tree)}) as process:
        try:
            yield
        finally:
            process.kill()
