"""A fixture that closes a test's clients even if the test fails, so that no socket leaks into the next test."""

from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack
from typing import Any

import pytest

CloseLater = Callable[[Any], Any]


@pytest.fixture
async def close_later() -> AsyncIterator[CloseLater]:
    """``close_later(client)`` returns the client, and awaits its ``close()`` when the test has ended.

    The test may close the client earlier, so ``close()`` must be safe to call twice.
    """
    async with AsyncExitStack() as stack:

        def register(client: Any) -> Any:
            stack.push_async_callback(client.close)
            return client

        yield register
