"""HAProxy from Debian, with a configuration that the test provides."""

import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from tests.servers.packages import debian, libraries
from tests.servers.process import HAS_PROC, ServerProcess

START_TIMEOUT_S: Final = 30.0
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
    """Run HAProxy for the duration of the block."""
    tree = debian(*PACKAGES)
    file = directory / "haproxy.cfg"
    file.write_text(configuration)
    # Without -n it sizes its tables by the limit on open files, which can be a billion in a container.
    command = [str(tree / "usr/sbin/haproxy"), "-db", "-n", "100", "-f", str(file)]
    with ServerProcess(command, env={"LD_LIBRARY_PATH": libraries(tree)}) as process:
        try:
            deadline = time.monotonic() + START_TIMEOUT_S
            while HAS_PROC and not process.listeners():
                if process.poll() is not None or time.monotonic() > deadline:
                    raise TimeoutError("HAProxy did not start")
                time.sleep(0.02)
            process.check_listeners()
            yield
        finally:
            process.kill()
