"""Start the helper process, exchange messages with it, and notice its end."""

import asyncio
import os
import socket
import subprocess
from collections.abc import Callable
from contextlib import AsyncExitStack, ExitStack, suppress
from typing import Final

from msgspec.structs import replace

from incumbent.errors import ProtocolViolation, Unsupported
from incumbent.guardian.guests import HELPERS_MAX, SPARE_NAMES
from incumbent.guardian.wire import (
    COMMAND_CODEC,
    FRAME_BYTES_MAX,
    REPLY_CODEC,
    CannotGuard,
    Command,
    GuardianHello,
    GuardianReady,
    GuardianStays,
    Quit,
    Reply,
)
from incumbent.net.framing import FrameReader
from incumbent.system import native, siblings
from incumbent.system.background_thread import BackgroundThread
from incumbent.system.fork import delaying_forks
from incumbent.system.helper_call import call_of
from incumbent.system.helper_link import DETACHED, linking
from incumbent.system.linux import is_linux
from incumbent.system.response_timeout import ResponseTimeout
from incumbent.system.syscalls import pidfd_open
from incumbent.text import get_logger

logger = get_logger(__name__)

START_TIMEOUT_S: Final = 10.0
QUIT_TIMEOUT_S: Final = 2.0
READ_BYTES: Final = 65536
UNREAD_BYTES_MAX: Final = 1 << 20
"""How many bytes of commands may wait for a helper that does not read them."""

OnLinked = Callable[["HelperProcess"], None]


