"""twemproxy from Debian, in front of one Redis server."""

import socket
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from tests.net.ports import Address, free_addresses
from tests.servers.packages import debian, libraries
from tests.servers.process import ServerProcess
from tests.servers.sentinels import until

PACKAGES: Final = ("nutcracker", "libyaml-0-2")


@contextmanager
def twemproxy(directory: Path, server: Address) -> Iterator[Address]:
    """Run the proxy for the duration of the block, and yield its address."""
    tree = debian(*PACKAGES)
    (host, port), (_, statistics) = free_addresses("clients", "statistics").values()
    file = directory / "twemproxy.yml"
    file.write_text(
        f"locks:\n  listen: {host}:{port}\n  redis: true\n  servers:\n    - {server[0]}:{server[1]}:1\n"
    )
    command = [
        tree / "usr/sbin/nutcracker", f"--conf-file={file}", f"--output={file.with_suffix('.log')}",
        f"--stats-addr={host}", f"--stats-port={statistics}",
    ]  # fmt: skip
    with ServerProcess(command, env={"LD_LIBRARY_PATH": libraries(tree)}) as process:
        try:
            until(lambda: socket.create_connection((host, port)).close() is None)
            process.check_listeners()
            yield host, port
        finally:
            process.kill()
