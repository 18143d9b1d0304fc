"""The way of one candidate to the servers, which can be cut: what is sent meanwhile arrives when it is whole again, as over a cable.

    python -m tests.interop.relay HOST:PORT HOST:PORT

A process of its own. Says at which ports it stands for these servers, and obeys `cut` and `mend` on its standard input.
"""

import asyncio
import subprocess
import sys
from collections.abc import Iterable
from functools import partial
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).parents[2]
HOST: Final = "127.0.0.1"
PIECE_BYTES: Final = 1 << 16


class Relay:
    def __init__(self, servers: Iterable[tuple[str, int]]) -> None:
        command = [sys.executable, "-m", "tests.interop.relay", *(f"{host}:{port}" for host, port in servers)]
        self._process = subprocess.Popen(
            command, cwd=ROOT, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )
        assert self._process.stdout is not None
        self.ports = [int(port) for port in self._process.stdout.readline().split()]

    @property
    def hosts(self) -> str:
        """In the order of the servers, as they stand in a URL."""
        return ",".join(f"{HOST}:{port}" for port in self.ports)

    def cut(self) -> None:
        self._tell("cut")

    def mend(self) -> None:
        self._tell("mend")

    def close(self) -> None:
        self._process.kill()
        self._process.communicate()

    def _tell(self, word: str) -> None:
        assert self._process.stdin is not None
        self._process.stdin.write(f"{word}\n")
        self._process.stdin.flush()


async def _serve(servers: Iterable[str]) -> None:
    whole = asyncio.Event()
    whole.set()
    listeners = [await asyncio.start_server(partial(_join, server, whole), HOST, 0) for server in servers]
    print(*(listener.sockets[0].getsockname()[1] for listener in listeners), flush=True)
    while word := (await asyncio.to_thread(sys.stdin.readline)).strip():
        {"cut": whole.clear, "mend": whole.set}[word]()


async def _join(
    server: str, whole: asyncio.Event, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
) -> None:
    await whole.wait()
    host, _, port = server.rpartition(":")
    try:
        up_reader, up_writer = await asyncio.open_connection(host, int(port))
    except OSError:  # that server is down, which the candidate sees by the end of the connection
        writer.close()
        return
    await asyncio.gather(_carry(reader, up_writer, whole), _carry(up_reader, writer, whole))


async def _carry(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, whole: asyncio.Event) -> None:
    try:
        while piece := await reader.read(PIECE_BYTES):
            await whole.wait()
            writer.write(piece)
            await writer.drain()
    except OSError:
        pass  # an end like any other
    await whole.wait()  # for the end to arrive, too
    writer.close()


if __name__ == "__main__":
    asyncio.run(_serve(sys.argv[1:]))
