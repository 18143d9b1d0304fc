"""Runs a program as ``consul lock`` does: a session with a TTL holds a key, and gives it back when the program ends.

    python -m bench.support.rivals.session_lock HOST:PORT TTL KEY COMMAND…

The key lies in etcd, so that this rival has the same engine as `incumbent run`. It has no lock delay, with which Consul makes others
wait for 15 s more after a session has expired.
"""

import asyncio
import sys
from typing import Final

from bench.support.rivals.etcd import Client, parsed, put_if_absent

RENEWALS: Final = 2
"""In a TTL, as Consul's client does it."""


async def taken(client: Client, key: bytes, lease: int) -> int | None:
    """None: the key is held from now on; otherwise the revision at which another session holds it."""
    answer = parsed(await client.txn(put_if_absent(key, lease)))
    revision: int = parsed(answer[1][0])[3][0]
    return None if answer.get(2) == [1] else revision


async def main(address: str, ttl_s: int, key: bytes, command: list[str]) -> int:
    host, port = address.split(":")
    client = Client((host, int(port)))
    lease = await client.lease(ttl_s)

    async def renew() -> None:
        while True:
            await asyncio.sleep(ttl_s / RENEWALS)
            await client.keep_alive(lease)

    renewing = asyncio.create_task(renew())
    while (revision := await taken(client, key, lease)) is not None:
        await client.wait_for_end(key, revision)
    code = await (await asyncio.create_subprocess_exec(*command)).wait()
    await client.resign(b"", key)
    renewing.cancel()
    return code


if __name__ == "__main__":
    _, address, ttl, key, *command = sys.argv
    sys.exit(asyncio.run(main(address, int(ttl), key.encode(), command)))
