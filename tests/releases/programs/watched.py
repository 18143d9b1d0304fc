"""Work that is watched over: probes, progress, and the end of a body that makes none. And a file that a restart leads again with."""

import asyncio
import sys

import incumbent


async def main() -> None:
    url, resume = f"local://{sys.argv[1]}/watched", f"{sys.argv[1]}/resume"
    async with incumbent.connect(url, ttl=30.0, resume=resume) as cluster:
        well = True

        async def healthy() -> bool:
            return well

        election = cluster.election(
            "scheduler", healthy=healthy, probe_interval=0.1, probe_timeout=10.0, progress_timeout=30.0
        )
        try:
            async with election.campaign() as term:
                term.beat()
                well = False
                await asyncio.Event().wait()
        except incumbent.LeadershipLost as error:
            assert error.reason == "unhealthy"
        election = cluster.election("scheduler", progress_timeout=0.3, on_stuck="raise", grace=0.1)

        def crunch(term: incumbent.Term) -> None:
            with term.in_this_thread():
                term.check()

        try:
            async with election.campaign() as term:
                await asyncio.to_thread(crunch, term)
                await asyncio.Event().wait()
        except incumbent.LeadershipLost as error:
            assert error.reason == "stuck"


asyncio.run(main())
