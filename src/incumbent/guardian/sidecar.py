"""`incumbent guard`: ends the sessions of dead processes from outside their container.

It reads the files of `saved_sessions`, and waits for their locks. A session is ended only if all of this holds:

- The sidecar saw the lock held after it had read the session. Some sandboxes don't share locks between containers, and there a
  free lock proves nothing.
- The session is still in the file once that same lock is free. A process that closes while its work runs removes it first.
- For `incumbent run`, the whole container is dead too (`container`).

Every other session is left to its TTL.
"""

import asyncio
from collections.abc import AsyncIterator, Coroutine
from contextlib import ExitStack, asynccontextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

from incumbent.engines.api import Ender, Ref
from incumbent.engines.base_ender import BaseEnder
from incumbent.engines.reference import scheme_in
from incumbent.engines.registry import ender
from incumbent.errors import InvalidInput, Unsupported
from incumbent.guardian.container import fetch_proof, opened_directory, readable
from incumbent.guardian.saved_sessions import (
    LOCK,
    SOCKET,
    Origin,
    Page,
    SavedSession,
    beside,
    is_temporary,
    read_page,
    remove_if_temporary,
)
from incumbent.guardian.session_ender import CLOSE_TIMEOUT_S, end_session, prepare
from incumbent.system.capabilities import why_no_resume
from incumbent.system.clock import boot_id
from incumbent.system.linux import fcntl, os
from incumbent.system.mounts import refuse_network_file_system
from incumbent.system.tasks import gather
from incumbent.system.threads import DaemonExecutor
from incumbent.system.unmocked import sleep
from incumbent.text import get_logger

logger = get_logger("incumbent.guard")

POLL_S: Final = 0.02
"""How often the directory's modification time is checked."""
SCAN_S: Final = 0.5
"""How often the files are read even if that time is unchanged, because its resolution is limited."""
SETTLE_S: Final = 2.0
"""A process that starts or stops leaves its files incomplete for a moment. They are reported or removed only after this long."""
PROCESSES_MAX: Final = 256
"""Each needs a thread and up to two descriptors."""
NEVER_HELD: Final = (
    "its lock was never seen held. Either its process died before the guard could see it, the lock file was deleted, "
    "or this volume does not share locks between containers"
)
UNREADABLE: Final = (OSError, ValueError, RecursionError)


@dataclass(eq=False)
class _Holder:
    """A lock that was seen held, and the sessions that were in the file before that."""

    path: Path
    death: asyncio.Future[frozenset[Ref]]  # the sessions to end
    sessions: dict[Ref, asyncio.Task[None]] = field(default_factory=dict)


@dataclass(eq=False)
class _Doubt:
    """A file that isn't guarded."""

    since_s: float
    reported: str = ""


