"""An ASGI application with a leader among its workers, and `/metrics` in multiprocess mode."""

import asyncio
import os

from history import note
from prometheus_client import CollectorRegistry, generate_latest, multiprocess
from starlette.applications import Starlette
from starlette.responses import Response
from starlette.routing import Route

from incumbent.contrib.fastapi import leader_lifespan
from incumbent.contrib.prometheus import instrument


async def work(term):
    note("act", term.token)
    await asyncio.Future()


async def metrics(_):
    registry = CollectorRegistry()
    multiprocess.MultiProcessCollector(registry)
    return Response(generate_latest(registry))


instrument()
lifespan = leader_lifespan(os.environ["INCUMBENT_URL"], "jobs", work, ttl=600, fenced=True)
app = Starlette(routes=[Route("/metrics", metrics)], lifespan=lifespan)
