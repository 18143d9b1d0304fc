"""Checksums of outputs and learned addresses, beside the replicas and clients of 0.5.0."""

from __future__ import annotations

import asyncio

import pytest

from incumbent.recipes.standby import StandbyClient
from tests.releases import systems
from tests.releases.processes import free_address, worker
from tests.releases.test_mixed import activate
from tests.releases.trees import released_env

pytestmark = [pytest.mark.slow, pytest.mark.long, pytest.mark.timeout(240)]


@pytest.mark.parametrize("first", ["old", "new"])
async def test_journals_pass_between_releases_in_a_rolling_upgrade_and_rollback(tmp_path, first):
    addresses, text = {node: free_address() for node in "abc"}, ""
    envs = {"old": released_env("0.5.0"), "new": None}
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


async def test_new_client_learns_of_an_old_leader_from_a_new_follower(tmp_path):
    addresses = [free_address(), free_address()]
    async with worker(released_env("0.5.0")) as old, worker() as new:
        await old(systems.start_standby, tmp_path, "a", addresses[0])
        await new(systems.start_standby, tmp_path, "b", addresses[1])
        await activate(tmp_path, old, "a")
        async with asyncio.timeout(60), StandbyClient("text", addresses[1:]) as client:
            assert await client.send(b"x") == (b"x",)


async def test_new_leader_with_other_outputs_does_not_stop_old_followers(tmp_path):
    addresses = [free_address(), free_address()]
    async with worker(released_env("0.5.0")) as old, worker() as new:
        await new(systems.start_shouting_standby, tmp_path, "a", addresses[0])
        await old(systems.start_standby, tmp_path, "b", addresses[1])
        await activate(tmp_path, new, "a")
        assert await old(systems.send, addresses, "x" * 30) == "X" * 30  # each commit needs b