class Sidecar:
    def __init__(self, path: Path) -> None:
        """`path` is a directory or a `resume=` file. Raises InvalidInput and Unsupported."""
        if reason := why_no_resume():
            raise Unsupported(f"`incumbent guard` cannot be used: {reason}")
        self._path = path.absolute()
        if not os.access(self._directory, os.R_OK | os.X_OK) or not self._directory.is_dir():
            raise InvalidInput(
                "PATH",
                f"{self._directory} is not a directory that this user can read",
                "mount the volume that the application uses, and run the guard as the application's user",
            )
        refuse_network_file_system("PATH", self._directory.resolve())
        self._boot = boot_id()
        self._holders: dict[Origin, _Holder] = {}
        self._doubts: dict[Path, _Doubt] = {}
        self._ended: dict[Path, frozenset[Ref]] = {}  # a `resume=` file names them until the next start
        self._enders = _SharedEnders()
        self._tasks = set[asyncio.Task[None]]()
        self._endings = set[asyncio.Task[None]]()

    @property
    def _directory(self) -> Path:
        return self._path if os.path.isdir(self._path) else self._path.parent

    async def run(self) -> None:
        """Guard until cancelled, and then finish with the processes that are already dead. Raises OSError."""
        loop = asyncio.get_running_loop()
        seen, scanned_s = None, 0.0
        with ExitStack() as announcement:
            try:
                while True:
                    directory = self._directory
                    about = directory.stat()
                    state = (about.st_ino, about.st_mtime_ns)
                    if seen is None or seen[0] != about.st_ino:
                        announcement.close()
                        # `container.is_guarded` tests this lock.
                        fcntl.flock(announcement.enter_context(opened_directory(directory)), fcntl.LOCK_SH)
                        logger.info("watching %s", self._path)
                    if state != seen or loop.time() - scanned_s >= SCAN_S:
                        seen, scanned_s = state, loop.time()
                        self._scan(directory, scanned_s)
                    await sleep(POLL_S)
            finally:
                await asyncio.gather(*self._endings, return_exceptions=True)
                for task in self._tasks:
                    task.cancel()
                await asyncio.gather(*self._tasks, return_exceptions=True)

    def _scan(self, directory: Path, now_s: float) -> None:
        paths = {self._path}
        if directory == self._path:
            names = os.listdir(directory)
            paths = {directory / name.removesuffix(LOCK) for name in names if name.endswith(LOCK)}
            paths |= {path for name in names if is_temporary(path := directory / name)}
        guarded = {holder.path for holder in self._holders.values()}
        doubts = {}
        for path in paths:
            problem = self._examine(path)
            if problem is None or (path in guarded and not problem):
                continue
            doubt = doubts[path] = self._doubts.get(path) or _Doubt(now_s)
            if now_s - doubt.since_s < SETTLE_S:
                continue
            if problem and problem != doubt.reported:
                logger.warning("the sessions in %s are left to their TTL: %s", path, problem)
            doubt.reported = problem
            if path not in guarded:
                _remove_if_abandoned(path)
        self._doubts = doubts
        self._ended = {path: refs for path, refs in self._ended.items() if path in paths}

    def _examine(self, path: Path) -> str | None:
        """Guard the file's new sessions. Returns None if all are guarded, "" if there are none, or else the problem."""
        try:
            page = read_page(path)
        except FileNotFoundError:
            return ""
        except PermissionError:
            return "the file belongs to another user; run the guard as the application's user"
        except UNREADABLE as error:
            return f"the file cannot be read: {error}"
        holder = self._holders.get(page.origin)
        if holder is not None and holder.path != path:
            return f"the file is a copy of {holder.path}"
        known = {*self._ended.get(path, ()), *(() if holder is None else holder.sessions)}
        new = [session for session in page.sessions if session.ref not in known]
        if new:
            if page.origin.boot != self._boot:
                return "the file was written under another kernel, so its lock proves nothing here"
            if holder is None and len(self._holders) >= PROCESSES_MAX:
                return f"{PROCESSES_MAX} processes are already guarded, which is the limit"
            try:
                lock = _open_if_held(path, page.origin)
            except OSError as error:
                return f"its lock cannot be tested: {error}"
            if lock is None:
                return NEVER_HELD
            if holder is None:
                holder = self._holders[page.origin] = _Holder(path, asyncio.Future())
                self._spawn(self._follow(holder, page, lock))
            else:
                os.close(lock)
            for session in new:
                scheme = page.scheme or scheme_in(session.ref)
                holder.sessions[session.ref] = self._spawn(self._guard(holder, scheme, session))
        if holder is not None and not holder.death.done():
            for ref in holder.sessions.keys() - {session.ref for session in page.sessions}:
                holder.sessions.pop(ref).cancel()
        return None

    def _spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        task.add_done_callback(self._endings.discard)
        return task

    async def _follow(self, holder: _Holder, page: Page, lock: int) -> None:
        """Wait for the holder's death, let its sessions be ended, and remove its files."""
        path, thread = holder.path, DaemonExecutor(1, "incumbent-guard")
        freed = asyncio.wrap_future(thread.submit(_sessions_when_free, lock, path, page.origin))
        try:
            dead = await (_with_container(path, freed) if page.supervisor else freed)
        except OSError as error:
            logger.warning("the sessions in %s are left to their TTL: %s", path, error)
            dead = ()
        finally:
            thread.shutdown(wait=False)
        refs = self._ended[path] = frozenset(holder.sessions.keys() & {session.ref for session in dead})
        holder.death.set_result(refs)
        # A restarted process can take the same lock now, and needs a new holder.
        del self._holders[page.origin]
        ending = asyncio.current_task()
        assert ending is not None
        self._endings.add(ending)
        await gather(*holder.sessions.values())
        _remove_if_abandoned(path)

    async def _guard(self, holder: _Holder, scheme: str, session: SavedSession) -> None:
        try:
            async with self._enders.use(scheme, session.ref) as one:
                preparing = self._spawn(_prepare(one, session, holder.path, scheme))
                try:
                    if session.ref not in await asyncio.shield(holder.death):
                        return
                finally:
                    preparing.cancel()
                delay_s = session.release_delay
                problem = await end_session(one, session.ref, delay_s, session.ttl + delay_s)
        except Exception as error:  # importing an engine can raise anything
            problem = f"{type(error).__name__}: {error}"
        if problem:
            logger.warning("a session in %s is left to its TTL: %s", holder.path, problem)
        else:
            logger.info("ended a session in %s, because its process is dead", holder.path)


