"""Stand, lead, observe, hand over and resign, as the tutorial and the reference of the API show it."""

import asyncio
import sys

import incumbent

URL = f"local://{sys.argv[1]}/elections"


async def main() -> None:
    seen = []
    async with incumbent.connect(URL, ttl=30.0, require=["fenced"], guardian=None) as cluster:
        assert cluster.guarantees.fenced
        election = cluster.election("scheduler", candidate="a", fenced=True, listener=seen.append)
        assert (election.name, election.candidate, await election.leader()) == ("scheduler", "a", None)
        async with election.campaign(b"10.0.0.1") as term:
            assert term.is_valid
            assert term.token > 0
            assert 0 < term.remaining() <= 30
            assert term.state is incumbent.State.HELD
            term.check()
            with term.guard(0.5) as token:
                assert token == term.token
            leader = await election.leader()
            assert (leader.candidate, leader.token, leader.value) == ("a", term.token, b"10.0.0.1")
            assert await election.proclaim(b"10.0.0.2")
            (candidate,) = await election.candidates()
            assert (candidate.position, candidate.leads) == (1, True)
        assert term.reason == "body_ended"

        async def standby() -> None:
            await asyncio.Event().wait()

        async def work(term: incumbent.Term) -> int:
            assert term.election == "scheduler"
            return term.token

        later = await election.run(work, value=b"", standby=standby)
        assert later > term.token

        other = cluster.election("scheduler", candidate="b", fenced=True)
        async with election.campaign():
            async with other.try_campaign(0.2) as none:
                assert none is None
            async for sight in other.observe():
                if sight is incumbent.UNKNOWN:
                    continue
                assert sight is not None
                assert sight.candidate == "a"
                break
            with_reason = None
            try:
                async with asyncio.timeout(30):
                    await election.resign()
            except asyncio.CancelledError as error:
                with_reason = error
            assert with_reason is not None, "the block is cancelled"
            raise with_reason


async def lost() -> None:
    try:
        await main()
    except incumbent.LeadershipLost as error:
        assert error.reason is incumbent.Reason.RESIGNED
    else:
        raise AssertionError("a block that resigned ends with LeadershipLost")


asyncio.run(lost())
