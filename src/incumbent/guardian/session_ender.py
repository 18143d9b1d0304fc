"""The helper process: waits until the guarded process is dead, and then ends its sessions.

Ending the session of a living process would give two leaders. So only one proof counts: the kernel reports the end of the
process, on Linux through a pidfd. The end of the command pipe proves nothing. The process may have closed the pipe, or may be replacing
its program (exec). And a forked child may keep the pipe open after the process is dead.

Example: a leader with a TTL of 30 s is killed. The pidfd becomes readable, the helper reads the commands that are still in
the pipe, and ends the session. A successor leads within milliseconds. If the leader is only stopped (SIGSTOP), the pidfd says
nothing, and the successor waits for the TTL.

Once the command "quit" has taken effect, no session is ended, however the process dies.
"""

import asyncio
import logging
import os
import socket
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from incumbent.engines.api import Ender
from incumbent.engines.registry import ender
from incumbent.errors import InvalidInput, NotAllowed, ProtocolViolation, Unsupported
from incumbent.guardian.guests import Guests
from incumbent.guardian.proof_reader import ProofReader
from incumbent.guardian.wire import (
    COMMAND_CODEC,
    FRAME_BYTES_MAX,
    REPLY_CODEC,
    CannotGuard,
    Command,
    ForgetSession,
    GuardianHello,
    GuardianLogLine,
    GuardianReady,
    GuardianStays,
    Quit,
    Reply,
    SessionRefused,
    SessionWatched,
    WatchSession,
)
from incumbent.net.framing import FrameReader
from incumbent.system.backoff import Backoff
from incumbent.system.helper_link import ByteChannel
from incumbent.system.process_watch import PidfdWatch, ProcessWatch, watch_process
from incumbent.system.tasks import gather
from incumbent.system.unmocked import sleep

HELLO_TIMEOUT_S: Final = 10.0
READ_BYTES: Final = 65536
RETRY_MIN_S: Final = 0.05
RETRY_MAX_S: Final = 1.0
LOGIN_S_MAX: Final = 2.0
"""How long a slow login may continue after the release delay, before it is tried again."""
CLOSE_TIMEOUT_S: Final = 1.0
UNLINKED_S: Final = 10.0
"""How long a process is still guarded after its pipe has closed. A dying one is dead long before that. One that has called
exec lives on, and renews none of those sessions."""


class CommandReader:
    """Reads commands from a pipe without waiting. When the process is dead, the commands that it sent before still have to be
    read first."""

    def __init__(self, channel: ByteChannel) -> None:
        self._channel = channel
        self.fd = channel.fileno()
        self.ended = False
        self._frames = FrameReader(FRAME_BYTES_MAX)

    def take(self) -> list[Command]:
        """All complete commands so far. Raises ProtocolViolation."""
        while not self.ended:
            try:
                data = self._channel.recv(READ_BYTES)
            except BlockingIOError:
                break
            except OSError:
                data = b""
            self.ended = not data
            self._frames.feed(data)
        return [COMMAND_CODEC.decode(body) for body in iter(self._frames.take, None)]


class ReplyWriter:
    """Writes replies into a pipe. A stopped or dead process does not read them: what does not fit is dropped."""

    def __init__(self, channel: ByteChannel) -> None:
        self._channel = channel

    def write(self, reply: Reply) -> None:
        with suppress(OSError):
            self._channel.send(REPLY_CODEC.encode(reply))


@dataclass(slots=True, eq=False)
class _Watched:
    watch: WatchSession
    ender: Ender
    preparing: asyncio.Task[None]

    async def drop(self) -> None:
        """Close its connections, and leave the session alone."""
        self.preparing.cancel()
        await asyncio.gather(self.preparing, return_exceptions=True)
        with suppress(Exception):  # the session is no longer this helper's business
            async with asyncio.timeout(CLOSE_TIMEOUT_S):
                await self.ender.close()


