"""A caller with a timeout that follows the advice of `RetryLater`."""

import asyncio
import time

from incumbent import RetryLater


def enters(try_hold):
    """Whether the block gets a term or a slot."""
    while True:
        try:
            with try_hold() as held:
                return held is not None
        except RetryLater as error:
            time.sleep(error.retry_after)


async def enters_async(try_hold):
    while True:
        try:
            async with try_hold() as held:
                return held is not None
        except RetryLater as error:
            await asyncio.sleep(error.retry_after)