class HelperProcess:
    """Made by `start`. It has ended when `hear` returned None, or after `kill`."""

    def __init__(self, hello: GuardianHello, process: subprocess.Popen[bytes] | None) -> None:
        """`process` is None for a guest of a sibling's helper."""
        self.pid = 0 if process is None else process.pid
        self._hello = hello
        self._process = process
        self._reader = asyncio.StreamReader()
        self._transports: list[asyncio.BaseTransport] = []
        self._writer: asyncio.WriteTransport | None = None
        self._frames = FrameReader(FRAME_BYTES_MAX)

    @classmethod
    async def start(cls, hello: GuardianHello, on_linked: OnLinked) -> HelperProcess:
        """Start a helper or join a sibling's, and wait until it watches this process. Raises Unsupported, OSError.

        `on_linked` is called for each helper that is tried, as soon as it can be sent commands.
        """
        if is_linux() and not hello.descriptors:  # a supervisor's helper must inherit its pipe
            with suppress(OSError):
                hello = replace(hello, surroundings=siblings.surroundings(), parent=siblings.forking_parent())
        if not hello.surroundings:
            return await cls._spawn(hello).greet(on_linked)
        for name in SPARE_NAMES if hello.parent else ():
            if (link := siblings.connect_to(name, hello.parent)) is not None:
                with suppress(Unsupported, ProtocolViolation):
                    helper = await cls(hello, None).greet(lambda _: None, link)
                    on_linked(helper)  # only now, because a spare may reject this process, or be exiting
                    return helper
        for number in range(HELPERS_MAX):
            if (listener := siblings.listen_as(f"guardian-{number}")) is not None:
                with listener:
                    helper = cls._spawn(replace(hello, listener_fd=listener.fileno()))
                return await helper.greet(on_linked)
        if (link := siblings.connect_to(f"guardian-{os.getpid() % HELPERS_MAX}")) is not None:
            with suppress(Unsupported, ProtocolViolation):
                return await cls(hello, None).greet(on_linked, link)
        return await cls._spawn(hello).greet(on_linked)

    @classmethod
    def _spawn(cls, hello: GuardianHello) -> HelperProcess:
        with ExitStack() as stack:
            if is_linux():
                hello = replace(hello, process_fd=pidfd_open(hello.pid))
                stack.callback(native.close, hello.process_fd)
            return cls(hello, spawn_module("incumbent.guardian", pass_fds=hello.descriptors))

    async def greet(self, on_linked: OnLinked, link: socket.socket | None = None) -> HelperProcess:
        protocol = asyncio.StreamReaderProtocol(self._reader)
        try:
            async with AsyncExitStack() as stack:
                if self._process is not None:
                    reading, self._writer = await stack.enter_async_context(linking(self._process, protocol))
                    self._transports.append(reading)
                else:
                    loop = asyncio.get_running_loop()
                    self._writer, _ = await loop.create_connection(lambda: protocol, sock=link)
                self.send(self._hello)
                on_linked(self)
                with suppress(TimeoutError):
                    async with ResponseTimeout(START_TIMEOUT_S):
                        await self._until_ready()
                        return self
            raise Unsupported(
                f"the guardian process did not answer within {START_TIMEOUT_S} s; failover after a crash waits for the TTL"
            )
        except BaseException:
            self.kill()
            raise

    def send(self, command: Command) -> None:
        """Send a command without waiting. A dead helper loses it; the next helper gets all commands again."""
        writer = self._writer
        if (
            writer is not None
            and not writer.is_closing()
            and writer.get_write_buffer_size() < UNREAD_BYTES_MAX
        ):
            writer.write(COMMAND_CODEC.encode(command))

    async def hear(self) -> Reply | None:
        """The next reply, None when the helper has ended. Raises ProtocolViolation."""
        while (body := self._frames.take()) is None:
            try:
                data = await self._reader.read(READ_BYTES)
            except ConnectionError:  # a socket is reset when its process dies
                return None
            if not data:
                return None
            self._frames.feed(data)
        return REPLY_CODEC.decode(body)

    async def quit(self) -> None:
        """End the helper without ending any session."""
        self.send(Quit())
        try:
            async with asyncio.timeout(QUIT_TIMEOUT_S):
                while (reply := await self.hear()) is not None:
                    if isinstance(reply, GuardianStays) and self._process is not None:
                        self._leave_running(self._process)
                        break
        except (TimeoutError, ProtocolViolation) as error:
            logger.warning("guardian process %d did not exit (%s), so it was killed", self.pid, error)
        finally:
            self.kill()  # killing it does not end sessions either

    def let_go(self, after_s: float) -> None:
        """Disconnect. The helper guards this process for that much longer."""
        self.send(Quit(after_s))
        if self._process is not None:
            self._leave_running(self._process)
        self.kill()

    def kill(self) -> None:
        """Kill the helper, or as a guest only disconnect. The helper is a child of this process that was not waited for, so no other process can have its pid."""
        process = self._process
        if process is not None:
            process.kill()
            process.wait()
        if self._writer is not None and not self._writer.is_closing():
            self._writer.abort()
        for transport in self._transports:
            transport.close()
        for pipe in () if process is None else (process.stdin, process.stdout):
            if pipe is not None and not self._transports:
                pipe.close()  # otherwise its transport closes it

    def _leave_running(self, process: subprocess.Popen[bytes]) -> None:
        self._process = None
        try:
            BackgroundThread("incumbent-guardian-reaper", process.wait)
        except RuntimeError:  # Python is exiting
            process.returncode = 0

    async def _until_ready(self) -> None:
        reply = await self.hear()
        match reply:
            case GuardianReady(pid):
                self.pid = self.pid or pid
                return
            case CannotGuard(why):
                raise Unsupported(
                    f"the guardian cannot watch this process: {why}; failover after a crash waits for the TTL"
                )
            case None:
                raise Unsupported(
                    "the guardian process ended during its start; failover after a crash waits for the TTL"
                )
            case _:
                raise ProtocolViolation(f"unexpected first reply from the guardian: {reply!r}")


def spawn_module(module: str, *arguments: str, pass_fds: tuple[int, ...] = ()) -> subprocess.Popen[bytes]:
    """Run a module of incumbent in a new process, connected by pipes. Raises OSError, Unsupported."""
    with delaying_forks():
        command, environment = call_of(module, *arguments)
        # It keeps nothing of this process: no open file, working directory, terminal or process group.
        return native.popen(
            command,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            cwd="/",
            env=environment,
            close_fds=True,
            pass_fds=pass_fds,
            start_new_session=True,
            creationflags=DETACHED,
        )
