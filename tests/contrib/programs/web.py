"""An ASGI application whose workers lead by `incumbent.contrib.fastapi`."""

import asyncio
import os

from fastapi import FastAPI
from history import note

from incumbent.contrib.fastapi import leader_lifespan


async def work(term):
    note("begin", term.token)
    while True:
        # A process that was stopped may do one more step before it is cancelled.
        note("act", term.token, check=term.check)
        await asyncio.sleep(0.005)


fenced = bool(os.environ.get("FENCED"))
app = FastAPI(lifespan=leader_lifespan(os.environ["INCUMBENT_URL"], "web", work, ttl=1, fenced=fenced))
