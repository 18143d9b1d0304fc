"""Processes of any release: voters, and a worker that runs the functions of this package on request."""

import asyncio
import inspect
import json
import os
import pkgutil
import socket
import sys
from asyncio.subprocess import PIPE
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from pathlib import Path

from tests.net.ports import free_addresses

WAIT_S = 45
RESPONSE_BYTES_MAX = 16 << 20
ROOT = Path(__file__).parents[2]
held = AsyncExitStack()
"""In a worker: what stays open between calls. It is closed when the worker stops."""


async def until(condition):
    """Poll a function, which may be async, and return its first truthy result."""
    async with asyncio.timeout(WAIT_S):
        while not (result := await _call(condition)):
            await asyncio.sleep(0.05)
    return result


def free_address() -> str:
    return "{}:{}".format(*free_addresses("a")["a"])


def is_listening(address: str) -> bool:
    host, _, port = address.partition(":")
    with socket.socket() as probe:
        return probe.connect_ex((host, int(port))) == 0


@asynccontextmanager
async def background(coroutine):
    """Run a coroutine during the block. If it fails, its error is raised at the end of the block."""
    task = asyncio.create_task(coroutine)
    try:
        yield task
    finally:
        task.cancel()
        with suppress(asyncio.CancelledError):
            await task


@asynccontextmanager
async def python(*arguments, **options):
    process = await asyncio.create_subprocess_exec(sys.executable, *map(str, arguments), cwd=ROOT, **options)
    try:
        yield process
    finally:
        with suppress(ProcessLookupError):
            process.terminate()
        try:
            await asyncio.wait_for(process.communicate(), WAIT_S)
        except TimeoutError:
            process.kill()
            await process.wait()
            raise


@asynccontextmanager
async def voter(node, directory, address, *flags, env=None):
    flags = ("--node", node, "--data-dir", directory, "--listen", address, *flags)
    async with python("-m", "incumbent", "serve", *flags, env=env) as process:
        await until(lambda: is_listening(address) or process.returncode is not None)
        assert process.returncode is None, f"voter {node} did not start"
        yield


@asynccontextmanager
async def worker(env=None):
    """Yield `call(function, *arguments)`, which runs the function under the release that `env` selects.

    Arguments and results travel as JSON, so a path arrives as a string.
    """
    main = f"import asyncio, {__name__} as module; asyncio.run(module._work())"
    async with python("-c", main, env=env, stdin=PIPE, stdout=PIPE, limit=RESPONSE_BYTES_MAX) as process:

        async def call(function, *arguments):
            request = [f"{function.__module__}:{function.__name__}", *arguments]
            process.stdin.write(json.dumps(request, default=str).encode() + b"\n")
            response = await process.stdout.readline()
            assert response, f"{request[0]} failed; its traceback is on standard error"
            return json.loads(response)

        try:
            yield call
        finally:
            process.stdin.close()
        assert await process.wait() == 0


async def _call(function, *arguments):
    result = function(*arguments)
    return await result if inspect.isawaitable(result) else result


async def _work():
    responses = os.fdopen(os.dup(1), "w")
    os.dup2(2, 1)  # keep other output out of the responses
    async with held:
        while request := await asyncio.to_thread(sys.stdin.readline):
            name, *arguments = json.loads(request)
            print(json.dumps(await _call(pkgutil.resolve_name(name), *arguments)), file=responses, flush=True)
