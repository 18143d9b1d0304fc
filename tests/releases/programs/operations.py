"""Prefer candidates, and operate an election."""

import asyncio
import sys

import incumbent


async def main() -> None:
    async with incumbent.connect(f"local://{sys.argv[1]}/operations", ttl=30.0) as cluster:

        def stand(name: str, priority: int) -> asyncio.Task[None]:
            preference = incumbent.Preference(
                priority=priority, eligible=lambda: True, stickiness=4, tags={"zone": "eu-1"}
            )
            election = cluster.election("orders", candidate=name, fenced=True, preference=preference)
            return asyncio.create_task(election.run(work))

        began = asyncio.Semaphore(0)

        async def work(term: incumbent.Term) -> None:
            began.release()
            await term.wait_handover()

        async def until(name: str) -> None:
            async for leader in cluster.election("orders").observe():
                if leader and leader.candidate == name:
                    return

        operations = cluster.election("orders").operations
        assert (await operations.resign()).code == "no_leader"
        first = stand("a", 10)
        await until("a")
        async with incumbent.connect(f"local://{sys.argv[1]}/operations", ttl=30.0) as another:
            waits = another.election("orders", candidate="b", fenced=True)
            second = asyncio.create_task(waits.run(work))
            while len(await operations.candidates()) < 2:
                await asyncio.sleep(0.05)
            assert (await operations.pause(by="me", why="a test")).ok
            assert (await operations.control()).paused.why == "a test"
            assert (await operations.resume()).code == "done"
            moved = await operations.handover(to="b", warm_s=30, drain_s=30)
            assert moved.ok, moved
            await first
            for _ in "ab":  # a candidate that is cancelled before its work begins leaves no record
                await began.acquire()
            assert (await operations.drain("b")).candidate == "b"
            second.cancel()
            await asyncio.wait([second])
        assert {statement.code for statement in await operations.why()} & {"no_candidates", "drained", "last"}
        assert (await operations.undrain("b")).ok
        assert [record.candidate for record in await operations.history()][:2] == ["a", "b"]
        present = await operations.present()
        assert (present.leader, present.candidates) == (None, ())


asyncio.run(main())