class SessionEnder:
    def __init__(self, replies: ReplyWriter, end_timeout_s: float) -> None:
        self._replies = replies
        self._end_timeout_s = end_timeout_s
        self._watched: dict[bytes, _Watched] = {}
        self._dropping: set[asyncio.Task[None]] = set()
        self._is_rejected = False  # then no login is tried in advance, because those can lock an account
        self.quit = False
        self.quit_after_s = 0.0

    def handle(self, commands: Sequence[Command]) -> None:
        """Carry out commands. Raises ProtocolViolation on one that may not come here."""
        for command in commands:
            match command:
                case WatchSession():
                    self._forget(command.ref)
                    self._watch(command)
                case ForgetSession(ref):
                    self._forget(ref)
                case Quit(after_s):
                    self.quit, self.quit_after_s = not after_s, after_s
                case GuardianHello():
                    raise ProtocolViolation("a second hello")

    async def end_all(self) -> bool:
        """End all sessions of the dead process, each after its release delay. Returns whether all have ended."""
        return all(await gather(*map(self._end, self._watched.values())))

    async def drop_all(self) -> None:
        """Close all connections without ending a session."""
        await gather(*(watched.drop() for watched in self._watched.values()))

    def _watch(self, watch: WatchSession) -> None:
        # importing an engine of another package may raise anything
        try:
            one = ender(watch.scheme)
        except InvalidInput as error:
            self._replies.write(SessionRefused(watch.id, error.field, error.problem, error.fix))
            return
        except Exception as error:
            self._replies.write(
                SessionRefused(
                    watch.id,
                    "scheme",
                    f"the guardian cannot end sessions of {watch.scheme}: {error!r}",
                    "check that the engine is installed correctly",
                )
            )
            return
        preparing = asyncio.create_task(self._prepare(watch, one))
        self._watched[watch.ref] = _Watched(watch, one, preparing)
        self._replies.write(SessionWatched(watch.id))

    def _forget(self, ref: bytes) -> None:
        watched = self._watched.pop(ref, None)
        if watched is not None:
            task = asyncio.create_task(watched.drop())
            self._dropping.add(task)
            task.add_done_callback(self._dropping.discard)

    async def _prepare(self, watch: WatchSession, one: Ender) -> None:
        try:
            if not self._is_rejected:
                await prepare(one, watch.scheme, watch.ref, watch.release_delay_s)
        except Exception as error:
            self._is_rejected |= isinstance(error, NotAllowed)
            text = f"could not prepare to end a session of {watch.scheme}://: {type(error).__name__}: {error}"
            self._replies.write(GuardianLogLine(logging.WARNING, text))

    async def _end(self, watched: _Watched) -> bool:
        watch = watched.watch
        watched.preparing.cancel()
        await asyncio.gather(watched.preparing, return_exceptions=True)
        try:
            return not await end_session(watched.ender, watch.ref, watch.release_delay_s, self._end_timeout_s)
        finally:
            await watched.drop()


async def prepare(one: Ender, scheme: str, ref: bytes, release_delay_s: float) -> None:
    """Connect now, so that the session can be ended quickly later. If that fails, `end` connects again.

    A release delay leaves time to connect after the death. Then this only tests the connection, and keeps none open.
    """
    if not release_delay_s:
        await one.prepare(ref)
        return
    trial = ender(scheme)
    try:
        await trial.prepare(ref)
    finally:
        async with asyncio.timeout(CLOSE_TIMEOUT_S):
            await trial.close()


async def end_session(one: Ender, ref: bytes, release_delay_s: float, timeout_s: float) -> str:
    """End a dead process's session after its release delay. Returns "" once it has ended, or else why it hasn't."""
    if release_delay_s:
        connecting = asyncio.wait_for(one.prepare(ref), release_delay_s + LOGIN_S_MAX)
        await asyncio.gather(sleep(release_delay_s), connecting, return_exceptions=True)
    backoff = Backoff(min_s=RETRY_MIN_S, max_s=RETRY_MAX_S)
    problem = f"the engine did not respond within {timeout_s:g} s"
    with suppress(TimeoutError):
        async with asyncio.timeout(timeout_s):
            while True:
                try:
                    await one.end(ref)
                    return ""
                except (InvalidInput, Unsupported) as error:
                    return str(error) or type(error).__name__
                except Exception as error:  # a client library can raise anything
                    problem = f"{type(error).__name__}: {error}"
                    await backoff.pause()
    return problem


