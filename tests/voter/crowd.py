"""Strangers who take all they can get from a test's own servers: ``python -m tests.voter.crowd KIND host:port …``, until it is killed.

silent   a thousand connections in all, half of which say a byte now and then; each that is closed is opened again at once
greedy   a client without rights: connections, watches, sessions of an hour and cells, until it is refused, and then again
"""

import asyncio
import secrets
import sys

from incumbent.errors import IncumbentError
from incumbent.ids import LeaseId, Revision
from incumbent.kv.api import LeaseGrant, PutKey
from incumbent.voter.client.voter_connection import VoterConnection
from incumbent.voter.transport.connection import LIMITS
from incumbent.voter.transport.frames import AnswerRefused, Renew, Submit, Watch

CONNECTIONS = 1000
BYTE_INTERVAL_S = 0.5
REFUSED_PAUSE_S = 0.5
"""This is about all that a client can hold. One that only burns the nodes' processors is another matter."""
HOUR_NS = 3600 * 1_000_000_000
CELL_BYTES = 64 * 1024


async def be_silent(host: str, port: int, *, slow: bool) -> None:
    while True:
        try:
            reader, writer = await asyncio.open_connection(host, port)
        except OSError:
            await asyncio.sleep(0.01)
            continue
        ended = asyncio.ensure_future(reader.read())
        while not ended.done():
            if slow:
                writer.write(b"\0")
            await asyncio.wait({ended}, timeout=BYTE_INTERVAL_S)
        ended.exception()  # seen: a reset is an end like any other
        writer.transport.abort()


async def be_greedy(host: str, port: int) -> None:
    while True:
        try:
            caller = await VoterConnection.dial("", (host, port), LIMITS)
        except IncumbentError:
            await asyncio.sleep(0.01)
            continue
        for number in range(20):
            watch = Watch(1_000_000 + number, b"", b"\xff", Revision(0))
            caller._connection.send(watch)
        while caller.is_open:
            lease = LeaseId(secrets.randbits(62))
            caller.ask(Submit(LeaseGrant(lease, HOUR_NS)))
            caller.ask(Renew(lease))
            cell = PutKey(b"group\0greedy\0c\0%d" % lease, bytes(CELL_BYTES))
            if isinstance(await caller.ask(Submit(cell)), AnswerRefused):
                await asyncio.sleep(REFUSED_PAUSE_S)


async def main(kind: str, *endpoints: str) -> None:
    addresses = [(host, int(port)) for host, _, port in (one.rpartition(":") for one in endpoints)]
    async with asyncio.TaskGroup() as crowd:
        for number in range(CONNECTIONS):
            host, port = addresses[number % len(addresses)]
            if kind == "greedy":
                crowd.create_task(be_greedy(host, port))
            else:
                crowd.create_task(be_silent(host, port, slow=number % 2 == 0))


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
