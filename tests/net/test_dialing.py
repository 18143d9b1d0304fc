"""A host with several addresses is reached if one of them works."""

import asyncio
import socket
from contextlib import ExitStack, closing

import pytest

from incumbent.net import dialing

pytestmark = pytest.mark.linux


def connect(address):
    return asyncio.get_running_loop().create_connection(asyncio.Protocol, *address)


@pytest.fixture
def addresses(monkeypatch):
    """Gives every name one address for each state that is passed, and returns the addresses."""
    found, stack = [], ExitStack()

    async def resolve(*_):
        return list(found)

    def create(*states):
        for state in states:
            sock = stack.enter_context(socket.socket())
            sock.bind(("127.0.0.1", 0))
            found.append(sock.getsockname())
            if state != "closed":
                sock.listen(0)
            if state == "unresponsive":  # Linux ignores further connections while the backlog is full
                stack.enter_context(socket.create_connection(found[-1]))
        return found

    monkeypatch.setattr(dialing, "resolve", resolve)
    monkeypatch.setattr(dialing, "NEXT_ADDRESS_S", 0.01)
    with stack:
        yield create


@pytest.mark.parametrize("first", ["closed", "unresponsive"])
async def test_next_address_is_used_and_other_attempts_end(addresses, first):
    _, working = addresses(first, "open")
    transport, _ = await dialing.connect_to_any(connect, "localhost")
    with closing(transport):
        assert transport.get_extra_info("peername") == working
    await asyncio.sleep(0.01)
    assert asyncio.all_tasks() == {asyncio.current_task()}


async def test_error_has_the_cause_if_no_address_works(addresses):
    addresses("closed", "closed")
    with pytest.raises(OSError, match="Errno 111"):
        await dialing.connect_to_any(connect, "localhost")
