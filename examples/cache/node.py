# node.py
import asyncio
import sys
from base64 import b64encode
from pathlib import Path

import incumbent
from incumbent.errors import NotOwner
from incumbent.recipes.cache_ring import CacheRing

client = incumbent.Client(Path.cwd() / "election", ttl=2)  # short, so that step 5 is quick
name, port = sys.argv[1:]
kept = {}  # key -> the epoch of its slot, and the value


async def look_up(slot, key):
    epoch, value = kept.get(key, (0, ""))
    if epoch == slot.epoch:
        return f"{name} remembers {value}"
    await asyncio.sleep(0.2)  # the slow database
    row = Path("database", key.decode())
    value = row.read_text().strip() if row.is_file() else "nothing"
    slot.check()  # this node may have lost the key while it waited
    kept[key] = slot.epoch, value
    return f"{name} looked up {value}"


async def answer(ring, reader, writer):
    epoch, key = (await reader.readline()).split()
    try:
        slot = await ring.admit(key, int(epoch))
        text = await look_up(slot, key)
    except NotOwner as refused:
        text = "view " + b64encode(refused.view).decode()
    writer.write(text.encode())
    writer.close()


async def main():
    ring = CacheRing(client, "customers", node=name, address=f"127.0.0.1:{port}")
    async with ring.join():
        server = await asyncio.start_server(lambda *streams: answer(ring, *streams), "127.0.0.1", int(port))
        await server.serve_forever()


asyncio.run(main())