async def guard(incoming: ByteChannel, outgoing: ByteChannel) -> int:
    """The whole life of the helper process. Returns its exit code: 0 when every session that had to end has ended.

    Raises ProtocolViolation when another program than `Guardian` sends the commands.
    """
    reader, replies = CommandReader(incoming), ReplyWriter(outgoing)
    hello, rest = await _first_command(reader)

    async def guard_guest(link: socket.socket, pid: int, on_over: Callable[[], None]) -> None:
        commands = CommandReader(link)
        try:
            guest, more = await _first_command(commands)
        except ProtocolViolation:
            if commands.ended:  # its start was cancelled
                return
            raise
        if (guest.pid, guest.surroundings, guest.descriptors) == (pid, hello.surroundings, ()):
            await _guard_process(commands, ReplyWriter(link), guest, more, on_over)

    def report(link: socket.socket, text: str) -> None:
        # A helper has no log of its own, and either process may be gone.
        for writer in (ReplyWriter(link), replies):
            writer.write(GuardianLogLine(logging.WARNING, text))

    def on_host_over() -> None:
        guests.on_process_over()
        if guests.tasks or guests.is_spare:
            replies.write(GuardianStays())

    guests = Guests(hello, guard_guest, report)
    code = await _guard_process(reader, replies, hello, rest, on_host_over)
    await guests.wait()
    return code


async def _guard_process(
    reader: CommandReader,
    replies: ReplyWriter,
    hello: GuardianHello,
    rest: list[Command],
    on_over: Callable[[], None],
) -> int:
    """Calls `on_over` when the process has died or quit, before its sessions are ended."""
    try:
        process = (
            PidfdWatch(hello.process_fd)
            if hello.process_fd >= 0
            else watch_process(hello.pid, hello.start_ticks)
        )
    except Unsupported as error:
        replies.write(CannotGuard(str(error)))
        return 1
    except ProcessLookupError:
        replies.write(CannotGuard(f"process {hello.pid} exited before the guardian could watch it"))
        return 1
    sessions = SessionEnder(replies, hello.end_timeout_s)
    proofs = None if hello.proofs_fd < 0 else ProofReader(hello.proofs_fd, hello.cgroups, hello.living)
    replies.write(GuardianReady(os.getpid()))
    try:
        has_quit = await _until_quit_or_death(reader, sessions, process, rest)
    except Exception:  # the helper may continue for other processes
        await sessions.drop_all()
        raise
    on_over()
    if has_quit:
        await sessions.drop_all()
        return 0
    if proofs is not None and not await _proven(proofs, hello.end_timeout_s):
        return 1
    return 0 if await sessions.end_all() else 1


async def _proven(proofs: ProofReader, timeout_s: float) -> bool:
    """Whether the process trees of a dead supervisor are dead, too. If not, its sessions are left to their TTL."""
    try:
        async with asyncio.timeout(timeout_s):
            return await proofs.all_dead()
    except TimeoutError:
        return False


async def _first_command(reader: CommandReader) -> tuple[GuardianHello, list[Command]]:
    loop = asyncio.get_running_loop()
    readable = asyncio.Event()
    loop.add_reader(reader.fd, readable.set)
    commands: list[Command] = []
    try:
        async with asyncio.timeout(HELLO_TIMEOUT_S):
            while not (commands := reader.take()) and not reader.ended:
                readable.clear()
                await readable.wait()
    except TimeoutError as error:
        raise ProtocolViolation(f"no command arrived within {HELLO_TIMEOUT_S} s") from error
    finally:
        loop.remove_reader(reader.fd)
    match commands:
        case [GuardianHello() as hello, *rest]:
            return hello, rest
        case _:
            raise ProtocolViolation(
                "the first command is not a hello; only incumbent itself starts this program"
            )


async def _until_quit_or_death(
    reader: CommandReader, sessions: SessionEnder, process: ProcessWatch, rest: Sequence[Command] = ()
) -> bool:
    """Carry out commands until "quit" (returns True) or until the guarded process is dead (returns False)."""
    loop = asyncio.get_running_loop()
    over: asyncio.Future[bool] = loop.create_future()

    def on_command() -> None:
        try:
            sessions.handle(reader.take())
        except ProtocolViolation as error:
            if not over.done():
                over.set_exception(error)
            return
        if reader.ended:
            loop.remove_reader(reader.fd)  # this does not mean that the process is dead; the kernel will tell
            sessions.quit_after_s = sessions.quit_after_s or UNLINKED_S
        if sessions.quit and not over.done():
            over.set_result(True)
        if sessions.quit_after_s:
            loop.call_later(sessions.quit_after_s, lambda: None if over.done() else over.set_result(True))

    def on_death() -> None:
        # first the commands that it sent before its death: one may say that a session must not be ended
        on_command()
        if not over.done():
            over.set_result(False)

    loop.add_reader(reader.fd, on_command)
    process.call_on_death(on_death)
    try:
        sessions.handle(rest)
        on_command()
        return await over
    finally:
        loop.remove_reader(reader.fd)
        process.close()
