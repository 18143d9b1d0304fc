"""Request many locks with two sessions, print how many are held and awaited, and keep them until killed.

python -m tests.engines.zookeeper.holder URL COUNT NAME_LENGTH
"""

import asyncio
import sys
from contextlib import suppress

from incumbent.engines.api import Waiting
from incumbent.engines.zookeeper import connect
from incumbent.errors import EngineUnavailable, OutcomeUnknown, Overloaded

TTL_S = 20.0
WORKERS = 32


async def main(url, count, length):
    engine = await connect(url)
    sessions = [await engine.open_session(TTL_S, name) for name in ("holds", "waits")]
    held, watches = [], []

    async def renew():
        while True:
            await asyncio.gather(*map(engine.renew, sessions), return_exceptions=True)
            await asyncio.sleep(TTL_S / 10)

    async def wait(group, cursor):
        async for _ in engine.watch(group, cursor):
            pass

    async def stand(session, group):
        while True:
            with suppress(EngineUnavailable, OutcomeUnknown):
                return await engine.stand(session, group, "r", b"")

    async def request_all():
        for group in groups:
            for session in sessions:
                with suppress(Overloaded):
                    _, answer = await stand(session, group)
                    if isinstance(answer, Waiting):
                        watches.append(asyncio.create_task(wait(group, answer.cursor)))
                    else:
                        held.append(group)

    renewals = asyncio.create_task(renew())
    groups = (f"lock/order-{number}".ljust(length, "/") for number in range(count))
    await asyncio.gather(*(request_all() for _ in range(WORKERS)))
    print(len(held), len(watches), flush=True)
    await renewals


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1], int(sys.argv[2]), int(sys.argv[3])))
