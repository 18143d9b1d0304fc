"""A connection that is opened in its own task is not leaked."""

import asyncio
from unittest.mock import Mock

import pytest

from incumbent.net.dialing import open_streams


async def test_a_connection_is_aborted_if_its_caller_is_cancelled_as_it_opens():
    writer = Mock()

    async def connect(_):
        asyncio.get_running_loop().call_soon(caller.cancel)
        return None, writer

    caller = asyncio.create_task(open_streams(connect, "127.0.0.1"))
    with pytest.raises(asyncio.CancelledError):
        await caller
    writer.transport.abort.assert_called_once()
