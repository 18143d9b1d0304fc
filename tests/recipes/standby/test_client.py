"""A client never waits for what cannot come."""

import asyncio
from contextlib import aclosing, suppress

import pytest

from incumbent.errors import EngineUnavailable, InvalidInput, OutcomeUnknown
from incumbent.recipes.standby import StandbyClient
from incumbent.recipes.standby.sequencer import ANSWERS_KEPT_MAX
from tests.net.certificates import Authority
from tests.net.ports import free_port
from tests.recipes.standby.replicas import running


def nobody():
    """A client of a replica that does not run."""
    return StandbyClient("total", [f"127.0.0.1:{free_port()}"])


async def test_orders_outside_of_the_block_are_refused():
    client = nobody()
    for _ in range(2):
        with pytest.raises(EngineUnavailable, match="not open"):
            await asyncio.wait_for(client.send(b"1"), 5)
        async with client:
            pass


async def test_all_orders_hear_that_the_client_was_closed():
    async with nobody() as client:
        sent = [asyncio.create_task(client.send(b"1")) for _ in range(ANSWERS_KEPT_MAX + 5)]
        await asyncio.sleep(0)
    async with asyncio.timeout(5):
        ends = await asyncio.gather(*sent, return_exceptions=True)
    assert [type(end) for end in ends] == [OutcomeUnknown] * ANSWERS_KEPT_MAX + [EngineUnavailable] * 5


async def test_orders_that_were_given_up_are_bounded():
    """They may have been sent, so they are kept until they are answered."""
    async with nobody() as client:
        for _ in range(2):
            giving_up = [asyncio.create_task(client.send(b"1")) for _ in range(ANSWERS_KEPT_MAX)]
            await asyncio.sleep(0)
            for order in giving_up:
                order.cancel()
            await asyncio.wait(giving_up)
        assert len(client._waiting) == ANSWERS_KEPT_MAX


@pytest.mark.slow
async def test_a_client_of_another_state_machine_is_told(tmp_path):
    async with running(tmp_path, "ab") as replicas:
        await replicas.until(lambda: replicas.active)
        async with asyncio.timeout(10), StandbyClient("other", replicas.addresses.values()) as client:
            replicas.start("c")
            with pytest.raises(OutcomeUnknown, match="a replica of 'total'"):
                await client.send(b"1")
            with pytest.raises(InvalidInput, match="a replica of 'total'"):
                await anext(client.outputs())


@pytest.mark.slow
async def test_a_slow_reader_of_outputs_misses_no_takeover(tmp_path):
    """Its connection to a replica is not read while it is behind. It has to notice all the same that the replica ended."""
    async with (
        running(tmp_path, "ab") as replicas,
        replicas.client() as client,
        aclosing(client.outputs()) as outputs,
    ):
        await client.send(b"1")
        await anext(outputs)
        for _ in range(2):
            await replicas.in_sync("a", "b")
            for _ in range(100):
                await client.send(b"1")
            first = replicas.active
            await replicas.stop(first)
            await client.send(b"1")
            replicas.start(first)
        await replicas.in_sync("a", "b")
        async with asyncio.timeout(10):
            for number in range(1, 203):
                assert (await anext(outputs)).number == number


@pytest.mark.slow
async def test_a_client_that_gave_up_goes_on(tmp_path):
    async with running(tmp_path, "") as replicas, replicas.client() as client:
        with suppress(TimeoutError):
            await asyncio.wait_for(client.send(b"1"), 0.1)
        replicas.start("a")
        assert await client.send(b"1") == (b"2",)  # the first one was sent too: "may still be applied"


@pytest.mark.slow
async def test_replicas_and_clients_with_certificates_of_one_authority(tmp_path):
    """A client without one is not served."""
    tls = Authority(tmp_path / "ca").issue("node.total.incumbent")
    async with running(tmp_path, "ab", minimum=2, tls=tls) as replicas, replicas.client() as client:
        assert await client.send(b"1") == (b"1",)
        async with StandbyClient("total", replicas.addresses.values()) as stranger:
            with pytest.raises(InvalidInput, match="tls"):
                await asyncio.wait_for(stranger.send(b"1"), 20)
        other = Authority(tmp_path / "other").issue("node.total.incumbent")
        async with StandbyClient("total", replicas.addresses.values(), tls=other) as stranger:
            with pytest.raises(InvalidInput, match="tls"):
                await asyncio.wait_for(stranger.send(b"1"), 20)
        async with aclosing(client.outputs()) as outputs:
            assert (await anext(outputs)).data == b"1"
        assert await client.send(b"1") == (b"2",)
