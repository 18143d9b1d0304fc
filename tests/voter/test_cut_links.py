"""Real applications and voters, with a firewall that keeps the applications from the leader."""

import asyncio
import sys
from contextlib import AsyncExitStack, asynccontextmanager

import pytest

from incumbent.net.address import show_address
from tests.releases.trees import PREVIOUS, released_env, released_tree
from tests.voter.firewall import bypassing, firewall
from tests.voter.processes import processes

pytestmark = [pytest.mark.slow, pytest.mark.timeout(180)]

HOLDER = """
import incumbent, sys
short, long = incumbent.Client(sys.argv[1], ttl=float(sys.argv[2])), incumbent.Client(sys.argv[1], ttl=600)
with short, long, short.lock("renewed") as term, long.lock("guarded"):
    print("holding")
    for _ in sys.stdin:
        print(term.is_valid)
"""
NEWCOMER = """
import incumbent, sys
with incumbent.Client(sys.argv[1]) as client:
    for _ in range(2):
        with client.lock("free").hold(timeout=40):
            pass
    print(*sorted(each.name for each in client.elections("lock/g")))
    with client.lock("guarded").hold(timeout=60):
        print("acquired")
"""


@asynccontextmanager
async def application(code, *arguments, env):
    pipe = asyncio.subprocess.PIPE
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-uc", code, *map(str, arguments), stdin=pipe, stdout=pipe, env=env
    )
    try:
        yield process
    finally:
        if process.returncode is None:
            process.kill()
        await process.communicate()


async def line(process):
    return (await asyncio.wait_for(process.stdout.readline(), 70)).decode().strip()


async def work_behind_a_firewall(
    tmp_path, *, protocol="raft", how="drop", cut="a", old="", client=None, ttl=4
):
    """Voter `a` leads. The voters in `old` are of the previous release, and `client` is the applications' environment."""
    async with AsyncExitStack() as stack:
        voters = stack.enter_context(processes(tmp_path, "abc"))
        wall = await stack.enter_async_context(firewall(voters.addresses))
        peers = ",".join(f"{name}={show_address(at)}" for name, at in wall.addresses.items())
        for name in "abc":
            command = bypassing(
                wall, voters.addresses, released_tree(PREVIOUS) / "src" if name in old else ""
            )
            voters.start(name, command=command, peers=peers, protocol=protocol, **{"election-ms": "2000"})
        if await asyncio.to_thread(voters.leader) != "a":
            await asyncio.to_thread(voters.ask, "transfer", "a")
        url = "cluster://" + ",".join(map(show_address, wall.addresses.values()))
        holder = await stack.enter_async_context(application(HOLDER, url, ttl, env=client))
        assert await line(holder) == "holding"

        getattr(wall, how)(*cut)
        newcomer = await stack.enter_async_context(application(NEWCOMER, url, env=client))
        listed, _ = await asyncio.gather(line(newcomer), asyncio.sleep(1.25 * ttl))
        assert listed == "lock/guarded"
        holder.stdin.write(b"\n")
        assert await line(holder) == "True"

        holder.kill()  # only its guardian can release a lock with such a long TTL in time
        assert await line(newcomer) == "acquired"
        assert await newcomer.wait() == 0
        wall.repair()
        assert await asyncio.to_thread(voters.leader) == "a"


@pytest.mark.parametrize(
    ("protocol", "how", "cut"), [("raft", "drop", "ab"), ("paxos", "reject", "ab"), ("zab", "drop", "a")]
)
async def test_applications_that_cannot_reach_the_leader_keep_working(tmp_path, protocol, how, cut):
    await work_behind_a_firewall(tmp_path, protocol=protocol, how=how, cut=cut)


@pytest.mark.long
async def test_applications_of_the_previous_release_are_relayed_too(tmp_path):
    await work_behind_a_firewall(tmp_path, client=released_env(PREVIOUS), ttl=10)


@pytest.mark.long
@pytest.mark.parametrize("old", ["a", "bc"], ids=["old-leader", "old-followers"])
async def test_a_follower_relays_to_a_leader_of_the_other_release(tmp_path, old):
    await work_behind_a_firewall(tmp_path, old=old)
