"""``incumbent serve``: runs one voter of a cluster until the process is told to stop."""

import argparse
import asyncio
import logging
import os
import signal
import sys
from contextlib import AsyncExitStack

from incumbent.cli.options import ENVIRONMENT_PREFIX
from incumbent.cli.serve.settings import ServeSettings, settings
from incumbent.server.http import StatusServer, warn_if_open
from incumbent.server.voter import pages_from_start
from incumbent.system.interrupt import call_on_signal
from incumbent.system.linux import signals_named
from incumbent.voter.config import warn_of_own_address
from incumbent.voter.voter import Voter


def serve(arguments: argparse.Namespace) -> int:
    """Run until SIGTERM or SIGINT; a voter that leads hands over first. Raises IncumbentError."""
    said = settings(
        arguments.config or os.environ.get(f"{ENVIRONMENT_PREFIX}CONFIG"),
        os.environ,
        vars(arguments),
        check_together=True,
    )
    logging.basicConfig(stream=sys.stderr, level=logging.INFO, format="%(asctime)s %(levelname)s %(message)s")
    warn_of_own_address(said.voter)
    asyncio.run(_serve(said))
    return 0


async def _serve(said: ServeSettings) -> None:
    stop = asyncio.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        call_on_signal(asyncio.get_running_loop(), number, stop.set)
    await _run(said, stop)


async def _run(said: ServeSettings, stop: asyncio.Event) -> None:
    voter: Voter | None = None
    async with AsyncExitStack() as stack:
        if said.http is not None:  # first, so that a liveness probe passes while the node waits to join
            warn_if_open(said.http, insecure=said.voter.insecure)
            pages = pages_from_start(lambda: voter, asyncio.get_running_loop())
            stack.enter_context(StatusServer(pages, said.http))
        opening = asyncio.create_task(stack.enter_async_context(Voter.open(said.voter)))
        stopping = asyncio.create_task(stop.wait())
        stack.callback(stopping.cancel)
        await asyncio.wait({opening, stopping}, return_when=asyncio.FIRST_COMPLETED)
        if not opening.done():  # told to stop while it still waits for its cluster to form
            opening.cancel()
            await asyncio.wait({opening})
            return
        voter = opening.result()
        for number in signals_named("HUP"):
            call_on_signal(asyncio.get_running_loop(), number, voter.reload_certificates)
        stopped = asyncio.create_task(voter.wait_stopped())
        await asyncio.wait({stopping, stopped}, return_when=asyncio.FIRST_COMPLETED)
        if stopped.done():
            stopped.result()  # raises the error that stopped the voter
        stopped.cancel()
