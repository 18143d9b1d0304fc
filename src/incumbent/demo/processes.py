"""Starts the processes of an example, and makes them fail.

python -m incumbent.demo.processes PARENT MODULE ARGUMENT …      runs a module that ends with its parent
"""

import asyncio
import logging
import os
import runpy
import sys
from collections.abc import Callable, Mapping, Sequence
from typing import Final

from incumbent.demo.ports import reserve_port
from incumbent.system.helper_call import call_of
from incumbent.system.parent_death import die_with
from incumbent.system.process_control import CONTINUE, STOP, send
from incumbent.system.unmocked import sleep

POLL_S: Final = 0.02
LEAVE_TIMEOUT_S: Final = 5.0


class ExampleProcesses:
    """Real processes of one Python module, each with a name and a port that it keeps."""

    def __init__(self, module: str, names: str, hosts: Mapping[str, str] | None = None) -> None:
        """`hosts`: their addresses, if they are not all on this one."""
        self._module = module
        self.addresses = {name: f"{(hosts or {}).get(name, '127.0.0.1')}:{reserve_port()}" for name in names}
        self.within: Callable[[str], Sequence[str]] = lambda _: ()
        """What stands before the command of a process that runs on a host of its own."""
        self._running: dict[str, asyncio.subprocess.Process] = {}

    async def start(self, name: str, *arguments: object) -> None:
        command, environment = call_of(__name__, str(os.getpid()), self._module, *map(str, arguments))
        self._running[name] = await asyncio.create_subprocess_exec(
            *self.within(name), *command, env=environment
        )

    async def until_up(self, name: str) -> None:
        """Wait until it accepts connections."""
        host, _, port = self.addresses[name].partition(":")
        while True:
            try:
                _, writer = await asyncio.open_connection(host, int(port))
            except OSError:
                await sleep(POLL_S)
            else:
                writer.close()
                return

    async def kill(self, name: str) -> None:
        process = self._running.pop(name)
        process.kill()
        await process.wait()

    async def leave(self, name: str) -> None:
        """Let it end in order, and kill it if it does not."""
        process = self._running.pop(name)
        process.terminate()
        try:
            async with asyncio.timeout(LEAVE_TIMEOUT_S):
                await process.wait()
        except TimeoutError:
            process.kill()
            await process.wait()

    def stop(self, name: str) -> None:
        """It does nothing until `resume`, and does not notice."""
        send(self._running[name], STOP)

    def resume(self, name: str) -> None:
        send(self._running[name], CONTINUE)

    async def end(self) -> None:
        for name in self._running:
            self.resume(name)
        leaving = [asyncio.create_task(self.leave(name)) for name in tuple(self._running)]
        if leaving:
            await asyncio.wait(leaving)


if __name__ == "__main__":
    _, parent, module, *arguments = sys.argv
    die_with(int(parent))
    logging.basicConfig(level=logging.ERROR)  # warnings tell of the faults that the example makes
    sys.argv = [module, *arguments]
    runpy.run_module(module, run_name="__main__", alter_sys=True)
