# scheduler.py
import asyncio
import os

import incumbent
from incumbent.contrib.kubernetes import leader_endpoint

URL = os.environ["INCUMBENT_URL"]


async def answer(reader, writer):
    writer.write(b"the leader\n")
    writer.close()


async def work(term):
    server = await asyncio.start_server(answer, os.environ["POD_IP"], 8080)
    async with server, leader_endpoint(URL, "scheduler-leader", term):
        await server.serve_forever()


async def main():
    async with incumbent.connect(URL) as cluster:
        await cluster.election("scheduler").run(work)


asyncio.run(main())
