"""This release and the previous one open each other's journals, while clients of both send commands."""

from contextlib import AsyncExitStack

import pytest

from tests.releases import systems
from tests.releases.processes import free_address, worker
from tests.releases.test_mixed import activate
from tests.releases.trees import PREVIOUS, released_env

pytestmark = [pytest.mark.slow, pytest.mark.long, pytest.mark.timeout(240)]


@pytest.mark.parametrize("first", ["old", "new"])
async def test_journals_pass_between_releases_in_a_rolling_upgrade_and_rollback(tmp_path, first):
    addresses, text = {node: free_address() for node in "abc"}, ""
    envs = {"old": released_env(PREVIOUS), "new": None}
    other = "new" if first == "old" else "old"
    async with worker(envs["old"]) as old_client, worker() as new_client:
        for releases in ((first, other, first), (other, first, other), (first, first, other)):
            async with (
                worker(envs[releases[0]]) as a,
                worker(envs[releases[1]]) as b,
                worker(envs[releases[2]]) as c,
            ):
                calls = {"a": a, "b": b, "c": c}
                for node, call in calls.items():
                    await call(systems.start_standby, tmp_path, node, addresses[node])
                for node, call in calls.items():
                    await activate(tmp_path, call, node)
                    for client in (old_client, new_client):
                        text += "abcdef"
                        assert await client(systems.send, list(addresses.values()), "abcdef") == text
    assert not list(tmp_path.glob("*/aside-*"))


async def test_group_of_0_8_with_default_arguments_needs_two_copies_once_a_new_replica_has_led(tmp_path):
    addresses = {node: free_address() for node in "abc"}
    async with AsyncExitStack() as stack:
        processes = {node: await stack.enter_async_context(AsyncExitStack()) for node in addresses}
        calls = {}

        async def restart(node, env):
            await processes[node].aclose()
            calls[node] = await processes[node].enter_async_context(worker(env))
            await calls[node](systems.start_default_standby, tmp_path, node, addresses[node])

        async def check(leader, minimum, text):
            await activate(tmp_path, calls[leader], leader)
            assert await systems.send(list(addresses.values()), text[-1]) == text
            for node, call in calls.items():
                await call(systems.until_ready, node, 3, minimum)

        for node in addresses:
            await restart(node, released_env("0.8.0"))
        await check("a", 1, "a")
        await restart("b", None)
        await check("a", 1, "ab")
        await check("b", 2, "abc")
        await check("c", 2, "abcd")  # an old leader keeps the higher value
        await restart("a", None)
        await check("a", 2, "abcde")
    assert not list(tmp_path.glob("*/aside-*"))
