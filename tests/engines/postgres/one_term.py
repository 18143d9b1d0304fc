"""A short-lived leader that runs under the previous release too."""

import asyncio

import incumbent


async def token_of_one_term(url):
    async with (
        asyncio.timeout(30),
        incumbent.connect(url, ttl=1.0, guardian=False) as cluster,
        cluster.election("g", fenced=True).campaign() as term,
    ):
        return term.token
