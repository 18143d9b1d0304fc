# scheduler.py
import asyncio
import os

import incumbent
from incumbent.contrib.kubernetes import leader_endpoint

URL = os.environ["INCUMBENT_URL"]
client = incumbent.Client(URL, ttl=5)  # a lost pod is replaced in 6 s


async def answer(reader, writer):
    writer.write(b"the leader\n")
    writer.close()


async def work(term):
    server = await asyncio.start_server(answer, os.environ["POD_IP"], 8080)
    async with server, leader_endpoint(URL, "scheduler-leader", term):
        await server.serve_forever()


asyncio.run(client.election("scheduler").run_async(work))
