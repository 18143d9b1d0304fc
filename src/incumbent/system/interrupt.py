"""Runs a coroutine that Ctrl-C cancels between two steps of the event loop."""

from __future__ import annotations

import asyncio
import signal
import threading
from collections.abc import Coroutine
from typing import Any, TypeVar

T = TypeVar("T")


def run_interruptibly(main: Coroutine[Any, Any, T]) -> T:
    """Like `asyncio.run`, which cancels from inside its signal handler.

    That can happen between a `done()` check and `set_result()`, even in `asyncio.Event.set`, and the
    interrupted task then fails with InvalidStateError.
    """
    in_main_thread = threading.current_thread() is threading.main_thread()
    if not in_main_thread or signal.getsignal(signal.SIGINT) is not signal.default_int_handler:
        return asyncio.run(main)
    with asyncio.Runner() as runner:
        loop = runner.get_loop()
        task = loop.create_task(main)

        def interrupt() -> None:
            loop.remove_signal_handler(signal.SIGINT)  # a second Ctrl-C does not wait for the clean-up
            task.cancel()

        loop.add_signal_handler(signal.SIGINT, interrupt)
        try:
            return loop.run_until_complete(task)
        except asyncio.CancelledError:
            if task.cancelling():
                raise KeyboardInterrupt from None
            raise
