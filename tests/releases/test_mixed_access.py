"""The settings that this release requires can be made first, on the previous release."""

import asyncio
from contextlib import AsyncExitStack

import pytest

import incumbent
from tests.releases.processes import WAIT_S, free_address, voter, worker
from tests.releases.trees import PREVIOUS, released_env

pytestmark = [pytest.mark.slow, pytest.mark.long, pytest.mark.timeout(240)]


async def take_token(url, election):
    """Return None if the rules deny it."""
    try:
        async with (
            asyncio.timeout(WAIT_S),
            incumbent.connect(url, guardian=False) as cluster,
            cluster.election(election).campaign() as term,
        ):
            return term.token
    except incumbent.NotAllowed:
        return None


async def test_voters_with_rules_and_insecure_are_upgraded_one_at_a_time(tmp_path):
    addresses = {name: free_address() for name in "abc"}
    peers = ",".join(f"{name}={address}" for name, address in addresses.items())
    secret = tmp_path / "secret"
    secret.write_text("a secret of enough characters")
    config = tmp_path / "node.toml"
    config.write_text(f'insecure = true\n[[allow]]\nelection = "orders"\nsecret_file = "{secret}"\n')
    url = f"cluster://{','.join(addresses.values())}?secret_file={secret}&insecure=1"
    running = {name: AsyncExitStack() for name in addresses}

    async def start(name, env):
        flags = ("--peers", peers, "--config", config)
        await running[name].enter_async_context(
            voter(name, tmp_path / name, addresses[name], *flags, env=env)
        )

    async with AsyncExitStack() as stack, worker(released_env(PREVIOUS)) as old:
        for name in addresses:
            await stack.enter_async_context(running[name])
            await start(name, released_env(PREVIOUS))
        assert await old(take_token, url, "without-a-rule")
        tokens = []
        for name in addresses:
            await running[name].aclose()
            await start(name, None)
            tokens += [await old(take_token, url, "orders"), await take_token(url, "orders")]
        assert tokens == sorted(set(tokens))
        assert await old(take_token, url, "without-a-rule") is None