@dataclass(eq=False)
class _Shared:
    server: object
    ender: Ender
    users: int = 0


class _SharedEnders:
    """One ender for each server, so that many workers cost it only one more connection."""

    def __init__(self) -> None:
        self._open: list[_Shared] = []

    @asynccontextmanager
    async def use(self, scheme: str, ref: Ref) -> AsyncIterator[Ender]:
        one = ender(scheme)
        server = (scheme, one.server_of(ref) if isinstance(one, BaseEnder) else ref)
        shared = next((each for each in self._open if each.server == server), None)
        if shared is None:
            self._open.append(shared := _Shared(server, one))
        shared.users += 1
        try:
            yield shared.ender
        finally:
            shared.users -= 1
            if not shared.users:
                self._open.remove(shared)
                with suppress(Exception):  # nothing depends on this connection any more
                    async with asyncio.timeout(CLOSE_TIMEOUT_S):
                        await shared.ender.close()


async def _prepare(one: Ender, session: SavedSession, path: Path, scheme: str) -> None:
    try:
        await prepare(one, scheme, session.ref, session.release_delay)
    except Exception as error:
        logger.warning(
            "cannot reach the engine of %s, and will try again when its process dies: %s: %s. "
            "The guard needs the application's drivers, network and credential files",
            path,
            type(error).__name__,
            error,
        )
    else:
        logger.info("guarding a session on %s:// in %s", scheme, path)


async def _with_container(
    path: Path, freed: asyncio.Future[tuple[SavedSession, ...]]
) -> tuple[SavedSession, ...]:
    """Return the result of `freed` once the supervisor's container is dead too, or nothing if that isn't proven."""
    try:
        proof = await fetch_proof(beside(path, SOCKET))
    except OSError as error:
        logger.warning(
            "the sessions in %s are left to their TTL: cannot watch its container: %s", path, error
        )
        await freed
        return ()
    try:
        if sessions := await freed:
            async with asyncio.timeout(max(session.ttl for session in sessions)):
                await readable(proof)
        return sessions
    except TimeoutError:
        logger.info("the supervisor of %s is dead, but its container is not, so its work may still run", path)
        return ()
    finally:
        os.close(proof)


def _open_lock(path: Path) -> int:
    return int(os.open(beside(path, LOCK), os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC))


def _is_held(lock: int) -> bool:
    """If it isn't, the caller holds it until it closes the descriptor."""
    try:
        fcntl.flock(lock, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except BlockingIOError:
        return True
    return False


def _open_if_held(path: Path, origin: Origin) -> int | None:
    """Return a descriptor of the lock under which the file was written, if a process holds it."""
    with suppress(FileNotFoundError), ExitStack() as stack:
        lock = _open_lock(path)
        stack.callback(os.close, lock)
        about = os.fstat(lock)
        if (about.st_dev, about.st_ino) == origin.lock and _is_held(lock):
            stack.pop_all()
            return lock
    return None


def _sessions_when_free(lock: int, path: Path, origin: Origin) -> tuple[SavedSession, ...]:
    """Wait for the lock, and read the file while nobody can write it. Closes `lock` at once, because a restart needs it."""
    try:
        fcntl.flock(lock, fcntl.LOCK_SH)
        with suppress(*UNREADABLE):
            if (page := read_page(path)).origin == origin:
                return page.sessions
        return ()
    finally:
        os.close(lock)


def _remove_if_abandoned(path: Path) -> None:
    """If the process is in fact alive, this only means that its sessions are left to their TTL."""
    if not is_temporary(path):
        return
    with suppress(OSError), ExitStack() as stack:  # another user's files, or a read-only volume
        with suppress(FileNotFoundError):
            lock = _open_lock(path)
            stack.callback(os.close, lock)
            if _is_held(lock):
                return
        remove_if_temporary(path)
