"""Relays that make the benchmarks' servers appear further away, and count their traffic."""

import asyncio
import re
import selectors
import socket
import statistics
import threading
import time
from collections import Counter
from collections.abc import AsyncIterator, Iterator
from concurrent.futures import Future
from contextlib import AsyncExitStack, asynccontextmanager, closing, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any, Final
from unittest.mock import patch

from incumbent.voter.client.voter_connection import VoterConnection

PINGS: Final = 300
BACKLOG: Final = 1024
LOOPBACK_PORT: Final = re.compile(r"(?<=127\.0\.0\.1:)\d+")
_relays: Final = set[asyncio.Task[None]]()
"""asyncio does not keep the task of a closed connection alive."""


@asynccontextmanager
async def delayed(url: str, delay_s: float, traffic: Counter[str] | None = None) -> AsyncIterator[str]:
    """The URL of relays that delay every response of the servers in `url`, or in its kubeconfig.

    `traffic` counts the open "connections", the "requests" that arrive separately, and the "bytes" in both directions.
    """
    if not delay_s and traffic is None:
        yield url
        return
    traffic = Counter() if traffic is None else traffic
    start, _, kubeconfig = url.partition("kubeconfig=")
    text = await asyncio.to_thread(Path(kubeconfig).read_text) if kubeconfig else url
    async with AsyncExitStack() as stack:
        ports = dict[str, str]()
        for port in set(LOOPBACK_PORT.findall(text)):
            serve = partial(relay, int(port), delay_s, traffic)
            server = await asyncio.start_server(serve, "127.0.0.1", 0, backlog=BACKLOG)
            stack.callback(server.close)
            ports[port] = str(server.sockets[0].getsockname()[1])
        # A client of the built-in cluster learns the voters' own addresses, which would bypass the relays.
        dial = VoterConnection.dial

        def dial_relay(cluster: str, address: tuple[str, int], *more: Any, **options: Any) -> Any:
            host, port = address
            return dial(cluster, (host, int(ports.get(str(port), port))), *more, **options)

        if url.startswith("cluster"):
            stack.enter_context(patch.object(VoterConnection, "dial", dial_relay))
        text = LOOPBACK_PORT.sub(lambda found: ports[found[0]], text)
        if kubeconfig:
            await asyncio.to_thread(Path(f"{kubeconfig}-far").write_text, text)
        yield f"{start}kubeconfig={kubeconfig}-far" if kubeconfig else text


async def relay(
    port: int,
    delay_s: float,
    traffic: Counter[str],
    reader: asyncio.StreamReader,
    writer: asyncio.StreamWriter,
) -> None:
    async def copy(source: asyncio.StreamReader, sink: asyncio.StreamWriter, delay_s: float) -> None:
        loop = asyncio.get_running_loop()
        with suppress(OSError):
            while data := await source.read(1 << 16):
                traffic.update(requests=source is reader, bytes=len(data))
                loop.call_later(delay_s, sink.write, data)  # without waiting: latency, not bandwidth
        loop.call_later(delay_s, sink.close)

    task = asyncio.current_task()
    assert task is not None
    _relays.add(task)
    task.add_done_callback(_relays.discard)
    traffic["connections"] += 1
    task.add_done_callback(lambda _: traffic.subtract(connections=1))
    with suppress(OSError, asyncio.CancelledError), closing(writer):
        far_reader, far_writer = await asyncio.open_connection("127.0.0.1", port)
        with closing(far_writer):
            await asyncio.gather(copy(reader, far_writer, 0), copy(far_reader, writer, delay_s))
            await asyncio.sleep(delay_s)  # for the last response


@contextmanager
def delayed_in_thread(url: str, delay_s: float) -> Iterator[str]:
    """Like `delayed`, for clients in other processes. It uses select(), because epoll rounds timers up to a millisecond."""

    async def serve() -> None:
        async with delayed(url, delay_s) as far:
            started.set_result(far)
            await asyncio.wrap_future(stopped)

    def run() -> None:
        try:
            with asyncio.Runner(
                loop_factory=lambda: asyncio.SelectorEventLoop(selectors.SelectSelector())
            ) as runner:
                runner.run(serve())
        except Exception as error:
            started.set_exception(error)

    started, stopped = Future[str](), Future[None]()
    thread = threading.Thread(target=run)
    thread.start()
    try:
        yield started.result()
    finally:
        stopped.set_result(None)
        thread.join()


def round_trip_s(delay_s: float) -> float:
    """Measure the median round trip to an echo server behind a relay with this delay."""
    samples = list[float]()
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        delayed_in_thread(f"127.0.0.1:{listener.getsockname()[1]}", delay_s) as far,
        socket.create_connection(("127.0.0.1", int(far.partition(":")[2]))) as client,
        listener.accept()[0] as server,
    ):
        for _ in range(PINGS):
            began_s = time.perf_counter()
            client.sendall(b".")
            server.sendall(server.recv(1))
            client.recv(1)
            samples.append(time.perf_counter() - began_s)
    return statistics.median(samples)


def delay_for(wanted_s: float) -> float:
    """Return the delay that gives this round trip, allowing for the time that the relay itself takes."""
    return max(1e-6, 2 * wanted_s - round_trip_s(wanted_s))
