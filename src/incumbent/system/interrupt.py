"""Runs a coroutine that Ctrl-C cancels between two steps of the event loop."""

import asyncio
import signal
import sys
import threading
from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import Any


def run_interruptibly[T](main: Coroutine[Any, Any, T]) -> T:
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
            # A second Ctrl-C does not wait for the clean-up.
            with suppress(NotImplementedError):
                loop.remove_signal_handler(signal.SIGINT)
            signal.signal(signal.SIGINT, signal.default_int_handler)
            task.cancel()

        call_on_signal(loop, signal.SIGINT, interrupt)
        try:
            return loop.run_until_complete(task)
        except asyncio.CancelledError:
            if task.cancelling():
                raise KeyboardInterrupt from None
            raise
        finally:
            if sys.platform == "win32":  # elsewhere the loop does this when it closes
                signal.signal(signal.SIGINT, signal.default_int_handler)


def run_until_stopped(main: Coroutine[Any, Any, None]) -> None:
    """Run a server until SIGINT or SIGTERM cancels it."""

    async def cancelled_by_sigterm() -> None:
        task = asyncio.current_task()
        assert task is not None
        call_on_signal(asyncio.get_running_loop(), signal.SIGTERM, task.cancel)
        await main

    with suppress(KeyboardInterrupt, asyncio.CancelledError):
        run_interruptibly(cancelled_by_sigterm())


def call_on_signal(loop: asyncio.AbstractEventLoop, number: int, callback: Callable[[], object]) -> None:
    """Like `loop.add_signal_handler`, which Windows lacks."""
    try:
        loop.add_signal_handler(number, callback)
    except NotImplementedError:
        signal.signal(number, lambda *_: loop.call_soon_threadsafe(callback))
